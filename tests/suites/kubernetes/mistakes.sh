# shellcheck shell=bash
# A part of tests/suites/kubernetes.sh, which sources this file: a release with default values, its optional parts, and
# wrong commands of Helm. All the time, a pod writes through one descriptor, and has unsaved data.

# refused TEXT COMMAND...: it fails, and says that.
refused() {
  local said
  ! said=$("${@:2}" 2>&1) && grep -F -- "$1" <<<"$said"
}
# page_with_chart TEXT SED: runs the block of the page that has TEXT, with the chart of this checkout.
page_with_chart() { as_printed "$(page_block "$1" | sed "s|deploy/kubernetes/holdfast|$chart|; $2")" >/dev/null; }
rolled_out() { kubectl -n holdfast rollout status "$@" --timeout=180s; }

has_safe_defaults() {
  grep -q '"trash_days": 7' "$work/formatted" && in_cluster access list | grep '^enforced' &&
    within 180 is_looked_after
}
root_is_roots() { [ "$(in_mounts sh -c "busybox stat -c %u:%g $kube/kubelet/plugins/*/mounts/*/fs" | sort -u)" = 0:0 ]; }
backups_stay_on() {
  refused upkeep.declineBackups upgrade_chart --set upkeep.enabled=false &&
    refused 'create secret generic absent' upgrade_chart --set upkeep.tlsSecret=absent
}

mounts_pods() { kubectl -n holdfast get pods -l app=holdfast-mounts -o name; }
new_pod_says() { kubectl -n holdfast logs "$(mounts_pods | grep -vFx "$1")" | grep -F -- "$2"; }
revision() { helm history holdfast -n holdfast --max 1 | awk 'END {print $1}'; }
# replaces_no_pod TEXT VALUES: the new pod of the mounts logs the text, and Kubernetes keeps the old one.
replaces_no_pod() {
  local old before verdict=0
  old=$(mounts_pods) && before=$(revision) && upgrade_chart --set "$2" || return
  within 120 new_pod_says "$old" "$1" && ! kubectl -n holdfast rollout status daemonset/holdfast-mounts --timeout=20s &&
    [ -z "$(kubectl -n holdfast get "$old" -o jsonpath='{.metadata.deletionTimestamp}')" ] && still_writes || verdict=1
  helm rollback holdfast "$before" -n holdfast && within 120 has_one mounts && [ "$(mounts_pods)" = "$old" ] &&
    return $verdict
}
ungranted_secret() {
  local files=$work/holdfast-setup/authority
  "$bin/holdfast" cert client ungranted --dir "$files" && kubectl -n holdfast create secret generic ungranted \
    --from-file="$files/ca.pem,client.pem=$files/ungranted.pem,client.key=$files/ungranted.key"
}

both_modes_write() {
  claim_text both 1Mi | sed 's/\[ReadWriteMany/[ReadOnlyMany, ReadWriteMany/' | kubectl apply -f - &&
    using both 'echo 1 >/v/f' || return
  local volume
  volume=pv/$(kubectl get pvc both -o jsonpath='{.spec.volumeName}')
  # As an older controller has left it.
  kubectl patch "$volume" -p '{"spec": {"accessModes": ["ReadOnlyMany", "ReadWriteMany"]}}' &&
    kubectl wait --for=jsonpath='{.spec.accessModes[0]}'=ReadWriteMany "$volume" --timeout=60s && kubectl delete pod both
}

driver_certificate() {
  kubectl -n holdfast get secret holdfast-client -o 'jsonpath={.data.client\.pem}' | base64 -d
}
lasts_a_year() { driver_certificate | openssl x509 -noout -checkend $((366 * 86400)); }
renews_itself() {
  local files=$work/holdfast-setup/authority
  "$bin/holdfast" cert client client --days 100 --dir "$files" && kubectl -n holdfast patch secret holdfast-client \
    -p "{\"data\": {\"client.pem\": \"$(base64 -w0 "$files/client.pem")\"}}" && ! lasts_a_year &&
    kubectl -n holdfast create job renew-now --from=cronjob/holdfast-renew &&
    kubectl -n holdfast wait --for=condition=Complete job/renew-now --timeout=90s && lasts_a_year
}

has_metrics() { curl -sf --noproxy '*' "http://${store%:*}:9567/metrics" | grep '^holdfast_mount_failures_total{mount='; }
mounts_are_scraped() { ! has_metrics && upgrade_chart --set driver.openMetrics=true && within 120 has_metrics; }

# This node has no kube-proxy, so the holder goes to the address of a pod.
token_works() (
  page_with_chart 'cert proxy' \
    's/proxy.enabled=true/&,proxy.resources.requests.cpu=10m,proxy.resources.requests.memory=100Mi/' &&
    rolled_out deploy/holdfast-proxy || return
  address=$(kubectl -n holdfast get pods -l app=holdfast-proxy -o jsonpath='{.items[0].status.podIP}')
  volume=$(kubectl get pvc both -o jsonpath='{.spec.volumeName}')
  umask 077 && mkdir -p "$work/job" &&
    in_cluster token create data "/csi/$volume" --for 1h --proxy "$address:9490" >"$work/token" &&
    "$bin/holdfast" mount --token-file "$work/token" "$work/job" -d --log "$work/job.log" || return
  found=$(cat "$work/job/f")
  "$bin/holdfast" umount "$work/job" && [ "$found" = 1 ]
)
# A member refuses a disk that is nearly full, as that of this machine may be.
cache_group_joins() {
  local values='cacheGroup.resources.requests.cpu=10m,cacheGroup.flags={--free-space-ratio=0}'
  page_with_chart cacheGroup.name "s|/ssd/holdfast|$kube/cache,$values|" &&
    rolled_out daemonset/holdfast-cache daemonset/holdfast-mounts && in_cluster status data | grep 'cache serve all'
}
doctor_knows_pods() {
  in_cluster doctor >"$work/doctor.log"
  grep -q . "$work/doctor.log" && ! grep -E 'systemctl|modprobe' "$work/doctor.log"
}

baseline_is_refused() {
  local label=pod-security.kubernetes.io/enforce
  kubectl create namespace strict && kubectl label namespace strict $label=baseline &&
    refused "$label=privileged" helm install other "$chart" -n strict &&
    # Without a label to look at, as under a default of the cluster, Helm gets this refusal.
    helm template other "$chart" -n strict --show-only templates/hooks.yaml --set cluster=a:1 |
    refused 'enforce-privileged" is forbidden' kubectl -n strict create -f -
}

uninstall_is_refused() {
  local before
  before=$(revision) && ! helm uninstall holdfast -n holdfast &&
    kubectl -n holdfast logs holdfast-no-claim-is-mounted | grep 'volume data on' && still_writes &&
    helm rollback holdfast "$before" -n holdfast && upgrade_chart
}
# The disks of the nodes stay, so a new release has all files.
files_outlast_the_release() {
  local sum
  sum=$(in_pod steadfast 'busybox md5sum </v/lines') && helm get values holdfast -n holdfast -o yaml >"$work/values" &&
    kubectl delete pod steadfast && helm uninstall holdfast -n holdfast && within 180 has_no_pod &&
    helm install holdfast "$chart" -n holdfast --values "$work/values" --wait >/dev/null &&
    pod again steadfast 'sleep 100000' && runs_soon again && [ "$(in_pod again 'busybox md5sum </v/part/lines')" = "$sum" ]
}
has_no_pod() { [ -z "$(kubectl -n holdfast get pods -l 'app, app != holdfast-renew' -o name)" ]; }

run_mistakes() {
  check "a pod writes through one descriptor" steadfast_pod
  check "the volume has a trash, grants and backups" has_safe_defaults
  check "its root directory belongs to root" root_is_roots
  check "an upgrade without backups is refused" backups_stay_on
  check "a Secret with other files replaces no pod" replaces_no_pod client.pem tlsSecret=holdfast-admin
  check "a certificate without a grant" ungranted_secret
  check "it replaces no pod either" replaces_no_pod 'could not take over' tlsSecret=ungranted
  check "a claim that may be read and written is writable" both_modes_write
  check "a certificate in its last year is renewed" renews_itself
  check "Prometheus can scrape the mounts" mounts_are_scraped
  check "a token reads through the proxy of the page" token_works
  check "the cache group of the page" cache_group_joins
  check "doctor advises no command of a machine" doctor_knows_pods
  check "Pod Security baseline fails the installation" baseline_is_refused
  check "helm uninstall is refused while the pod writes" uninstall_is_refused
  check "its file has each line once" has_each_line_once
  check "without the pod, the release ends, and a new one has the file" files_outlast_the_release
}
