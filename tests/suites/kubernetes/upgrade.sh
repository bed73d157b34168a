# shellcheck shell=bash
# A part of tests/suites/kubernetes.sh, which sources this file: a release of the version before, without backups and
# grants, is upgraded by the steps of the changelog while a pod writes.

install_release_before() {
  local chart=$work/chart-before
  build_release_before && make_image localhost/holdfast:0 "$release_before" && rm -rf "$chart" && mkdir "$chart" &&
    git -C "$root" archive "${release_before##*/}:deploy/kubernetes/holdfast" | tar -x -C "$chart" &&
    install_chart --set image=localhost/holdfast:0 >/dev/null &&
    kubectl -n holdfast delete secret holdfast-admin holdfast-authority &&
    rolled_out statefulset/holdfast-metad daemonset/holdfast-node daemonset/holdfast-mounts deploy/holdfast-controller
}
format_in_controller() {
  kubectl -n holdfast exec deploy/holdfast-controller -- env AWS_ACCESS_KEY_ID=HOLDFASTTESTACCESS \
    AWS_SECRET_ACCESS_KEY=holdfast-test-secret-key holdfast format data --storage s3 --bucket "http://$store/holdfast"
}

upgrade_as_printed() {
  helm upgrade holdfast "$chart" -n holdfast --reset-then-reuse-values --set image=localhost/holdfast:1 >/dev/null
}
# Each refusal names a command, which must work as printed.
follow_refusals() {
  local said
  for _ in admin authority; do
    ! said=$(upgrade_as_printed 2>&1) && as_printed "$(grep -o 'kubectl [^`]*' <<<"$said")" || return
  done
}
upgrade_all() {
  replaces_both upgrade_as_printed && rolled_out statefulset/holdfast-metad deploy/holdfast-upkeep deploy/holdfast-controller
}
has_backup() { in_cluster volumes --json | grep -E '"backed_up": *"'; }
is_open() { in_cluster access list | grep '^not enforced'; }

run_upgrade() {
  check "the release before" install_release_before
  check "a Holdfast volume" within 30 format_in_controller
  check "a pod writes through one descriptor" steadfast_pod
  check "its old values, which make no backups, are refused" refused upkeep.declineBackups \
    upgrade_chart --set image=localhost/holdfast:1,renewal.authoritySecret=
  check "the upgrade asks for its two Secrets" follow_refusals
  check "the upgrade" upgrade_all
  check "the pod has no error" still_writes
  check "the cluster is still open" is_open
  check "the volume is backed up" within 180 has_backup
  check "grants are enforced" in_cluster access enforce --keep-clients
  check "the pod has no error after that" still_writes
  check "a new claim" new_claim_works
  check "the file has each line once" has_each_line_once
}
