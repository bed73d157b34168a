#!/usr/bin/env bash
# Real work (tests/realwork) on a mount of a three-node cluster. A second mount of the volume is there for items that
# use two clients.
#
#   tests/suites/realwork.sh [NAME...]      names: the scripts in tests/realwork (default: all)
#
# BIG_FILE_MIB, GIT_COMMITS, GIT_FOLDER, PG_SECONDS, SQLITE_KILLS and SQLITE_ROUNDS make it shorter.
# With POWER_LOSS=1, databases also lose their mount.
# Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
second=$work/second

second_mount() (. "$DEMO_DIR/env" && mkdir -p "$second" && holdfast mount "$second" -d --log "$second.log")
second_umount() (. "$DEMO_DIR/env" && holdfast umount "$second" && rmdir "$second")

if [ -n "${POWER_LOSS:-}" ]; then
  export REMOUNT="pkill -9 -f '[h]oldfast mount .* $mnt ' && sleep 2 && '$root/deploy/demo.sh' start"
fi

cluster_start
check "the volume is mounted twice" second_mount
REALWORK_SECOND=$second "$root/tests/realwork/run.sh" "$mnt" "$@" 2>&1 | tee "$work/log"
passed=$((passed + $(grep -c '^realwork: .* ok' "$work/log")))
failed=$((failed + $(grep -c '^realwork: .* FAILED' "$work/log")))
check "the second mount goes" second_umount
finish
