#!/usr/bin/env bash
# Checks that `make demo` and `make demo-stop` do what README.md says, for a user who is not root. Uses a copy of this
# repository that belongs to nobody, with the programs already built. Ends with "N passed, N failed".
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
bin=${CARGO_TARGET_DIR:-$PWD/target}/${PROFILE:-debug}
copy=$(mktemp -d /tmp/holdfast-demo.XXXXXX)
demo=$copy/target/demo
passed=0
failed=0

as_user() {
  (cd "$copy" && exec setpriv --reuid=nobody --regid=nogroup --clear-groups \
    env -i PATH=/usr/local/bin:/usr/bin:/bin HOME="$copy" USER=nobody HOLDFAST_BIN_DIR="$copy/bin" "$@")
}

check() {
  local name=$1
  shift
  if "$@"; then
    passed=$((passed + 1))
    printf 'demo: %s ... ok\n' "$name"
  else
    failed=$((failed + 1))
    printf 'demo: %s ... FAILED\n' "$name"
  fi
}

pids() { cat "$demo"/metad-{1,2,3}/metad.pid; }
alive() { local pid; for pid in $(pids); do kill -0 "$pid" || return 1; done; }
mounted() { grep -qF -- " $demo/mnt fuse" /proc/self/mounts; }
sourced() { as_user bash -c '. target/demo/env && holdfast status >/dev/null && [ -n "$HOLDFAST_META" ]'; }
tour_is_true() {
  [ "$(as_user cat target/demo/mnt/hello target/demo/mnt/hello-again)" = "$(printf 'written before the crash\nwritten after the crash')" ]
}
says_pause() { grep -qE '[0-9]+ ms after the kill' "$copy/said"; }
says_no_error() { ! grep -iE 'denied|no such|killed +setsid|error' "$copy/said"; }
leaves_alone() {
  local before
  before="$(pids) $(pgrep -f "holdfast.*$demo/mnt" | tr '\n' ' ')"
  as_user make demo >/dev/null && [ "$before" = "$(pids) $(pgrep -f "holdfast.*$demo/mnt" | tr '\n' ' ')" ]
}
starts_what_is_missing() {
  local old
  old=$(cat "$demo/metad-2/metad.pid")
  kill -9 "$old" && umount -l "$demo/mnt" && sleep 1
  as_user make demo >/dev/null && alive && mounted && tour_is_true && [ "$old" != "$(cat "$demo/metad-2/metad.pid")" ]
}
states_are_sound() { as_user bash -c '. target/demo/env && holdfast cluster verify'; }
# Checks once, without waiting: make demo-stop must return only when everything is gone.
nothing_left() { [ ! -e "$demo" ] && ! mounted && ! pgrep -af -- "$copy/bin/(metad|holdfast)"; }

# The quick start goes on with the same two programs.
init_mounts() {
  as_user env PATH="$copy/bin:/usr/bin:/bin" bash -c 'holdfast init data --dir ~/holdfast >init.log 2>&1 &
    trap "kill $! && wait" EXIT
    timeout 120 sh -c "until grep -q \"is mounted\" init.log; do sleep 0.2; done" &&
      echo hello >~/holdfast/mnt/data/hello.txt && HOLDFAST_ENV_FILE=~/holdfast/client.env holdfast status data'
}

at_exit() {
  as_user deploy/demo.sh stop >/dev/null 2>&1
  rm -rf --one-file-system "$copy"
}
trap at_exit EXIT
chmod 755 "$copy"
cp -r Makefile deploy "$copy/"
install -D -t "$copy/bin" "$bin/metad" "$bin/holdfast"
chown -R nobody:nogroup "$copy"

as_user make demo 2>&1 | tee "$copy/said"
check "make demo ends with 0" [ "${PIPESTATUS[0]}" = 0 ]
check "three nodes run" alive
check "the mount is up" mounted
check "target/demo/env can be sourced" sourced
check "the tour's files are there" tour_is_true
check "the tour names the pause" says_pause
check "the tour reads a removed file" grep -qx 'saved in time' "$copy/said"
check "no error is printed" says_no_error
check "run again, it leaves what runs alone" leaves_alone
check "run again, it starts what is missing" starts_what_is_missing
check "the nodes' states are sound and equal" states_are_sound
check "make demo-stop ends with 0" as_user make demo-stop
check "make demo-stop leaves nothing behind" nothing_left
check "the same programs give the mount of the quick start" init_mounts

printf '%d passed, %d failed\n' "$passed" "$failed"
[ "$failed" = 0 ]
