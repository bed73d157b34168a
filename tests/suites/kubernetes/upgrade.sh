# shellcheck shell=bash
# A part of tests/suites/kubernetes.sh, which sources this file: a release of the version before is upgraded by the
# steps of the changelog while a pod writes.

install_release_before() {
  local chart=$work/chart-before
  build_release_before && make_image localhost/holdfast:0 "$release_before" && rm -rf "$chart" && mkdir "$chart" &&
    git -C "$root" archive "${release_before##*/}:deploy/kubernetes/holdfast" | tar -x -C "$chart" &&
    install_chart --set image=localhost/holdfast:0 >/dev/null &&
    rolled_out statefulset/holdfast-metad daemonset/holdfast-node daemonset/holdfast-mounts deploy/holdfast-controller \
      deploy/holdfast-upkeep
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
lose_secrets() { kubectl -n holdfast delete secret holdfast-admin holdfast-authority; }
is_closed() { in_controller status data >/dev/null && ! in_controller access list; }

run_upgrade() {
  check "the release before" install_release_before
  check "a Holdfast volume" within 30 format data
  check "the driver gets its grant" driver_needs_its_grant
  check "a pod writes through one descriptor" steadfast_pod
  check "values that make no backups are refused" refused upkeep.declineBackups \
    upgrade_chart --set image=localhost/holdfast:1,upkeep.enabled=false
  check "two Secrets are removed" lose_secrets
  check "the upgrade asks for both" follow_refusals
  check "the upgrade" upgrade_all
  check "the pod has no error" still_writes
  check "grants are still enforced" is_closed
  check "the volume is backed up" within 180 has_backup
  check "a new claim" new_claim_works
  check "the file has each line once" has_each_line_once
}
