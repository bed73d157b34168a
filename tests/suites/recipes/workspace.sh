#!/bin/bash
# Follows docs/use/workspaces.md on the mounted volume `data`. $KILL_LEADER is a command. Exits with 1 at a fault.
set -euo pipefail
here=$(dirname "$0")
export JOB=/var/cache/job
local_copy=/var/cache/local
page() {
  local commands
  commands=$("$here/printed.sh" use/workspaces "$1")
  bash -ec "$commands"
}
is_clean() { git -C "$1" diff-files --quiet; }
# A remount makes the kernel evict the unused names of a filesystem.
evict_names() { mount -i -o remount "$JOB/files" && mount -i -o remount,ro /mnt/template; }
change_both() { python3 "$here/changes.py" "$local_copy/src" "$JOB/files/src" "${HOLDFAST_SEED:-1}-$1"; }

mkdir -p "$local_copy"/src/{0..3}/{0..2}
for dir in "$local_copy"/src/*/*; do seq 3000 | tee "$dir/0" "$dir/1" >"$dir/2"; done
git -C "$local_copy" init --quiet --template=
git -C "$local_copy" add .
cp -a "$local_copy" /mnt/data/checkout
page core.checkStat
page 'clone --read-only'

page /mnt/data/spare
is_clean /mnt/data/jobs/17
echo changed >>/mnt/data/jobs/17/src/0/0/0
page 'holdfast rmr'

page --subdir
page setpriv
is_clean "$JOB/files"
for fault in true "$KILL_LEADER" 'holdfast remount /mnt/template'; do
  $fault
  change_both "${fault##*[ /]}"
  evict_names
  diff -r "$local_copy/src" "$JOB/files/src"
done
page umount
diff -r /mnt/data/checkout/src /mnt/template/src
