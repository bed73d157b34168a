#!/usr/bin/env bash
# Runs a command in new namespaces for network, mounts and processes. Its servers cannot reach or be reached from
# anywhere else. The kernel removes all its processes and mounts when it ends, or when standard input is closed.
#
#   isolated.sh DIR COMMAND...     DIR gets what the servers write to /var/log and /var/lib/glusterd. Needs root.
#
# The command sees an empty /run and an empty /tmp, because some servers have sockets with fixed names there.
set -euo pipefail

if [ $$ != 1 ]; then
  exec unshare --net --mount --uts --pid --fork --kill-child --mount-proc "$0" "$@"
fi
dir=$1
shift

# The copies in this namespace would keep the machine's own mounts alive after their unmount.
umount --all --lazy --no-mtab --no-canonicalize --types fuse,fuse.holdfast

# MooseFS and GlusterFS refuse loopback addresses for their servers. other_systems.py repeats this name.
name=holdfast-bench
address=203.0.113.1
ip link set lo up
ip address add $address/32 dev lo
hostname $name
printf '%s\n' "127.0.0.1 localhost" "$address $name" >"$dir/hosts"
mount --no-mtab --bind "$dir/hosts" /etc/hosts

mkdir "$dir/log" "$dir/glusterd"
mount --no-mtab -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /tmp
mount --bind "$dir/log" /var/log
if [ -d /var/lib/glusterd ]; then mount --bind "$dir/glusterd" /var/lib/glusterd; fi
unset TMPDIR

# This shell is process 1, and opens no file of a FUSE mount. So a mount that hangs cannot block its exit.
"$@" </dev/null &
cat <&0 >/dev/null &
wait -n
