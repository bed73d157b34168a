# shellcheck shell=bash
# A part of tests/suites/kubernetes.sh, which sources this file: the driver's pods are replaced under a running pod.

# It has a subPath and no mount propagation, so only the first mount can ever serve it. dd writes numbered lines through
# one descriptor. A killed mount loses data that is not synced, so the pod can be told to rest.
steadfast_pod() {
  claim steadfast 20Mi && pod_text steadfast steadfast 'i=0
    until [ -e /end ]; do
      if [ -e /rest ]; then echo >/rests; else i=$((i + 1)); echo $i >/count; echo $i; fi
      sleep 0.05
    done | dd of=/v/lines bs=4096 conv=fsync 2>/dd.log && echo whole || cat /dd.log
    sleep 100000' | sed 's/mountPropagation: HostToContainer/subPath: part/' | kubectl apply -f - && runs_soon steadfast
}
lines_count() { in_pod steadfast 'wc -c </v/lines'; }
has_more_than() { [ "$(lines_count)" -gt "$1" ]; }
still_writes() {
  local before
  in_pod steadfast 'rm -f /rest /rests' && before=$(lines_count) && within 60 has_more_than "$before" &&
    [ -z "$(kubectl logs steadfast)" ]
}
is_written() { in_pod steadfast '[ -e /rests ] && [ "$(tail -n 1 /v/lines)" = "$(cat /count)" ]'; }
synced() {
  in_pod steadfast 'echo >/rest' && within 60 is_written &&
    in_pod steadfast 'dd if=/dev/null of=/v/lines conv=notrunc,fsync'
}
has_each_line_once() {
  in_pod steadfast 'echo >/end' && within 60 has_verdict && [ "$(kubectl logs steadfast)" = whole ] &&
    in_pod steadfast 'cat /v/lines' | cmp - <(seq "$(in_pod steadfast 'cat /count')")
}
has_verdict() { kubectl logs steadfast | grep .; }

logs_no_error() {
  local log
  log=$(kubectl -n holdfast logs daemonset/holdfast-mounts) && grep -q 'taken over' <<<"$log" && ! grep ERROR <<<"$log"
}

driver_pods() { kubectl -n holdfast get pods -l 'app in (holdfast-node, holdfast-mounts)' -o name; }
are_new() { [ "$(driver_pods | wc -l)" = 2 ] && ! driver_pods | grep -Fx "$1"; }
# replaces_both COMMAND...
replaces_both() {
  local before
  before=$(driver_pods) && "$@" && within 240 are_new "$before" &&
    kubectl -n holdfast rollout status daemonset/holdfast-node daemonset/holdfast-mounts --timeout=120s
}
delete_both() { kubectl -n holdfast delete pod -l 'app in (holdfast-node, holdfast-mounts)' --wait=false; }
# The runtime then kills all other processes of the container.
kill_mounts_pod() {
  pgrep -f "holdfast csi mounts --kubelet-dir $kube/kubelet" | xargs kill -9 && within 60 has_restarted
}
has_restarted() {
  kubectl -n holdfast get pods -l app=holdfast-mounts -o jsonpath='{..restartCount}' | grep -vx 0
}
driver_holds_it() {
  find "/proc/$(pgrep -f "holdfast csi node --kubelet-dir $kube/kubelet")/fd" -lname '*holdfast-notes*' | grep .
}

strategy_is() {
  [ "$(kubectl -n holdfast get daemonset/holdfast-mounts -o jsonpath='{.spec.updateStrategy.type}')" = "$1" ]
}

run_hand_over() {
  check "a pod with a subPath writes through one descriptor" steadfast_pod
  check "it has begun" within 60 has_more_than 0
  check "helm upgrade replaces both pods of the driver" replaces_both upgrade_chart --set imagePullPolicy=IfNotPresent
  check "the pod has no error" still_writes
  check "nor has the log of the mounts" logs_no_error
  check "both pods are deleted at once" replaces_both delete_both
  check "the pod has no error after that" still_writes
  check "its data is synced" synced
  check "the driver holds its mount" within 60 driver_holds_it
  check "the pod of the mounts is killed" kill_mounts_pod
  check "the pod has no error after the kill" still_writes
  check "Helm has chosen a rolling update" strategy_is RollingUpdate
  check "the pod of the mounts is deleted" new_mounts_pod
  check "the pod has no error after a deletion" still_writes
  check "its file has each line once" has_each_line_once
  check "the pod and its claim go" kubectl delete pod/steadfast pvc/steadfast --timeout=120s
}
