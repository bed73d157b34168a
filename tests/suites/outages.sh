#!/usr/bin/env bash
# SQLite, PostgreSQL, git, tar and a shell script work through outages. No call may fail, and another mount must have
# all their work. Four mounts run them side by side: a default one, one with --writeback, one with a token, and one that
# gets `holdfast remount` during each outage. On each, one more writer fills the buffers. Needs root.
#
#   tests/suites/outages.sh SECONDS OUTAGE...      each OUTAGE is `store` or `quorum`, and lasts that long
#
# The store is silent for the first third of its outage, and then its port is closed. RETRY_DEADLINE_MS sets that
# option of the volume. Runs with different outages can share a machine. Ends with "N passed, N failed".
# shellcheck source=tests/suites/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[[ $* =~ ^[0-9]+(\ store|\ quorum)+$ ]] || die "usage: tests/suites/outages.sh SECONDS store|quorum..."
seconds=$1 outages=("${@:2}")
work=$work/$(tr ' ' - <<<"${outages[*]}")
DEMO_DIR=$work/demo
bin=${HOLDFAST_BIN_DIR:-$bin}
variants=(default writeback token remount)
programs=(sqlite postgres git tar shell filler)
buffer_mib=32 cache_mib=16
# The buffers and the cache, each with a copy on its way, and what a mount needs beside them.
memory_mib_max=$((2 * (buffer_mib + cache_mib) + 128))
postgres_bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -n 1)
[ -d "$postgres_bin" ] || die "PostgreSQL is missing: apt-get install postgresql"
# Outside the checkout, which the user postgres may not be able to enter.
top=$(mktemp -d)
declare -A pids
store='' proxy=''

# All programs run as this user.
as_user() {
  setpriv --reuid=postgres --regid=postgres --init-groups \
    env -i -C "$top" PATH="$top/bin:$postgres_bin:/usr/bin:/bin" HOME="$top" "$@"
}

# eventually COMMAND...: waits for up to five minutes.
eventually() {
  for _ in {1..1500}; do
    if "$@" 2>/dev/null; then return; fi
    sleep 0.2
  done
  return 1
}

free_address() { python3 -c 'import socket; print("%s:%d" % socket.create_server(("127.0.0.1", 0)).getsockname())'; }

clean_up() {
  rm -f "$top/state/outage"
  touch "$top/state/stop"
  for variant in "${variants[@]}" reader; do
    ! grep -qF " $top/mnt/$variant " /proc/mounts || umount --force --lazy "$top/mnt/$variant"
  done
  kill -KILL "$store" "$proxy" 2>/dev/null
  # A mount with unsaved data would wait for ever.
  pkill -KILL -f "$top/mnt/"
  cluster_stop
  rm -rf "$top/state/database"
  cp -r "$top/state" "$work"
  rm -rf --one-file-system "$top"
}

# ---- the cluster, the store and the mounts ---------------------------------------------------------------------------

store_start() {
  "$bin/examples/s3_server" "$store_address" "$top/objects" >>"$work/store.log" 2>&1 &
  store=$!
  disown
}

volume_start() {
  local keys=(AWS_ACCESS_KEY_ID=HOLDFASTTESTACCESS AWS_SECRET_ACCESS_KEY=holdfast-test-secret-key)
  HOLDFAST_META=${HOLDFAST_META%/*}/data
  mkdir -p "$top/objects/bucket"
  store_address=$(free_address)
  store_start
  eventually curl -s --noproxy '*' -o /dev/null "http://$store_address" &&
    env "${keys[@]}" holdfast format --storage s3 --bucket "http://$store_address/bucket" \
      ${RETRY_DEADLINE_MS:+--option "retry_deadline_ms=$RETRY_DEADLINE_MS"} >/dev/null || return
  HOLDFAST_LOG=info holdfast proxy --listen "$(free_address)" --tls-cert "$work/tls/proxy@127.0.0.1.pem" \
    --tls-key "$work/tls/proxy@127.0.0.1.key" 2>"$work/proxy.log" &
  proxy=$!
  disown
  eventually grep -q ' serving' "$work/proxy.log"
}

inputs_make() {
  chmod 755 "$top"
  install -D -t "$top/bin" "$bin/holdfast" "$root/tests/suites/outages/program.sh"
  install -d -o postgres "$top"/{state,state/database,mnt/reader}
  install -m 644 -t "$top/state" "$root/tests/suites/outages/filler.py"
  (
    cd "$top/state" && mkdir tree && head -c 1M /dev/urandom >noise && head -c 200000 noise >tree/large &&
      seq 500 | split -l 100 - tree/small && tar cf tree.tar -C tree .
  ) && as_user initdb -D state/database --data-checksums --auth=trust --no-locale --no-sync --wal-segsize=1 >/dev/null
}

# mount_start VARIANT: each has a directory of its own in the volume.
mount_start() {
  local home=$top/mnt/reader/$1 point=$top/mnt/$1
  local flags=(-d --log "$top/state/$1/mount.log" --buffer-size "${buffer_mib}MiB" --cache-size "${cache_mib}MiB")
  install -d -o postgres -g postgres "$home" "$point" "$top/state/$1" || return
  case $1 in
    token)
      holdfast token create "$home" --for 1d --capacity 100GiB | install -o postgres /dev/stdin "$top/token" &&
        as_user holdfast mount --token-file token "$point" "${flags[@]}"
      ;;
    writeback) holdfast mount "$point" --subdir "$1" --writeback "${flags[@]}" ;;
    *) holdfast mount "$point" --subdir "$1" "${flags[@]}" ;;
  esac
}

# as_owner VARIANT COMMAND...: as the user who has mounted it.
as_owner() { if [ "$1" = token ]; then as_user "${@:2}"; else "${@:2}"; fi; }
mount_stop() { as_owner "$1" holdfast umount "$top/mnt/$1" >/dev/null; }
server_of() { as_owner "$1" cat "$top/mnt/$1/.jfs.config" | jq .Pid; }

# note_memory VARIANT PID: adds the peak of this process to those of the variant, in MiB.
note_memory() { awk '/^VmHWM/ {print int($2 / 1024)}' "/proc/$2/status" >>"$top/state/$1/memory"; }

keeps_memory_limit() {
  local peak
  note_memory "$1" "$(server_of "$1")"
  peak=$(sort -n "$top/state/$1/memory" | tail -n 1)
  say "$1: peak memory $peak MiB of $memory_mib_max; the filler wrote $(cat "$top/state/$1/filled") MiB"
  [ "$peak" -le "$memory_mib_max" ]
}

# ---- outages ---------------------------------------------------------------------------------------------------------

store_break() { kill -STOP "$store"; }
store_worsen() { kill -KILL "$store"; }
store_repair() { store_start; }

quorum_break() { kill -KILL "$(cat "$DEMO_DIR/metad-1/metad.pid")" "$(cat "$DEMO_DIR/metad-2/metad.pid")"; }
quorum_worsen() { :; }
quorum_repair() { HOLDFAST_BIN_DIR=$bin "$root/deploy/demo.sh" start >>"$work/start.log" 2>&1; }

# first_step_after MICROSECONDS VARIANT PROGRAM: prints how many seconds later it ended. Fails if there is none.
first_step_after() {
  awk -v since="$1" '$1 > since {printf "%.1f", ($1 - since) / 1e6; found = 1; exit} END {exit !found}' \
    "$top/state/$2/$3.steps"
}
has_stepped_or_ended() { first_step_after "$@" >/dev/null || ! kill -0 "${pids[$2/$3]}"; }

# all_go_on MICROSECONDS: each program ends a step after that time. Prints how much later.
all_go_on() {
  local variant program line delay status=0
  for variant in "${variants[@]}"; do
    line=
    for program in "${programs[@]}"; do
      eventually has_stepped_or_ended "$1" "$variant" "$program"
      delay=$(first_step_after "$1" "$variant" "$program") || status=1
      line+=" $program ${delay:-never}"
    done
    say "$variant, seconds until the end of the next step:$line"
  done
  return $status
}

# Without a quorum, the command may refuse or wait.
remounts() {
  local status=0
  wait "$2" || status=$?
  say "holdfast remount exited with $status: $(cat "$work/remount.log")"
  [ $status = 0 ] || [ "$1" = quorum ]
}

# outage KIND
outage() {
  local server remount repaired
  server=$(server_of remount)
  "$1_break"
  touch "$top/state/outage"
  sleep $((seconds / 3))
  "$1_worsen"
  note_memory remount "$server"
  holdfast remount "$top/mnt/remount" >"$work/remount.log" 2>&1 &
  remount=$!
  sleep $((seconds - seconds / 3))
  rm "$top/state/outage"
  repaired=${EPOCHREALTIME/./}
  "$1_repair"
  check "all programs go on after $seconds s without the $1" all_go_on "$repaired"
  check "the remount without the $1" remounts "$1" "$remount"
}

# ---- the run ---------------------------------------------------------------------------------------------------------

# program MODE NAME DIR VARIANT
program() { as_user program.sh "$1" "$2" "$3" "$top/state/$4"; }
has_ended_well() { eventually has_ended "$1" && wait "$1"; }
has_ended() { ! kill -0 "$1"; }

rm -rf "$work/state"
cluster_with_tls 127.0.0.1
trap clean_up EXIT
inputs_make || die "no inputs for the programs"
volume_start || die "no volume with a proxy"
holdfast mount "$top/mnt/reader" -d --log "$top/state/reader.log" || die "the volume does not mount"
for variant in "${variants[@]}"; do
  mount_start "$variant" || die "no mount for the variant $variant"
  for name in "${programs[@]}"; do
    program run "$name" "$top/mnt/$variant" "$variant" &
    pids[$variant/$name]=$!
  done
done
all_go_on 0 >/dev/null || die "a program does not begin"
for kind in "${outages[@]}"; do outage "$kind"; done
touch "$top/state/stop"
for variant in "${variants[@]}"; do
  for name in "${programs[@]}"; do
    check "$variant: no call of $name has failed" has_ended_well "${pids[$variant/$name]}"
  done
  check "$variant: the memory is within its limit" keeps_memory_limit "$variant"
  check "$variant: the unmount reports no loss" mount_stop "$variant"
  for name in "${programs[@]}"; do
    check "$variant: another mount has the work of $name" program check "$name" "$top/mnt/reader/$variant" "$variant"
  done
done
check "fsck finds nothing" holdfast fsck
finish
