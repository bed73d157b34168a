#!/usr/bin/env bash
# What a volume of FILES files costs: time, memory and disk of a node, and of each command that reads the whole volume.
# Prints the figures of docs/operate/sizing.md. Fails if a node takes more than its `memory-mib`, a command more than
# 1 GiB, or a mount more than 750 MiB.
#
#   tests/suites/scale.sh FILES            all steps
#   tests/suites/scale.sh FILES STEP...    only these: a large run takes hours
#
# A run from `begin` to `stop` removes its directory, unless a step fails. After any other, the nodes go on running.
#
# Operations make trees of up to HOLDFAST_TREE_FILES files (a million, which fit into the default cache).
# HOLDFAST_CLONES (9) times as many are in clones of a small tree. The steps `multiply reload` can take the place of
# `clone`: they load these trees from a dump, and so measure a load without a second volume. They need zstd.
# HOLDFAST_MEMORY_MIB is the memory of the nodes, and STEADY_SECONDS the length of the step `steady` (60). SCALE_DIR
# (target/scale) needs 600 bytes a file, and an inode for each object. The nodes take five ports above SCALE_PORT.
# HOLDFAST_BIN_DIR names programs that are built already, with the example. Needs root and GNU time.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

steps=(begin clone make restart lookups objects summary checkpoint verify fsck gc backup dump walk restore load steady
  spread join wipe quota rmr destroy stop)
usage() {
  echo "usage: $0 FILES [STEP...], with 100000 files or more. Steps, in their order: ${steps[*]}" >&2
  exit 2
}
[[ ${1:-} =~ ^[1-9][0-9]{5,}$ ]] || usage
for step in "${@:2}"; do [[ " ${steps[*]} multiply reload " == *" $step "* ]] || usage; done
if [ -z "${HOLDFAST_BIN_DIR:-}" ]; then
  cargo build --release --workspace --bins --example many_files --features jemalloc
  HOLDFAST_BIN_DIR=${CARGO_TARGET_DIR:-$PWD/target}/release
fi
PATH=$HOLDFAST_BIN_DIR:$HOLDFAST_BIN_DIR/examples:$PATH

clones=${HOLDFAST_CLONES:-9} memory_mib=${HOLDFAST_MEMORY_MIB:-2048} port=${SCALE_PORT:-19470}
trees=$((($1 / (clones + 1) - 1) / ${HOLDFAST_TREE_FILES:-1000000} + 1))
size=$(($1 / (clones + 1) / trees))
small_trees=$((trees * clones * 50)) small_size=$((size / 50))
cloned=$((small_trees * small_size))
files=$((cloned + trees * size)) leaks=$((trees * size / 1000))
inodes=$((files + trees * (size / 50) + small_trees * (small_size / 50)))
# The steps `walk` and `spread` visit the clones, if there are any.
if ((clones > 0)); then most=(small "$small_trees" "$small_size"); else most=(tree "$trees" "$size"); fi
dir=$(realpath -m "${SCALE_DIR:-target/scale}")
mnt=$dir/mnt-$$
bucket=(--storage file --bucket "$dir/bucket" --no-sync)

# Nodes 1 to 3 are one cluster. Node 4 is another one for the restore, and node 5 for the load.
addr() { echo "127.0.0.1:$((port + $1))"; }
meta=holdfast://$(addr 1)/v

row() { echo "| $1 | $2 |"; }
fail() {
  echo "FAILED: $*" >&2
  exit 1
}
since() { awk "BEGIN { printf \"%.1f s\", $EPOCHREALTIME - $1 }"; }
pid() { cat "$dir/$1/pid"; }
runs() { grep -qsF "$dir/$1/data" "/proc/$(pid "$1" 2>/dev/null)/cmdline"; }
peak_mib() { awk '/^VmHWM/ { print int($2 / 1024) }' "/proc/$1/status"; }
written() { awk '/^write_bytes/ { print $2 }' "/proc/$(pid 1)/io"; }
# A node removes files while they are counted.
bytes_in() { { du -sb "$dir/1/data/$1" 2>/dev/null || true; } | cut -f1; }
json() { python3 -c "import json, sys; print(json.load(sys.stdin)$1)" <"$dir/out-$$"; }

# start ID [FLAG...]
start() {
  mkdir -p "$dir/$1"
  setsid metad --id "$1" --listen "$(addr "$1")" --admin-listen 127.0.0.1:0 --data-dir "$dir/$1/data" \
    --memory-mib "$memory_mib" "${@:2}" </dev/null >>"$dir/$1/log" 2>&1 &
  echo $! >"$dir/$1/pid"
  disown
}

start_alone() {
  start "$1" --init --peers "$1=$(addr "$1")"
  until holdfast cluster status "holdfast://$(addr "$1")" >/dev/null 2>&1; do
    kill -0 "$(pid "$1")" || fail "node $1 has ended: see $dir/$1/log"
    sleep 0.05
  done
}

# end ID: kills a node, if it runs.
end() {
  local pid mib
  runs "$1" || return 0
  pid=$(pid "$1")
  mib=$(peak_mib "$pid")
  kill -9 "$pid"
  while [ -e "/proc/$pid" ] && ! grep -qsP '^Threads:\t1$' "/proc/$pid/status"; do sleep 0.01; done
  row "peak memory of node $1" "$mib MiB"
  ((mib <= memory_mib)) || fail "node $1 took more than $memory_mib MiB"
}

# measure WHAT ARGUMENT...: runs holdfast, and keeps its output for `json`.
measure() {
  local seconds kib
  command time -f '%e %M' -o "$dir/time-$$" holdfast "${@:2}" >"$dir/out-$$" || fail "$1: $(tail "$dir/out-$$")"
  read -r seconds kib <"$dir/time-$$"
  row "$1" "$seconds s, $((kib >> 10)) MiB"
  ((kib <= 1 << 20)) || fail "$1 took more than 1 GiB"
}

# creates WHAT COUNT TREES SIZE WORK...
creates() {
  local before figures
  before=$(written)
  figures=$(many_files "$meta" "${@:3}")
  row "$1" "$figures; $((($(written) - before) / $2)) bytes written for each"
}

# disk FILES
disk() {
  local copies=$(($(bytes_in checkpoint) / $1))
  row "disk with $1 files" "image $(($(bytes_in image) / $1)), checkpoints and journals $copies bytes a file; \
log $(($(bytes_in wal) >> 20)) MiB"
}

# Files get numbers that no earlier step has used. Prints the first of COUNT.
numbers() {
  local first
  first=$(cat "$dir/numbers")
  echo $((first + $1)) >"$dir/numbers"
  echo "$first"
}

tops() { seq -f "${most[0]}-%.0f" 0 $(($1 - 1)); }

attach() {
  mkdir -p "$mnt"
  holdfast mount "$meta" "$mnt" --background --log "$dir/mount.log" >/dev/null
}
detach() { ! mountpoint -q "$mnt" || holdfast umount "$mnt" >/dev/null; }

step_begin() {
  [ ! -e "$dir/1" ] || fail "$dir has an earlier run: run the step stop, and remove it"
  mkdir -p "$dir/bucket"
  echo $((trees * size)) >"$dir/numbers"
  start_alone 1
  holdfast format "$meta" "${bucket[@]}" >/dev/null
}

small_tree() {
  many_files "$meta" small-0 "$small_size" mkdir
  many_files "$meta" small-0 "$small_size" make "$(numbers "$small_size")" "$small_size" >/dev/null
  many_files "$meta" small-0 "$small_size" objects "$dir/bucket" 0
}

step_multiply() {
  small_tree
  holdfast dump "$meta" | python3 tests/suites/multiply.py "$small_trees" | zstd -1 >"$dir/copies.zst"
}

step_reload() {
  end 1
  rm -r "$dir/1/data"
  start_alone 1
  measure "load of $cloned files" load "$meta" "$dir/copies.zst" "${bucket[@]}" --yes
  disk "$cloned"
}

step_clone() {
  ((clones > 0)) || return 0
  small_tree
  attach
  local from=$EPOCHREALTIME
  # A clone has its inodes in the order of their names, and is faster to copy.
  holdfast clone "$mnt/small-0" "$mnt/small-1" >/dev/null
  seq 2 $((small_trees - 1)) | xargs -P 2 -I {} holdfast clone "$mnt/small-1" "$mnt/small-{}" >/dev/null
  row "$cloned files in clones" "$(since "$from")"
}

step_make() {
  local tree
  for ((tree = 0; tree < trees; tree++)); do
    many_files "$meta" "tree-$tree" "$size" mkdir
    creates "new files beside $((cloned + tree * size))" "$size" "tree-$tree" "$size" make $((tree * size)) "$size"
    disk $((cloned + (tree + 1) * size))
  done
}

step_objects() { many_files "$meta" tree-0 "$size" objects "$dir/bucket" "$leaks"; }

step_restart() {
  end 1
  local from=$EPOCHREALTIME
  start_alone 1
  row "serves again after kill -9" "$(since "$from")"
}

# After a restart, the node's own cache is empty too.
step_lookups() {
  local figures
  find "$dir/1/data/image" -path '*/slabs/*' -exec dd if={} iflag=nocache count=0 status=none \;
  figures=$(many_files "$meta" tree-0 "$size" stat 0 2000)
  row "stat of random files, cold" "$figures"
}

step_summary() {
  attach
  measure "summary of the root" summary --json "$mnt"
  [ "$(json '["files"]')" -ge "$files" ] || fail "summary has counted $(json '["files"]') files"
}

step_checkpoint() {
  measure "cluster checkpoint" cluster checkpoint "$meta"
  disk "$files"
}

step_verify() { measure "cluster verify" cluster verify "$meta"; }
step_fsck() { measure fsck fsck "$meta"; }
step_backup() { measure backup backup "$meta"; }
step_dump() { measure dump dump "$meta" --compress --output "$dir/dump.zst"; }

step_gc() {
  measure "gc --delete" gc "$meta" --delete --json
  [ "$(json '["deleted"]["objects"]')" = "$leaks" ] || fail "gc has deleted $(json '["deleted"]')"
}

# A third of the clones.
step_walk() {
  local count=$(((most[1] + 2) / 3)) from=$EPOCHREALTIME found mib
  attach
  found=$(tops "$count" | xargs -P 2 -I {} find "$mnt/{}" -type f -size +0 -printf . | wc -c)
  mib=$(for pid in $(pgrep -f "mount .*$mnt"); do peak_mib "$pid"; done | sort -n | tail -n 1)
  row "a mount that walks $found files" "$(since "$from"), $mib MiB"
  # The metadata cache takes 512 MiB of that.
  ((found == count * most[2] && mib <= 750)) || fail "wanted $((count * most[2])) files, and 750 MiB at most"
}

# into ID COMMAND [ARGUMENT...]: makes the volume again in an empty cluster. Both commands end with a check.
into() {
  start_alone "$1"
  measure "$2" "$2" "holdfast://$(addr "$1")/v" "${@:3}" "${bucket[@]}" --yes
  grep -q " $inodes files and directories" "$dir/out-$$" || fail "$(cat "$dir/out-$$")"
  end "$1"
  rm -r "${dir:?}/$1/data"
}
step_restore() { into 4 restore; }
step_load() { into 5 load "$dir/dump.zst"; }

# The files of this step and of the next three have no objects.
step_spread() {
  local count=$((size / 5))
  creates "new files in all directories" "$count" "$(tops "${most[1]}" | paste -sd ,)" "${most[2]}" \
    make "$(numbers "$count")" "$count"
}

step_steady() {
  local rate=500 seconds=${STEADY_SECONDS:-60}
  creates "new files in one tree for $seconds s" $((rate * seconds)) tree-0 "$size" \
    steady "$(numbers $((rate * seconds)))" "$rate" "$seconds"
}

# catch_up ID WHAT ARGUMENT...: one writer makes files while `holdfast cluster` waits for a node.
catch_up() {
  local from=$EPOCHREALTIME waiting figures
  holdfast cluster "${@:3}" --timeout 86400 >/dev/null &
  waiting=$!
  while sleep 1 && [ -e "/proc/$waiting" ]; do runs "$1" || kill "$waiting"; done &
  figures=$(many_files "$meta" tree-0 "$size" until "$(numbers 100000000)" "$waiting")
  wait "$waiting" || fail "node $1 has not caught up: see $dir/$1/log"
  row "$2; new files meanwhile" "$(since "$from"); $figures"
}

step_join() {
  local id peers
  peers=1=$(addr 1)
  for id in 2 3; do
    peers+=,$id=$(addr "$id")
    start "$id" --peers "$peers"
    catch_up "$id" "cluster add of node $id" add "$meta" "$id=$(addr "$id")"
  done
}

step_wipe() {
  end 3
  rm -r "$dir/3/data"
  start 3 --peers "1=$(addr 1),2=$(addr 2),3=$(addr 3)"
  catch_up 3 "a node that has lost its disk is back" wait "$meta"
  step_verify
}

step_quota() { measure "quota set, of one tree" quota set "$meta" /tree-0 --inodes 4000000000; }

step_rmr() {
  attach
  measure "rmr, of one tree" rmr "$mnt/tree-0"
}

step_destroy() { measure destroy destroy "$meta" --confirm v; }

step_stop() {
  local id status=0
  for id in 1 2 3 4 5; do (end "$id") || status=1; done
  return "$status"
}

[ $# = 1 ] || steps=("${@:2}")
is_whole_run() { [[ ${steps[*]} == begin*stop ]]; }
if is_whole_run; then trap 'detach || true; step_stop' EXIT; else trap detach EXIT; fi
for step in "${steps[@]}"; do
  "step_$step"
  detach
done
! is_whole_run || rm -r "$dir"
