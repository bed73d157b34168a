#!/usr/bin/env bash
# The judge of durability (tests/durability): drawn programs write and sync in every way, and their mount is killed.
# Another mount must have all that was durable. Without a kill, they must give the results of ext4. Needs root.
#
#   [HOLDFAST_SEED=0] [HOLDFAST_SEEDS=6] [HOLDFAST_PROGRAM=N] tests/suites/durability.sh
#
# Ends with "N passed, N failed". A seed that fails leaves its logs and its bucket in target/suites/durability/seeds.
# shellcheck source=tests/suites/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
ext4=$work/ext4

mount_ext4() {
  mkdir -p "$ext4" && truncate --size 1G "$ext4.img" && mkfs.ext4 -q -F -b 4096 "$ext4.img" &&
    mount -o loop "$ext4.img" "$ext4"
}

leave() {
  umount "$ext4"
  rm -f "$ext4.img"
  cluster_stop
}

cluster_start
trap leave EXIT
# shellcheck source=/dev/null
. "$DEMO_DIR/env"
mount_ext4 || die "cannot mount an image of ext4"
rm -rf --one-file-system "$work/seeds"
mkdir "$work/seeds"
check "durable data survives, and results are those of ext4" \
  env PYTHONPATH="$root/tests" /usr/bin/python3 -B -m durability "$work/seeds" "$ext4"
finish
