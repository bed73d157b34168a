#!/usr/bin/env bash
# pjdfstest on a mount of a three-node cluster, without faults and while the leader is killed every 5 seconds. No case
# may fail, and only cases that ext4 skips too may be skipped. Needs root, libacl1-dev (to build pjdfstest), and ext4 or
# loop devices.
#
#   tests/suites/pjdfstest.sh [plain|killed|hidden]...      default: plain and killed
#
# `hidden` uses a mount in a pid namespace of its own from outside, so that the mount cannot see its callers.
#
# Each failing case prints a line "suites: ... FAILED". Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
runs=("$@")
[ ${#runs[@]} != 0 ] || runs=(plain killed)

# This case asks pathconf(_PC_LINK_MAX) for the limit on links, and then reaches it. glibc answers from a table of
# filesystem types (statfs f_type) that does not have FUSE, so no FUSE filesystem can report a limit. Ours is 10^9
# links, too many for this test. metad's unit test `the_last_link_that_fits_is_followed_by_emlink` covers it.
impossible='link::link_count_max'

# run_on LOG DIR: runs all cases. Uses a short link to DIR, because the path of a socket may have at most 108 bytes.
run_on() {
  local log=$1 dir=$2 second short
  second=$(mktemp -d /dev/shm/holdfast-pjdfstest.XXXXXX)
  short=$(mktemp -d /tmp/pjd.XXXXXX)
  chmod 755 "$short"
  ln -s "$dir" "$short/d"
  "$tools/bin/pjdfstest" -c "$root/tests/suites/pjdfstest.toml" -p "$short/d" -s "$second" >"$log" 2>&1
  rm -rf "$second" "$short"
  grep -qE '^Summary: ' "$log"
}
of_kind() { grep -E " $1\$" "$2" | awk '{print $1}' | sort; }
why() { grep -FA1 -- "$1 " "$2" | tail -n 1; }

# Runs the same cases on ext4, for comparison: in a directory if target/ is on ext4, else on a loop device.
run_ext4() {
  local dir=$work/ext4 status=0
  rm -rf "$dir"
  mkdir -p "$dir"
  if [ "$(stat -f -c %T "$dir")" = ext2/ext3 ]; then
    run_on "$work/ext4.log" "$dir" || status=1
  else
    truncate -s 1G "$work/ext4.img"
    mkfs.ext4 -q -F "$work/ext4.img" && mount -o loop "$work/ext4.img" "$dir" || return 1
    run_on "$work/ext4.log" "$dir" || status=1
    umount "$dir"
    rm -f "$work/ext4.img"
  fi
  rm -rf "$dir"
  return $status
}

compare() {
  local log=$1 case
  for case in $(of_kind FAILED "$log"); do
    failed=$((failed + 1))
    say "suites: pjdfstest $2 $case ... FAILED"
    grep -FA2 -- "$case " "$log" | tail -n 2
  done
  passed=$((passed + $(of_kind ok "$log" | wc -l)))
  for case in $(comm -13 <(of_kind skipped "$work/ext4.log") <(of_kind skipped "$log")); do
    if [ "$case" = "$impossible" ] && [[ $(why "$case" "$log") == *"filesystem limit is unknown"* ]]; then continue; fi
    failed=$((failed + 1))
    say "suites: pjdfstest $2 $case (skipped, but not on ext4: $(why "$case" "$log" | xargs)) ... FAILED"
  done
  grep '^Summary' "$log"
}

# Guards against a run that silently tests less.
ran_all() { [ "$(of_kind ok "$1" | wc -l)" -ge 380 ]; }

run_plain() {
  check "plain: runs to its end" run_on "$work/plain.log" "$mnt"
  compare "$work/plain.log" plain
  check "plain: at least 380 cases pass" ran_all "$work/plain.log"
}

run_killed() {
  killer_start
  check "killed: runs to its end" run_on "$work/killed.log" "$mnt"
  killer_stop
  compare "$work/killed.log" killed
  check "killed: at least 380 cases pass" ran_all "$work/killed.log"
  check "killed: leaders died" leaders_died 3
}

run_hidden() {
  local dir=$work/hidden server
  mkdir -p "$dir"
  (. "$DEMO_DIR/env" && exec unshare --pid --fork holdfast mount "$HOLDFAST_META" "$dir" \
    -o "allow_other,suid,dev,${MOUNT_OPTIONS:-rw}") >"$work/hidden-mount.log" 2>&1 &
  server=$!
  until mountpoint -q "$dir"; do
    kill -0 "$server" || die "the mount does not start: see $work/hidden-mount.log"
    sleep 0.1
  done
  check "hidden: runs to its end" run_on "$work/hidden.log" "$dir"
  umount -l "$dir"
  wait "$server"
  compare "$work/hidden.log" hidden
  check "hidden: at least 380 cases pass" ran_all "$work/hidden.log"
}

install_pjdfstest
cluster_start
check "ext4: runs to its end" run_ext4
check "ext4: at least 380 cases pass" ran_all "$work/ext4.log"
grep '^Summary' "$work/ext4.log"
for run in "${runs[@]}"; do
  case $run in
    plain | killed | hidden) "run_$run" ;;
    *) die "no run $run" ;;
  esac
done
finish
