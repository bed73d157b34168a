#!/usr/bin/env bash
# Upgrades a cluster node by node from the release before, while mounts of both releases write, and a program with the
# old library. On the way a leader is killed, and a node goes back. If the new release has a higher feature level, the
# cluster then takes it, and the old release must refuse the data at its start. Otherwise each node must be able to go
# back.
#
#   tests/suites/upgrade.sh       after a build; builds the release before once, from this repository's history
#
# RELEASED names a directory with the old programs, to save that build: metad, holdfast and examples/library_load.
. "$(dirname "$0")/lib.sh"
port=24021 hold_s=8
home=$work/cluster
addrs=127.0.0.1:$port,127.0.0.1:$((port + 1)),127.0.0.1:$((port + 2))
meta=holdfast://$addrs/v
export HOLDFAST_METAD_UPGRADE_HOLD_S=$hold_s
declare -A nodes=()

# start BIN ID
start() {
  local init=()
  if [ "$2" = 1 ]; then init=(--init); fi
  "$1/metad" --id "$2" --peers "1=127.0.0.1:$port,2=127.0.0.1:$((port + 1)),3=127.0.0.1:$((port + 2))" \
    --data-dir "$home/m$2" --admin-listen off "${init[@]}" >>"$home/log$2" 2>&1 &
  nodes[$2]=$!
}

# stop ID [SIGNAL]
stop() {
  kill "-${2:-TERM}" "${nodes[$1]}"
  wait "${nodes[$1]}" 2>/dev/null
}

status() { "$bin/holdfast" cluster status "$meta" --json 2>/dev/null; }
field() { status | python3 -c "import json,sys; print(json.load(sys.stdin)$1)" 2>/dev/null; }
leader() { field '["leader"]'; }
all_ready() { [ "$(field '["nodes"]' | grep -o "'ready': True" | wc -l)" = 3 ]; }
within() { # within SECONDS COMMAND...
  local end=$((SECONDS + $1))
  shift
  until "$@"; do [ $SECONDS -lt $end ] || return 1; sleep 0.2; done
}

# replace BIN ID: as a package does it, when all other nodes are up.
replace() {
  stop "$2" && start "$1" "$2" && within 30 all_ready
}

# Writes files with fsync until the file `end` is there. Then reads them all, and prints the longest pause.
writer() {
  python3 - "$1" "$home/end" <<'P'
import os, sys, time
directory, end = sys.argv[1:]
os.makedirs(directory, exist_ok=True)
longest, count, last = 0.0, 0, time.monotonic()
while not os.path.exists(end):
    with open(f"{directory}/{count}", "w") as file:
        file.write(f"file {count}\n")
        file.flush()
        os.fsync(file.fileno())
    os.rename(f"{directory}/{count}", f"{directory}/done-{count}")
    now = time.monotonic()
    longest, last, count = max(longest, now - last), now, count + 1
names = sorted(os.listdir(directory))
assert len(names) == count and count > 100, (len(names), count)
for number in range(count):
    assert open(f"{directory}/done-{number}").read() == f"file {number}\n", number
print(f"{count} files, longest pause {longest * 1000:.0f} ms")
P
}

# library_has_synced_more_than COUNT
library_has_synced_more_than() { [ "$(wc -l <"$home/library-synced")" -gt "$1" ]; }
library_goes_on() { within 30 library_has_synced_more_than "$(wc -l <"$home/library-synced")"; }

# The bytes are those of upgrade/library_load.rs.
new_mount_finds_the_files_of_the_library() {
  local dir=$home/mnt-later
  mkdir "$dir" && "$bin/holdfast" mount "$meta" "$dir" -d --log "$home/later.log" || return
  python3 - "$dir/library" "$home/library-synced" <<'P'
import sys
directory, synced = sys.argv[1:]
numbers = [int(line) for line in open(synced)]
assert len(numbers) > 100, len(numbers)
for number in numbers:
    lines = 20_000 if number % 10 == 0 else 1
    assert open(f"{directory}/{number}").read() == f"file {number}\n" * lines, number
print(f"{len(numbers)} files of the library")
P
}

rolling() {
  local id
  # The first node goes back once, and is upgraded again.
  replace "$bin" 2 && replace "$old" 2 && replace "$bin" 2 || return 1
  # The leader is killed, and comes back with the new version.
  id=$(leader)
  stop "$id" KILL
  start "$bin" "$id"
  within 30 all_ready || return 1
  for id in 1 3; do replace "$bin" "$id" || return 1; done
}

level() { field '["nodes"][0]["level"]'; }
level_is_newest() { [ "$(level)" = "$new_level" ]; }

old_is_accepted() {
  local id
  for id in 1 2 3; do replace "$old" "$id" && replace "$bin" "$id" || return 1; done
}

old_is_refused() {
  local id
  for id in 1 2 3; do
    stop "$id"
    : >"$home/log$id"
    start "$old" "$id"
    if wait "${nodes[$id]}"; then return 1; fi
    grep -q "start a newer metad" "$home/log$id" || return 1
    start "$bin" "$id"
    within 30 all_ready || return 1
  done
}

# A mount of the release before sees and changes the work of a new owner.
old_beside_writeback() {
  local round ahead=$home/mnt-ahead
  mkdir "$ahead" && "$bin/holdfast" mount "$meta" "$ahead" -d --writeback --log "$home/ahead.log" || return
  for round in 1 2 3 4 5; do
    cp -r "$root/proto" "$ahead/$round" && diff -r "$root/proto" "$home/mnt-old/$round" &&
      cp -r "$root/proto" "$ahead/$round/more" && rm -r "${home:?}/mnt-old/$round" && [ ! -e "$ahead/$round" ] || return
  done
}

end_all() {
  touch "$home/end" 2>/dev/null
  for mount in "$home"/mnt-*; do "$bin/holdfast" umount "$mount" >/dev/null 2>&1; done
  kill "${nodes[@]}" 2>/dev/null
  wait
}

# A loaded volume has new keystreams, which the release before knows.
old_client_mounts_a_loaded_volume() {
  local sealed=${meta%/*}/sealed place=(--storage file --bucket "$home/objects")
  local -x HOLDFAST_ENCRYPT_KEY=$home/key
  "$bin/holdfast" cert sealing-key >"$home/key" && chmod 600 "$home/key" &&
    "$bin/holdfast" format "$sealed" "${place[@]}" --encrypt-key "$home/key" >/dev/null &&
    "$bin/holdfast" dump "$sealed" --output "$home/dump" &&
    "$bin/holdfast" destroy "$sealed" --confirm sealed --keep-objects >/dev/null &&
    "$bin/holdfast" load "$sealed" "$home/dump" "${place[@]}" --yes >/dev/null || return 1
  mkdir -p "$home/mnt-sealed"
  "$old/holdfast" mount "$sealed" "$home/mnt-sealed" -d --log "$home/sealed.log" &&
    echo small >"$home/mnt-sealed/file" && [ "$(cat "$home/mnt-sealed/file")" = small ]
}

# The steps of the release before have the same results at the new level.
old_writeback_removes_links() {
  local dir=$home/mnt-old-ahead/links
  "$bin/holdfast" config "$meta" --trash-days 1 >/dev/null && cp -r "$root/proto" "$dir" &&
    (cd "$dir/src" && for name in *; do ln "$name" "$name.link" || exit; done) && cp -r "$dir" "$home/links" &&
    rm -r "$dir" && sync "$home/mnt-old-ahead" && "$bin/holdfast" untrash "$home/mnt-new/links" &&
    diff -r "$home/links" "$dir"
}

# A running mount of the release before goes to the new program with unsaved data, which then survives a death too.
old_mount_is_handed_over() {
  local dir=$home/mnt-handed-$1
  mkdir "$dir" && "$old/holdfast" mount "$meta" "$dir" -d -o "$1" --log "$home/handed-$1.log" || return
  python3 - "$bin/holdfast" "$dir" "$home/mnt-new" "handed-$1" <<'P'
import os, subprocess, sys
program, mount, other, name = sys.argv[1:]
# Started first, because a child that closes its copy of the file would save it.
later = subprocess.Popen(["sh", "-c", 'read x; "$0" remount "$1" --program "$0"', program, mount], stdin=subprocess.PIPE)
data = os.urandom(5_000_000)
with open(f"{mount}/{name}", "wb", buffering=0) as file:
    file.write(data)
    later.communicate(b"\n")
    assert later.returncode == 0
    file.write(data)
    os.kill(int(os.getxattr(mount, "system.holdfast.daemon")), 9)
    file.write(data)
    os.fsync(file.fileno())
assert open(f"{other}/{name}", "rb").read() == 3 * data
P
}

new_command_advises_a_remount() {
  local said
  ! said=$("$bin/holdfast" who "$home/mnt-old" 2>&1) && [[ $said == *"holdfast remount"* ]]
}

cluster_verified() { "$bin/holdfast" cluster verify "$meta"; }

[ -n "${RELEASED:-}" ] || build_release_before
old=${RELEASED:-$release_before}
rm -rf "$home"
mkdir -p "$home/objects" "$home/mnt-old" "$home/mnt-old-ahead" "$home/mnt-new"
trap end_all EXIT
for id in 1 2 3; do start "$old" $id; done
within 30 all_ready || die "the old cluster does not start"
"$old/holdfast" format "$meta" --storage file --bucket "$home/objects" >/dev/null
{ old_level=$(level) && new_level=$(newest_level); } || die "the feature levels are unknown"
"$old/holdfast" mount "$meta" "$home/mnt-old" -d --log "$home/old.log"
"$old/holdfast" mount "$meta" "$home/mnt-old-ahead" -d --writeback --log "$home/old-ahead.log"
"$bin/holdfast" mount "$meta" "$home/mnt-new" -d --log "$home/new.log"
writer "$home/mnt-old/a" >"$home/writer-old" 2>&1 & writer_old=$!
writer "$home/mnt-old-ahead/c" >"$home/writer-ahead" 2>&1 & writer_ahead=$!
writer "$home/mnt-new/b" >"$home/writer-new" 2>&1 & writer_new=$!
: >"$home/library-synced"
"$old/examples/library_load" "$meta" "$home/end" >>"$home/library-synced" & library=$!
check "a program with the old library has begun" library_goes_on
check "the nodes are replaced one by one" rolling
check "the feature level is $new_level" within $((hold_s + 30)) level_is_newest
if [ "$new_level" = "$old_level" ]; then
  check "the release before still opens the data" old_is_accepted
else
  check "the release before refuses the data" old_is_refused
fi
check "its client mounts a loaded volume that is encrypted" old_client_mounts_a_loaded_volume
check "a new command on its mount advises a remount" new_command_advises_a_remount
check "its mount is handed over" old_mount_is_handed_over rw
check "so is one with writeback" old_mount_is_handed_over writeback
check "the program with the old library still writes" library_goes_on
touch "$home/end"
check "the old mount has lost nothing" wait $writer_old
check "nor has the old mount with writeback" wait $writer_ahead
check "the new mount has lost nothing" wait $writer_new
check "the program with the old library has had no error" wait $library
check "a new mount finds each file that it has synced" new_mount_finds_the_files_of_the_library
check "the old mount works beside one with writeback" old_beside_writeback
check "what the old mount with writeback removes comes back" old_writeback_removes_links
cat "$home/writer-old" "$home/writer-ahead" "$home/writer-new"
finish
