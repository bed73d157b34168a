# shellcheck shell=bash
# For tests/suites/kubernetes.sh: certificates are renewed, then the metadata nodes lose all their disks while a pod
# writes, and the claims come back by the commands of the page.

as_printed() { (cd "$work" && PATH=$bin:$PATH bash -euo pipefail -c "$1"); }

is_looked_after() { in_cluster volumes | grep -E '^ *data .*( +[0-9]+m ago){4}'; }

secrets() { kubectl -n holdfast get secret holdfast-{metad,client,cache,admin} -o jsonpath='{range .items[*]}{.data}{"\n"}{end}'; }
renew_all() {
  local before
  echo outdated >"$work/holdfast-setup/metad/secrets.key"
  kubectl -n holdfast create secret generic holdfast-cache --from-file="$work/holdfast-setup/cache" &&
    before=$(secrets) && as_printed "$(page_block 'patch secret')" && ! secrets | grep -xF "$before" >/dev/null &&
    ! secrets | grep -F "$(echo outdated | base64)" >/dev/null
}

busy_pod() { pod busy kept 'while true; do date >>/v/log; sleep 0.3; done' && running busy; }
fill_claims() {
  claim kept 20Mi && claim idle 10Mi && pod filler idle 'sleep 100000' && busy_pod && running filler || return
  local fill='dd if=/dev/urandom of=/v/noise bs=1M count=5 && busybox md5sum /v/noise >/v/sum'
  in_pod busy "$fill" && in_pod filler "$fill" && kubectl delete pod filler && sleep 6
}

# New disks wait for the next claims.
lose_disks() {
  kubectl -n holdfast scale statefulset/holdfast-metad --replicas=0 &&
    kubectl -n holdfast delete pod -l app=holdfast-metad --ignore-not-found && rm -rf "$kube"/disks/[012] && make_disks 3 4 5
}
# Nobody is at a terminal here, to be asked for keys and consent.
bring_back() {
  local keys='AWS_ACCESS_KEY_ID=HOLDFASTTESTACCESS AWS_SECRET_ACCESS_KEY=holdfast-test-secret-key'
  as_printed "$(page_block 'holdfast restore' |
    sed "s/exec -it/exec/; s|holdfast restore\(.*--bucket\) .*|env $keys holdfast restore\1 http://$store/holdfast --yes|")"
}
has_its_files() { in_pod "$1" "busybox md5sum -c /v/sum && df -h /v | grep $2"; }
restart_pods() { kubectl delete pod busy --timeout=120s && busy_pod && pod late idle 'sleep 100000' && running late; }
new_claim_works() { claim fresh 5Mi && pod fresh fresh 'sleep 100000' && running fresh && in_pod fresh 'echo 1 >/v/f'; }
is_sound() { in_cluster fsck data --deep; }

run_lost() {
  check "the volume is backed up and checked" within 120 is_looked_after
  check "a renewal changes each Secret, and leaves secrets.key" renew_all
  check "two claims have files, and a pod writes" fill_claims
  check "all nodes lose their disks" lose_disks
  check "the commands of the page" bring_back
  check "the pod that ran has its files and its quota" within 180 has_its_files busy 20.0M
  check "pods start again" restart_pods
  check "one goes on writing" goes_on busy
  check "the other claim has its files and its quota" has_its_files late 10.0M
  check "a new claim" new_claim_works
  check "backups and checks go on" within 120 is_looked_after
  check "the volume is sound" is_sound
}
