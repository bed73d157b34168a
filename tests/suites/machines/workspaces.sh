#!/bin/bash
# The first process of a machine of tests/suites/kernels.sh. It follows docs/use/workspaces.md, with one node.
export PATH=/bin HOLDFAST_META=holdfast://127.0.0.1:9460/data KILL_LEADER='killall -9 metad'
/bin/busybox --install -s /bin
mkdir -p /proc /sys /dev /tmp /var/log /var/cache /mnt/data
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mount -t tmpfs tmpfs /var/cache
insmod /fuse.ko
insmod /overlay.ko
ifconfig lo up
for _ in 1 2; do
  metad --id 1 --peers 1=127.0.0.1:9460 --data-dir /tmp/node --admin-listen off --init 2>>/tmp/node.log
done &

verdict=failed
holdfast cluster wait --timeout 300 >/dev/null && holdfast format --storage file --bucket /tmp/objects >/dev/null &&
  holdfast mount -d /mnt/data --connect-timeout 300 && /tests/suites/recipes/workspace.sh && verdict=passed
echo "check $verdict both kinds of workspace on Linux $(uname -r)"
echo 'the end'
reboot -f
