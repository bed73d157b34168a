#!/usr/bin/env bash
# Real programs on the mount of a token, as an ordinary user, in a sandbox that reaches only two proxies. Each program
# runs on a plain mount and with --writeback. One proxy is killed under fsx. Needs root.
#
#   tests/suites/tokens.sh      FSX_OPS sets the operations of fsx. Ends with "N passed, N failed".
# shellcheck source=tests/suites/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
edge=198.18.119.1
ports=(19470 19471)
proxies=()
# Outside the checkout, which the user may not be able to enter.
top=$(mktemp -d)

clean_up() {
  in_sandbox fusermount3 -uzq "$top/job"
  kill "${proxies[@]}" "$sandbox"
  cluster_stop
  rm -rf --one-file-system "$top"
}

# eventually COMMAND...
eventually() {
  for _ in {1..600}; do
    if "$@" 2>/dev/null; then return; fi
    sleep 0.1
  done
  return 1
}

# It has its own network, in which the nodes' addresses lead nowhere. The bucket is hidden.
sandbox_start() {
  chmod 755 "$top"
  install -d -o nobody "$top"/{job,home}
  install -D -t "$top/bin" "$(command -v holdfast)" "$tools"/bin/{fsx,pjdfstest}
  cp "$root/tests/suites/pjdfstest.toml" "$top"
  git init -q "$top/origin" && cp -r "$root/proto" "$top/origin" && git -C "$top/origin" add . &&
    git -C "$top/origin" -c user.name=test -c user.email=test@example.net commit -qm one || return
  chown -R nobody "$top/origin"
  unshare --net --mount sh -c "mount -t tmpfs none '$work' && touch '$top/ready' && exec sleep infinity" &
  sandbox=$!
  eventually test -e "$top/ready" &&
    ip link add "token$$" type veth peer name eth0 netns "$sandbox" &&
    ip address add "$edge/30" dev "token$$" && ip link set "token$$" up &&
    nsenter --target "$sandbox" --net sh -c "ip address add ${edge%.*}.2/30 dev eth0 && ip link set eth0 up"
}

in_sandbox() {
  nsenter --target "$sandbox" --net --mount setpriv --reuid=nobody --regid=nogroup --clear-groups \
    env -i -C "$top/home" PATH="$top/bin:/usr/bin:/bin" HOME="$top/home" "$@"
}
in_job() { in_sandbox env -C "$top/job" bash -euo pipefail -c "$1"; }

# proxy_start NUMBER
proxy_start() {
  local log=$work/proxy$1.log
  HOLDFAST_LOG=info holdfast proxy --listen "$edge:${ports[$1]}" \
    --tls-cert "$work/tls/proxy@$edge.pem" --tls-key "$work/tls/proxy@$edge.key" 2>"$log" &
  proxies[$1]=$!
  eventually grep -q ' serving' "$log"
}

is_cut_off() {
  local node=${HOLDFAST_META#holdfast://}
  node=${node%%,*}
  ! in_sandbox bash -c ": >/dev/tcp/$edge/${node##*:}" 2>/dev/null && ! in_sandbox test -e "$DEMO_DIR"
}

# mounts NAME FLAG...
mounts() {
  install -d -o 1700 -g 1700 "$mnt/$1" &&
    holdfast token create "$mnt/$1" --for 1h --capacity 10GiB | install -o nobody /dev/stdin "$top/home/token" &&
    in_sandbox holdfast mount --token-file token "$top/job" -d --log "$top/home/$1.log" "${@:2}"
}

clones() { in_job "git clone -q --no-hardlinks $top/origin clone && git -C clone fsck && diff -r {$top/origin,clone}/proto"; }

builds() {
  # shellcheck disable=SC2016
  in_job 'mkdir build && cd build
    for number in {1..12}; do echo "int f$number(void) { return $number; }" >"f$number.c"; done
    echo "int f5(void), f12(void); int main(void) { return f5() + f12() - 17; }" >main.c
    printf "main: main.o all.a\nall.a: %s\n\tar rcs all.a f*.o\n" "$(echo f{1..12}.o)" >Makefile
    make -s -j4 && ./main && make -q'
}

runs_sqlite() {
  # shellcheck disable=SC2016
  in_job 'sqlite3 db "create table t(data)"
    fill() { for _ in {1..20}; do sqlite3 -cmd ".timeout 60000" db "insert into t values(randomblob(30000))"; done; }
    fill & fill
    wait $!
    [ "$(sqlite3 db "pragma integrity_check; select count(*) from t" | xargs)" = "ok 40" ]'
}

# Cases that need root are skipped.
passes_pjdfstest() {
  in_sandbox pjdfstest -c "$top/pjdfstest.toml" -p "$top/job" >"$work/pjdfstest.log" 2>&1
  grep -A2 -E ' FAILED$|^Summary' "$work/pjdfstest.log"
  ! grep -q ' FAILED$' "$work/pjdfstest.log" && [ "$(grep -c ' ok$' "$work/pjdfstest.log")" -ge 250 ]
}

# fsx_survives NUMBER: that proxy is killed meanwhile.
fsx_survives() {
  local fsx
  in_sandbox fsx -S "$1" -N "${FSX_OPS:-20000}" -P "$top/home" "$top/job/fsx$1" &
  fsx=$!
  eventually in_job "test -s fsx$1"
  kill -KILL "${proxies[$1]}"
  wait "$fsx" && proxy_start "$1"
}

# is_saved NAME: a mount with all rights has what the sandbox has.
is_saved() {
  local sums='find . -type f -print0 | sort -z | xargs -0 sha256sum' inside
  inside=$(in_job "$sums") && in_sandbox holdfast umount "$top/job" &&
    [ "$inside" = "$(cd "$mnt/$1" && bash -c "$sums")" ]
}

install_fsx
install_pjdfstest
cluster_with_tls "$edge"
trap clean_up EXIT
sandbox_start || die "no sandbox"
{ proxy_start 0 && proxy_start 1; } || die "no proxies"
check "the sandbox reaches no node and no bucket" is_cut_off
for options in rw writeback; do
  check "$options: an ordinary user mounts" mounts "$options" -o "$options"
  check "$options: git clone" clones
  check "$options: a build" builds
  check "$options: SQLite" runs_sqlite
  check "$options: pjdfstest" passes_pjdfstest
  check "$options: fsx, while the first proxy dies" fsx_survives 0
  check "$options: fsx, while the second proxy dies" fsx_survives 1
  check "$options: all is saved" is_saved "$options"
done
check "fsck" holdfast fsck --deep
finish
