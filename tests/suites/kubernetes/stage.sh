# shellcheck shell=bash
# A part of tests/suites/kubernetes.sh, which sources this file: an encrypted volume with a stage on the machine's disk.

upgrade_chart() { helm upgrade holdfast "$root/deploy/kubernetes/holdfast" -n holdfast --reuse-values "$@" >/dev/null; }
in_mounts() { kubectl -n holdfast exec daemonset/holdfast-mounts -- "$@"; }
new_mounts_pod() {
  kubectl -n holdfast delete pod -l app=holdfast-mounts --timeout=120s && within 120 in_mounts echo
}

give_key() {
  "$bin/holdfast" cert sealing-key >"$work/volume.key" &&
    kubectl -n holdfast create secret generic holdfast-key --from-file="$work/volume.key" &&
    upgrade_chart --set encryptSecret=holdfast-key,driver.updateStrategy=OnDelete && new_mounts_pod
}
format_encrypted() {
  upkeep_is_replaced && format sealed --trash-days 0 --encrypt-key /etc/holdfast-key/volume.key &&
    in_cluster access grant sealed client
}
upkeep_is_replaced() { kubectl -n holdfast rollout status deploy/holdfast-upkeep --timeout=120s && within 90 has_one upkeep; }
has_one() { [ "$(kubectl -n holdfast get pods -l "app=holdfast-$1" -o name | wc -l)" = 1 ]; }
only_mounts_and_upkeep_have_the_key() {
  [ "$(kubectl -n holdfast get pods -o jsonpath='{range .items[*]}{.metadata.labels.app} {..secretName}{"\n"}{end}' |
    awk '/holdfast-key/ {print $1}' | sort -u | xargs)" = 'holdfast-mounts holdfast-upkeep' ]
}

# The pod of the mounts does not see the directory yet: `give_key` has turned its updates off.
staged_class() {
  upgrade_chart --set driver.cacheDir="$kube/cache" && kubectl apply -f - <<END
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: staged}, provisioner: csi.holdfast.io,
 parameters: {volume: sealed}, mountOptions: [writeback, "cache-dir=$kube/cache", stage-size=100MiB]}
END
}
staged_pod() {
  claim_text staged 100Mi | sed 's/: holdfast/: staged/' | kubectl apply -f - && pod "$1" staged 'sleep 100000'
}
is_refused() { kubectl get events --field-selector involvedObject.name=stager | grep "in the container's own layer"; }
runs_soon() { kubectl wait --for=condition=Ready pod "$1" --timeout=200s; }

# The store answers nothing until `store_is_back`, and keeps its objects.
store_goes_away() { kill -STOP "$server"; }
store_is_back() { kill -CONT "$server"; }
last_pod_writes() {
  in_pod stager 'mkdir /v/d && dd if=/dev/zero bs=1M count=20 | busybox tr "\0" x >/v/d/f' && kubectl delete pod stager
}
has_stage() { find "$kube/cache" -path '*.stage/*' -type f | grep -q .; }
is_kept() { has_stage && grep -q "$kube/kubelet/plugins.*fuse.holdfast" /proc/mounts; }
is_given_up() { kubectl -n holdfast logs daemonset/holdfast-mounts | grep 'stays until its data is uploaded'; }
status_names_it() { in_cluster status sealed | grep -F '"staged_bytes": 20971520'; }
is_uploaded() { ! has_stage && no_mounts && in_cluster status sealed | grep -F '"unsaved": []'; }
reads_it() {
  staged_pod stage-reader && runs_soon stage-reader &&
    in_pod stage-reader '[ "$(busybox tr -cd x </v/d/f | wc -c)" = 20971520 ]'
}
is_encrypted() { ! no_objects && ! grep -rqF xxxxxxxxxxxxxxxx "$work/objects" "$kube/cache"; }
# The controller deletes the objects, although it has no key.
claim_goes() {
  kubectl delete pod stage-reader && within 120 no_mounts && kubectl delete pvc staged && within 150 no_objects
}

run_stage() {
  check "the pod of the mounts gets a key" give_key
  check "an encrypted volume" format_encrypted
  check "no other pod has its key but upkeep" only_mounts_and_upkeep_have_the_key
  check "a class with a stage, and a new cacheDir" staged_class
  check "a pod that wants it" staged_pod stager
  check "a stage in the container's layer is refused" within 120 is_refused
  check "the pod of the mounts is made anew" new_mounts_pod
  check "the pod runs" runs_soon stager
  check "the store goes away" store_goes_away
  check "the last pod writes, and ends" last_pod_writes
  check "its mount is kept" within 90 is_given_up
  check "holdfast status names the machine" within 30 status_names_it
  check "the machine reboots" node reboot
  check "the volume is mounted again for its stage" within 240 is_kept
  check "the store is back" store_is_back
  check "the stage is uploaded, and the mount ends" within 180 is_uploaded
  check "the next pod reads the file" reads_it
  check "store and disk have it only encrypted" is_encrypted
  check "its objects go with its claim" claim_goes
}
