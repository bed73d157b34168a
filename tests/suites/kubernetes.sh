#!/usr/bin/env bash
# Holdfast on a real Kubernetes node, as docs/use/kubernetes.md installs it: the chart starts metadata nodes and the
# driver, claims become volumes, and pods go on while things go wrong.
#
#   tests/suites/kubernetes.sh [short|stage|snapshots|hand-over|lost|mistakes|upgrade]
#
# stage: short, and an encrypted volume with a stage. snapshots: only the installation, snapshots and clones.
# hand-over: only the installation, and a pod that writes while the pods of the driver are replaced.
# lost: only the installation, upkeep, and the loss of all disks of the metadata nodes.
# mistakes: only the installation, its optional parts, and wrong commands of Helm while a pod writes.
# upgrade: only the chart and the programs of the release before, and their upgrade while a pod writes.
#
# Needs root. The first run builds Kubernetes and Helm with Go (10 minutes), unless PATH has their programs.
# conda-forge's kubernetes-server, kubernetes-node and kubernetes-helm have them. Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
. "$root/tests/suites/machines/lib.sh"
. "$root/tests/suites/kubernetes/stage.sh"
. "$root/tests/suites/kubernetes/snapshots.sh"
. "$root/tests/suites/kubernetes/hand_over.sh"
. "$root/tests/suites/kubernetes/lost.sh"
. "$root/tests/suites/kubernetes/mistakes.sh"
. "$root/tests/suites/kubernetes/upgrade.sh"
kube=${HOLDFAST_KUBERNETES:-$tools/kubernetes}
chart=$root/deploy/kubernetes/holdfast
helm_version=3.22.2
store=10.89.7.1:9100
export KUBECONFIG=$kube/kubeconfig PATH=$tools/bin:$PATH
node() { "$root/tests/suites/kubernetes/node.sh" "$kube" "$@"; }
in_upkeep() { kubectl -n holdfast exec deploy/holdfast-upkeep -- "$@"; }
in_cluster() { in_upkeep holdfast "$@"; }

install_helm() {
  command -v helm >/dev/null || GOFLAGS=-mod=mod GOBIN=$tools/bin go install "helm.sh/helm/v3/cmd/helm@v$helm_version"
}

# make_image NAME DIR: an image with the programs of a build, and the libraries that they need.
make_image() {
  local libraries
  mapfile -t libraries < <(ldd "$2/holdfast" "$2/metad" /bin/bash | grep -oE '/[^ ]+\.so[^ ]*' | sort -u | sed 's|^/\(.*\)|&=\1|')
  node image "$1" "$2/holdfast=bin/holdfast" "$2/metad=bin/metad" /bin/bash=bin/bash \
    "$bin/holdfast-gateway=bin/holdfast-gateway" \
    /etc/ssl/certs/ca-certificates.crt=etc/ssl/certs/ca-certificates.crt "${libraries[@]}" -- holdfast
}

serve_objects() {
  rm -rf "$work/objects" && mkdir -p "$work/objects/holdfast"
  "$bin/examples/s3_server" "$store" "$work/objects" 0 >"$work/store.log" 2>&1 &
  server=$!
}

make_disks() {
  local i
  for i in "$@"; do
    install -d -m 777 "$kube/disks/$i"
    kubectl apply -f - <<END
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk-$i}, spec: {storageClassName: disks,
 capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: $kube/disks/$i}}}
END
  done
}

# page_block TEXT: the block of the page that has TEXT.
page_block() { "$root/tests/suites/recipes/printed.sh" use/kubernetes "$1"; }

# The commands of the page, and disks for the metadata nodes. Arguments are those of helm install.
install_chart() {
  page_block 'kubectl create namespace' >"$work/commands"
  (cd "$work" && rm -rf holdfast-setup && PATH=$bin:$PATH && set -e && . ./commands) || return
  (umask 077 && "$bin/holdfast" cert sealing-key >"$work/backup.key") &&
    kubectl -n holdfast create secret generic holdfast-backup --from-file="$work/backup.key" || return
  make_disks 0 1 2
  helm lint "$chart" &&
    helm install holdfast "$chart" -n holdfast --set image=localhost/holdfast:1 \
      --set imagePullPolicy=Never --set driver.kubeletDir="$kube/kubelet" --set metad.antiAffinity=preferred \
      --set metad.storageClass=disks --set metad.storage=1Gi --set metad.resources.requests.cpu=50m \
      --set metad.resources.requests.memory=100Mi --set driver.resources.requests.memory=100Mi \
      --set upkeep.resources.requests.cpu=10m "$@"
}

# format VOLUME FLAG...
format() {
  in_upkeep env AWS_ACCESS_KEY_ID=HOLDFASTTESTACCESS AWS_SECRET_ACCESS_KEY=holdfast-test-secret-key \
    holdfast format "$@" --storage s3 --bucket "http://$store/holdfast" >"$work/formatted"
}
in_controller() { kubectl -n holdfast exec deploy/holdfast-controller -- holdfast "$@"; }
driver_needs_its_grant() {
  ! in_controller status data >/dev/null && in_cluster access grant data client &&
    in_controller status data >/dev/null && ! in_controller access list
}

# claim NAME SIZE, and pod NAME CLAIM COMMAND, which runs with the volume at /v. The others only print the manifest.
claim() { claim_text "$@" | kubectl apply -f -; }
pod() { pod_text "$@" | kubectl apply -f -; }
claim_text() {
  cat <<END
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1}, spec: {accessModes: [ReadWriteMany],
 storageClassName: holdfast, resources: {requests: {storage: $2}}}}
END
}

pod_text() {
  cat <<END
---
apiVersion: v1
kind: Pod
metadata: {name: $1, labels: {app: test}}
spec:
  terminationGracePeriodSeconds: 0
  restartPolicy: Never
  containers:
    - name: c
      image: localhost/holdfast:1
      imagePullPolicy: Never
      command: [sh, -c, $(printf '%s' "$3" | python3 -c 'import json, sys; print(json.dumps(sys.stdin.read()))')]
      volumeMounts: [{name: v, mountPath: /v, mountPropagation: HostToContainer}]
  volumes: [{name: v, persistentVolumeClaim: {claimName: $2}}]
END
}

running() { kubectl wait --for=condition=Ready pod "$@" --timeout=60s; }
in_pod() { kubectl exec "$1" -- sh -c "$2"; }
# goes_on POD: the pod still writes a line to its log each second.
goes_on() {
  local before
  before=$(in_pod "$1" 'wc -l </v/log') && sleep 3 && [ "$(in_pod "$1" 'wc -l </v/log')" -gt "$before" ]
}

# Needs containerd 2 and runc 1.2 on PATH. Those of Debian 12 are older.
in_user_namespace() {
  containerd --version | grep -q ' v\?[2-9]\.[0-9]*\.' || { say "not tried: this containerd has no user namespaces"; return; }
  pod_text mapped shared 'sleep 100000' | sed 's/^spec:/&\n  hostUsers: false/; s/, mountPropagation: [A-Za-z]*//' |
    kubectl apply -f - && running mapped || return
  in_pod mapped '! grep -q " 0 *4294967295" /proc/self/uid_map && touch /v/own /v/given && chown 70:71 /v/given' &&
    [ "$(in_pod reader 'stat -c %u:%g /v/own /v/given' | xargs)" = "0:0 70:71" ] &&
    in_pod mapped 'chmod 600 /v/given && rm /v/own /v/given' && kubectl delete pod mapped --timeout=60s
}

# The manifests for clusters without Helm are those of the chart.
manifests_are_current() {
  helm template holdfast "$root/deploy/kubernetes/holdfast" -n holdfast --kube-version 1.34.0 --no-hooks |
    sed '/^ *$/d' | diff - <(sed 1,3d "$root/deploy/kubernetes/holdfast.yaml")
}

# The example of the page, with the image that is here.
try_example() {
  sed 's/image: busybox.*/image: localhost\/holdfast:1\n          imagePullPolicy: Never/' \
    "$root/deploy/kubernetes/examples/vectors.yaml" | kubectl apply -f - &&
    kubectl rollout status deployment/vectors-writer deployment/vectors-reader --timeout=60s &&
    within 20 reader_sees_segments && kubectl delete deployment vectors-writer vectors-reader
}
reader_sees_segments() { kubectl logs deployment/vectors-reader | grep segment-; }

# Counts, in a pod, writes that fail and pauses over ten seconds, while COMMAND runs.
without_an_error() {
  pod steady shared 'while true; do date +%s >>/v/steady || echo failed; sleep 0.1; done' && running steady || return
  "$@" || return
  kubectl logs steady >"$work/steady.log"
  in_pod steady 'cat /v/steady' >"$work/steady"
  kubectl delete pod steady
  [ ! -s "$work/steady.log" ] && awk 'NR > 1 && $1 - last > 10 {bad = 1} {last = $1} END {exit bad}' "$work/steady"
}

restart_metad() {
  kubectl -n holdfast rollout restart statefulset/holdfast-metad &&
    kubectl -n holdfast rollout status statefulset/holdfast-metad --timeout=120s
}

# Other tests on this machine may run a driver, too. Only this node's processes name its directory.
own_mounts() { pgrep -f "holdfast mount .* $kube/kubelet/plugins/"; }
kill_driver() { pgrep -f "holdfast csi node --kubelet-dir $kube/kubelet" | xargs kill -9 && sleep 1; }
kill_mount() { own_mounts | xargs kill -9; }
enlarged() { claim shared 50Mi && within 20 in_pod writer 'dd if=/dev/zero of=/v/big bs=1M count=30'; }
is_full() { ! in_pod writer 'dd if=/dev/zero of=/v/big bs=1M count=30' && in_pod writer 'rm /v/big; df -h /v | grep 20.0M'; }

many() {
  local i begin
  for i in $(seq 100); do claim_text "many-$i" 1Mi; done >"$work/many"
  for i in $(seq 50); do pod_text "many-$i" "many-$i" "echo $i >/v/f; sleep 1000"; done >>"$work/many"
  begin=$SECONDS
  kubectl apply -f "$work/many" >/dev/null
  kubectl wait --for=jsonpath='{.status.phase}'=Bound pvc --all --timeout=100s >/dev/null || return
  say "100 claims are bound after $((SECONDS - begin)) s"
  kubectl wait --for=condition=Ready pod --all --timeout=300s >/dev/null || return
  say "50 pods run after $((SECONDS - begin)) s"
  ps -eo rss,args | awk '/holdfast (csi|mount)/ && !/awk/ {print int($1 / 1024) " MiB", $3, $4}'
}

# A namespace whose pods mount with a certificate of their own. It needs a grant of its own.
make_tenant() {
  tenant_secret && in_cluster access grant data tenant || return
  kubectl get storageclass holdfast -o json | python3 -c '
import json, sys
made = json.load(sys.stdin)
made["metadata"] = {"name": "tenant"}
secret = "csi.storage.k8s.io/node-publish-secret-"
made["parameters"] = {secret + "name": "holdfast", secret + "namespace": "${pvc.namespace}", "directory": "/tenants"}
print(json.dumps(made))' | kubectl apply -f - && claim_text own 10Mi | sed 's/: holdfast/: tenant/' | kubectl apply -f - &&
    pod_text tenant own 'echo started >>/v/f; sleep 100000' | sed 's/restartPolicy: Never/restartPolicy: Always/' |
    kubectl apply -f - && running tenant && within 10 tenant_has_started 1
}
tenant_secret() {
  local files=$work/holdfast-setup/authority
  rm -f "$files/tenant.key" && "$bin/holdfast" cert client tenant --dir "$files" &&
    kubectl create secret generic holdfast --from-file=ca.crt="$files/ca.pem" --from-file=tls.crt="$files/tenant.pem" \
      --from-file=tls.key="$files/tenant.key" --dry-run=client -o yaml | kubectl apply -f -
}
tenant_key() { in_cluster cert list | awk '/client\/tenant/ {print $1}' | grep .; }
tenant_has_left() { tenant_key | grep -vx "$1"; }
# A change of a pod makes the kubelet look at it now, and not within 90 seconds.
tenant_is_renewed() {
  local old
  old=$(tenant_key) && tenant_secret && { [ "$1" != short ] || kubectl annotate pod tenant renewed=yes; } &&
    within 180 tenant_has_left "$old" && in_cluster cert revoke "$old" && in_pod tenant 'mkdir /v/renewed' &&
    tenant_has_started 1
}
# tenant_has_started TIMES: its volume has a line of each start.
tenant_has_started() { in_pod tenant "[ \$(grep -c started /v/f) = $1 ]"; }
two_clients() { in_cluster status data | grep -c 'csi.holdfast.io/mounts' | grep -qx 2; }

# Nothing is left of pods and claims: volumes, directories, objects, mounts, processes.
nothing_is_left() {
  kubectl delete pod --all --wait --timeout=120s >/dev/null && kubectl delete pvc --all --timeout=60s >/dev/null || return
  within 60 no_volumes && within 30 no_quotas && within 60 no_mounts && within 150 no_objects
}
no_quotas() { in_cluster quota list data | grep "^no directory has a quota"; }
no_volumes() { ! kubectl get pv -o name | grep -v /disk-; }
no_mounts() { ! grep "$kube/kubelet.*fuse.holdfast" /proc/mounts && ! own_mounts; }
# Data that a killed mount had open stays until its session ends, after a minute.
no_objects() { [ -z "$(find "$work/objects" -path '*/chunks/*' -type f)" ]; }

at_end() {
  kill "$server" 2>/dev/null && kill -CONT "$server"
  kill "${snapshot_controller:-}" 2>/dev/null
  kubectl -n holdfast logs deploy/holdfast-controller --all-containers --tail=1000 >"$work/controller.log" 2>&1
  kubectl -n holdfast logs deploy/holdfast-upkeep --tail=1000 >"$work/upkeep.log" 2>&1
  kubectl get pods -A >"$work/pods.log" 2>&1
  for i in node mounts; do kubectl -n holdfast logs "daemonset/holdfast-$i" --tail=1000; done >"$work/driver.log" 2>&1
  node down
}
gateways() {
  kubectl -n holdfast create secret generic holdfast-accounts --from-literal=accounts.toml='red = {secret = "long"}' &&
    helm upgrade holdfast "$root/deploy/kubernetes/holdfast" -n holdfast --reset-then-reuse-values \
      --set gateway.enabled=true,gateway.replicas=1,webdav.enabled=true \
      --set gateway.resources.requests.cpu=10m,webdav.resources.requests.cpu=10m &&
    kubectl -n holdfast wait --for=condition=Available deploy/holdfast-gateway deploy/holdfast-webdav --timeout=120s
}
# A rollout ends only when the new pods pass their probes.
gateways_with_https() {
  local files=$work/holdfast-setup/authority
  kubectl -n holdfast create secret tls holdfast-https --cert="$files/tenant.pem" --key="$files/tenant.key" &&
    helm upgrade holdfast "$root/deploy/kubernetes/holdfast" -n holdfast --reset-then-reuse-values \
      --set gateway.httpsSecret=holdfast-https,webdav.httpsSecret=holdfast-https >/dev/null &&
    kubectl -n holdfast rollout status deploy/holdfast-gateway deploy/holdfast-webdav --timeout=120s
}

cluster_verified() { in_cluster cluster verify data; }

mkdir -p "$work"
trap at_end EXIT
check "helm" install_helm
check "what the chart makes of its values" "$root/tests/suites/kubernetes/chart.sh"
check "a node" node up
check "an image" make_image localhost/holdfast:1 "$bin"
check "an object store" serve_objects
if [ "${1:-}" = upgrade ]; then
  run_upgrade
  finish
  exit
fi
# Backups and a trash would keep the objects of deleted claims, whose end most parts wait for.
case ${1:-} in
  mistakes) values=() no_trash=() ;;
  lost) values=(--set upkeep.backupKeySecret=holdfast-backup) no_trash=() ;;
  *) values=(--set 'upkeep.flags={--no-backup=*}') no_trash=(--trash-days 0) ;;
esac
check "the chart" install_chart "${values[@]}"
check "three metadata nodes" kubectl -n holdfast rollout status statefulset/holdfast-metad --timeout=120s
check "the driver" kubectl -n holdfast rollout status daemonset/holdfast-node --timeout=60s
check "upkeep" kubectl -n holdfast rollout status deploy/holdfast-upkeep --timeout=120s
check "a Holdfast volume" within 30 format data "${no_trash[@]}"
check "the driver needs its grant, and is no administrator" driver_needs_its_grant
check "the manifests for clusters without Helm" manifests_are_current
if [[ ${1:-} =~ ^(snapshots|hand-over|lost|mistakes)$ ]]; then
  "run_${1/-/_}"
  finish
  exit
fi
check "the example of the page" try_example
check "a claim" claim shared 20Mi
check "a pod" pod writer shared 'while true; do date >>/v/log; sleep 0.3; done'
check "a second pod" pod reader shared 'sleep 100000'
check "both run" running writer reader
check "both see the same files" within 10 in_pod reader 'grep -q : /v/log'
check "a pod in a user namespace owns its files" in_user_namespace
check "the volume is as large as its claim" is_full
check "it grows with its claim" enlarged
check "a namespace with a certificate of its own" make_tenant
check "it has a mount of its own" two_clients
check "its running pod takes a new key, and outlasts the old one" tenant_is_renewed "${1:-}"
check "the driver dies" kill_driver
check "pods do not notice" goes_on writer
check "a mount dies" kill_mount
check "it comes back in running pods" within 30 goes_on writer
check "the kubelet restarts" node restart kubelet
check "pods do not notice that either" within 20 goes_on writer
check "metadata nodes are replaced one by one, and no write fails" without_an_error restart_metad
check "the machine reboots" node reboot
check "its metadata nodes come back" within 120 cluster_verified
check "a pod with a certificate of its own comes back, and has its files" within 120 tenant_has_started 2
check "pods are removed while they write" kubectl delete pod writer reader --timeout=60s
check "a new pod" pod after shared 'sleep 100000'
check "it runs" running after
check "it has the files" in_pod after 'grep -q : /v/log && [ -s /v/big ]'
[ $# != 0 ] || check "100 claims and 50 pods" many
check "nothing is left" nothing_is_left
[ $# != 0 ] || run_snapshots
[ $# != 0 ] || run_hand_over
[ "${1:-}" = short ] || run_stage
[ "${1:-}" = short ] || check "both gateways join the volume, without privileges" gateways
[ "${1:-}" = short ] || check "both pass their probes with a given certificate, too" gateways_with_https
finish
