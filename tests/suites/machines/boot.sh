#!/usr/bin/env bash
# Runs one machine from power on to power off: boots the image on the machine's own disk, again after each reboot.
# lib.sh starts it in its own mount namespace, so all mounts made here disappear when it ends.
set -euo pipefail
name=$1 dir=$2 image=$3 shared=$4 netns=$5

# This namespace has copies of all mounts. They would keep FUSE mounts and the disks of other tests busy.
awk '$3 ~ /^fuse/ || ($1 ~ /^\/dev\/loop/ && $2 ~ /\/tests-run\//) {print $2}' /proc/self/mounts |
  while read -r mount; do umount --lazy "$mount" || true; done

# The machine gets its own control group. Without one, all machines would share the group of their starter.
for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
  [ -e "$hierarchy/cgroup.procs" ] || continue
  mkdir -p "$hierarchy/$netns"
  echo $$ >"$hierarchy/$netns/cgroup.procs"
done
# Hide this machine's systemd from systemd-nspawn.
mkdir -p /run/systemd
mount -t tmpfs -o mode=755 tmpfs /run/systemd

mount -o loop "$dir/disk.ext4" "$dir/disk"
mkdir -p "$dir"/disk/{changes,work}
mount -t overlay overlay -o "lowerdir=$image,upperdir=$dir/disk/changes,workdir=$dir/disk/work" "$dir/root"
echo "$name" >"$dir/root/etc/hostname"
cp --remove-destination "$dir"/../{hosts,resolv.conf} "$dir/root/etc/"

export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
status=133
# Exit code 133 means that the machine wants to reboot. A machine may take its own link down.
while [ "$status" = 133 ]; do
  status=0
  systemd-nspawn --quiet --register=no --keep-unit --boot --console=pipe --resolv-conf=off \
    --directory="$dir/root" --machine="$netns" --hostname="$name" --network-namespace-path="/run/netns/$netns" \
    --capability=CAP_NET_ADMIN --bind=/dev/fuse --bind-ro="$shared:/root/shared" || status=$?
done
