#!/bin/bash
# The first process of a machine of tests/suites/kernels.sh. It runs the gate's judges of permissions, signals and lost
# locks. The machine has one node, mounts on /a and /b, and one with root_squash on /squashed.
export PATH=/bin HOLDFAST_META=holdfast://127.0.0.1:9460/v
/bin/busybox --install -s /bin
mkdir -p /proc /sys /dev /tmp /var/log /a /b /squashed
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
insmod /fuse.ko
ifconfig lo up
metad --id 1 --peers 1=127.0.0.1:9460 --data-dir /tmp/node --admin-listen off --no-sync --init 2>/tmp/node.log &
node=$!

show_logs() { tail -n 20 /tmp/node.log /var/log/holdfast-v.log; }
check() { if ("${@:2}") </dev/null; then echo "check passed $1"; else echo "check failed $1" && show_logs; fi; }
soon() { for _ in {1..90}; do "$@" && return; sleep 1; done; false; }

starts() {
  holdfast cluster wait --timeout 300 >/dev/null &&
    soon holdfast format --storage file --bucket /tmp/objects >/dev/null &&
    holdfast mount -d /a --connect-timeout 300 && holdfast mount -d /b --connect-timeout 300 &&
    holdfast mount -d /squashed -o root_squash,connect-timeout=300
}
has_ext4() { insmod /loop.ko && mkdir /local && mount -t ext4 -o loop /ext4.img /local; }

# The writer goes on until its first error, so it has unsaved data when the session ends. The other mount then
# writes so many scattered bytes that the cluster cannot order that data among them.
reports_a_loss() {
  local session server writer status=0
  session=$(holdfast status --json | python3 -c 'import json, sys
print(*(one["session"] for one in json.load(sys.stdin)["sessions"] if one["mountpoint"] == "/b"))')
  server=$(python3 -c 'import json; print(json.load(open("/b/.jfs.config"))["Pid"])')
  printf old >/b/lost
  (exec 1<>/b/lost && while printf new; do read -rt 0.1 <>/tmp/idle; done) &
  writer=$!
  soon grep -q new /b/lost && kill -STOP "$server" || return
  holdfast cluster evict "$HOLDFAST_META" "$session" && python3 -c 'import os
file = os.open("/a/lost", os.O_WRONLY)
for offset in range(0, 6000, 2): os.pwrite(file, b".", offset)
os.close(file)' || status=$?
  kill -CONT "$server"
  [ $status = 0 ] || return
  wait $writer
  soon cat /b/lost >/dev/null && ! sync /b/lost && sync /b/lost
}
renames_a_moved_directory() {
  mkdir -p /b/{new/job/part,ready,old} && mv /a/new/job /a/ready &&
    python3 -c 'import os; os.rename("/b/ready/job", "/b/old/job")'
}

mkfifo /tmp/idle
check "Linux $(uname -r) mounts" starts
check "it has ext4 to compare with" has_ext4
check "users may do what they may on ext4" python3 /permissions.py /local /a /b 2
check "a squashed root may do what nobody may" python3 /permissions.py /local /a /squashed 3 --squash
check "fatal signals end calls in an outage" python3 /signals.py /a /b $node
check "a directory that another mount has moved is renamed" renames_a_moved_directory
check "the first fsync after a loss fails" reports_a_loss
check "the holders of lost locks are fenced" python3 /fence_holders.py holdfast $HOLDFAST_META /a
echo 'the end'
reboot -f
