#!/usr/bin/env bash
# SQLite, PostgreSQL, RocksDB and git on a mount whose server is killed again and again (deaths.py), without and with
# --writeback. No program may see an error, and another mount must have each commit. Needs root and librocksdb-dev.
#
#   tests/suites/deaths.sh [KILLS [OPTIONS...]]      default: 200, and the mount options rw and writeback in turn
#
# Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
kills=${1:-200} options=("${@:2}")
[ ${#options[@]} != 0 ] || options=(rw writeback)
# Outside the checkout, which the user postgres may not be able to enter.
top=$(mktemp -d) && chmod 755 "$top" && mkdir "$top"/{killed,other} || die "no directory for the mounts"

leave() {
  for dir in "$top"/{killed,other}; do ! mountpoint -q "$dir" || holdfast umount --force "$dir"; done
  rm -rf --one-file-system "$top"
  cluster_stop
}

cluster_start
trap leave EXIT
. "$DEMO_DIR/env"
rm -f "$work"/*.mount.log
check "the other mount starts" holdfast mount "$top/other" -d --log "$work/other.mount.log" -o allow_other
for option in "${options[@]}"; do
  check "$option: it mounts" holdfast mount "$top/killed" -d --log "$work/$option.mount.log" -o "allow_other,$option"
  check "$option: programs notice only pauses" python3 "$root/tests/suites/deaths.py" "$top"/{killed,other}/"$option" \
    "$kills" sqlite-wal sqlite-journal postgres rocksdb git
  check "$option: the unmount is clean" holdfast umount "$top/killed"
done
check "fsck finds nothing" holdfast fsck --deep
finish
