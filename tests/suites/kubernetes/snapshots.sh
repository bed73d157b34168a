# shellcheck shell=bash
# The part of tests/suites/kubernetes.sh about snapshots and clones of claims. Kubernetes' snapshot controller and its
# snapshotter are built from their Go module (five minutes of one core, once), unless PATH has them.
snapshotter=github.com/kubernetes-csi/external-snapshotter
snapshotter_version=v8.4.0

# Their go.mod names the client by a folder of its own tree, so `go install` refuses it.
build_snapshotter() (
  ! { command -v csi-snapshotter && command -v snapshot-controller; } >/dev/null || return 0
  mkdir -p "$work/snapshotter" && cd "$work/snapshotter" || return
  printf 'module snapshotter\n\ngo 1.24.0\n\n' >go.mod
  printf "require %s $snapshotter_version\n" "$snapshotter/v8" "$snapshotter/client/v8" >>go.mod
  CGO_ENABLED=0 go build -mod=mod -gcflags=all='-N -l' -ldflags '-s -w' -o "$tools/bin/" \
    "$snapshotter/v8/cmd/csi-snapshotter" "$snapshotter/v8/cmd/snapshot-controller"
)

# What an administrator adds to a cluster, once for all drivers.
install_snapshot_api() {
  local module
  module=$(cd / && go mod download -json "$snapshotter/client/v8@$snapshotter_version" |
    sed -n 's/.*"Dir": "\(.*\)".*/\1/p')
  cat "$module"/config/crd/snapshot.storage.k8s.io_*.yaml | kubectl apply -f - &&
    kubectl wait --for=condition=Established crd --all --timeout=60s || return
  snapshot-controller --kubeconfig "$KUBECONFIG" >"$work/snapshot-controller.log" 2>&1 &
  snapshot_controller=$!
  node image localhost/snapshotter:1 "$(command -v csi-snapshotter)=bin/csi-snapshotter" -- /bin/csi-snapshotter
}

chart_finds_snapshot_api() {
  helm upgrade holdfast "$root/deploy/kubernetes/holdfast" -n holdfast --reset-then-reuse-values \
    --set volumeSnapshots.image=localhost/snapshotter:1 \
    --set snapshotSchedule.cron='0 0 29 2 *',snapshotSchedule.keep=2,snapshotSchedule.selector='snapshots=daily' \
    >/dev/null && kubectl -n holdfast rollout status deploy/holdfast-controller --timeout=120s
}

# using NAME COMMAND: a pod with the claim of its name runs the command, and stays.
using() { pod "$1" "$1" 'sleep 100000' && running "$1" && in_pod "$1" "$2"; }

# The manifests of the page: snapshot `monday` of claim `vectors`, and claim `restored`.
page_manifest() { page_block "# $1"; }

fill_claim() {
  claim vectors 10Gi && using vectors 'echo monday >/v/f && chown 7:8 /v/f &&
    dd if=/dev/urandom of=/v/big bs=1M count=5 && md5sum /v/big >/v/sum'
}

take_snapshot() {
  page_manifest snapshot.yaml | kubectl apply -f - &&
    kubectl wait --for=jsonpath='{.status.readyToUse}'=true volumesnapshot/monday --timeout=90s &&
    [ "$(kubectl get volumesnapshot monday -o jsonpath='{.status.restoreSize}')" = 10Gi ] &&
    in_pod vectors 'echo tuesday >/v/f'
}

# scheduled NAME: the CronJob runs now.
scheduled() {
  kubectl -n holdfast create job "$1" --from=cronjob/holdfast-snapshots &&
    kubectl -n holdfast wait --for=condition=Complete "job/$1" --timeout=90s
}

schedule_keeps_two() {
  local used
  claim unlabelled 1Mi && kubectl label pvc vectors snapshots=daily && used=$(in_pod vectors 'df /v') &&
    scheduled first && in_pod vectors 'echo wednesday >/v/f' && scheduled second &&
    in_pod vectors 'echo thursday >/v/f' && scheduled third || return
  [ "$(in_pod vectors 'cat /v/.snapshots/auto-*/f' | xargs)" = 'wednesday thursday' ] &&
    [ "$(in_pod vectors 'df /v')" = "$used" ] && using unlabelled '[ ! -e /v/.snapshots ]'
}

# claim_from NAME SIZE SOURCE: only prints the manifest.
claim_from() { claim_text "$1" "$2" | sed "s|storageClassName|dataSource: {$3}, &|"; }
of_monday='apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: monday'

clone_claim() {
  claim_from copy 11Gi 'kind: PersistentVolumeClaim, name: vectors' | kubectl apply -f - &&
    using copy 'grep thursday /v/f && md5sum -c /v/sum && df -h /v | grep 11.0G && [ -z "$(ls /v/.snapshots)" ] &&
      echo other >/v/f' && in_pod vectors 'grep thursday /v/f'
}

restore_without_source() {
  kubectl delete pod vectors && kubectl delete pvc vectors --timeout=60s && within 60 no_volume_of vectors &&
    page_manifest restored.yaml | kubectl apply -f - &&
    using restored 'grep monday /v/f && md5sum -c /v/sum && [ "$(stat -c %u:%g /v/f)" = 7:8 ] && echo new >/v/f'
}
no_volume_of() { ! kubectl get pv -o jsonpath='{.items[*].spec.claimRef.name}' | grep -w "$1"; }

# told NAMESPACE CLAIM TEXT: the claim is pending, and an event says why.
told() {
  kubectl -n "$1" get events --field-selector "involvedObject.name=$2" | grep -F "$3" &&
    [ "$(kubectl -n "$1" get pvc "$2" -o jsonpath='{.status.phase}')" = Pending ]
}

# Kubernetes deletes no snapshot for which a claim waits.
too_small() {
  claim_from small 1Gi "$of_monday" | kubectl apply -f - && within 30 told default small 'at least' &&
    kubectl delete pvc small
}

other_namespace() {
  kubectl create namespace blue && claim_from theirs 10Gi "$of_monday" | kubectl -n blue apply -f - &&
    within 30 told blue theirs 'not found' && kubectl -n blue delete pvc theirs
}

run_snapshots() {
  check "Kubernetes' snapshotter" build_snapshotter
  check "the snapshot API" install_snapshot_api
  check "the chart finds it" chart_finds_snapshot_api
  check "a claim with files" fill_claim
  check "a VolumeSnapshot" take_snapshot
  check "the schedule keeps two snapshots in the chosen claim, outside of its quota" schedule_keeps_two
  check "a claim from a claim" clone_claim
  check "a claim from a snapshot whose source is deleted" restore_without_source
  check "a claim that is smaller than its snapshot is told so" too_small
  check "another namespace does not get the snapshot" other_namespace
  check "the snapshot is deleted" kubectl delete volumesnapshot monday --timeout=60s
  check "its claim keeps the files" in_pod restored 'md5sum -c /v/sum'
  check "nothing is left of snapshots" nothing_is_left
}
