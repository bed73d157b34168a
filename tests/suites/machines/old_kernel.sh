#!/bin/bash
# The first process of a machine of tests/suites/kernels.sh: one node, and mounts on /a, /b and, with --writeback, /w.
export PATH=/bin HOLDFAST_META=holdfast://127.0.0.1:9460/old
# From Linux 6.9 on, a new process would take a killed mount over.
export HOLDFAST_TAKE_OVER=off
/bin/busybox --install -s /bin
mkdir -p /proc /sys /dev /tmp /second /run /var/log /a /b /w
mount -t proc proc /proc && mount -t sysfs sysfs /sys && mount -t devtmpfs dev /dev && mount -t tmpfs tmpfs /second
[ ! -e /fuse.ko ] || insmod /fuse.ko
mount -t fusectl fusectl /sys/fs/fuse/connections && ifconfig lo up

check() { if ("${@:2}") </dev/null; then echo "check passed $1"; else echo "check failed $1"; fi; }
soon() { for _ in $(seq 100); do "$@" && return; sleep 0.2; done; false; }
has() { [ "$(cat "$1")" = "$2" ]; }

starts() {
  metad --id 1 --peers 1=127.0.0.1:9460 --data-dir /tmp/node --admin-listen off --init 2>/tmp/node.log &
  holdfast cluster wait --timeout 300 >/dev/null && holdfast format --storage file --bucket /tmp/objects >/dev/null &&
    holdfast mount -d /a -o allow_other,suid,dev && holdfast mount -d /b && holdfast mount -d /w --writeback
}
posix() {
  pjdfstest -c /pjdfstest.toml -p /a -s /second >/tmp/log 2>&1
  grep -A1 -E 'FAILED$|^Summary' /tmp/log
  ! grep -q 'FAILED$' /tmp/log && [ "$(grep -c ' ok$' /tmp/log)" -ge 380 ]
}
large_file() { head -c 20000000 /dev/urandom | tee /a/large >/tmp/large && cmp /tmp/large /b/large; }
names() { mkdir /a/d && ls /b/d && echo 1 >/a/d/f && has /b/d/f 1 && mv /a/d/f /a/d/g && [ "$(ls /b/d)" = g ]; }
acl() { setfacl -m u:daemon:r /a/large && getfacl -p /b/large | grep -q daemon; }
# Neither root without the capability nor the owner in a user namespace lifts a flag.
flags() {
  touch /a/fixed && chown 1:1 /a/fixed && chattr +i /a/fixed || return
  local owner=(setpriv --reuid 1 --regid 1 --clear-groups unshare --map-root-user)
  ! setpriv --bounding-set=-linux_immutable chattr -i /a/fixed && "${owner[@]}" cat /a/fixed &&
    ! "${owner[@]}" chattr -i /a/fixed && ! rm -f /a/fixed && chattr -i /a/fixed && rm /a/fixed
}
count_in() {
  for _ in $(seq 20); do flock "$1/count" bash -c 'echo $(($(wc -l <"$0") + 1)) >>"$0"' "$1/count"; done
}
locks() { count_in /a & count_in /b; wait $! && has /a/count "$(seq 40)"; }
right_bytes() { mkdir "/b/bytes$2" && bytes --seconds 60 --seed "$2" "$1/bytes$2" "/b/bytes$2"; }
database() {
  sqlite3 /a/db 'pragma journal_mode=wal; create table t(x); insert into t values (7)' >/dev/null &&
    [ "$(sqlite3 /b/db 'pragma integrity_check; select x from t')" = $'ok\n7' ]
}
removed_while_open() { echo kept >/a/gone && exec 3</a/gone && rm /b/gone && [ "$(cat <&3)" = kept ]; }
writeback() { cp -r /lib /w/lib && diff -r /lib /b/lib; }
remounts() { exec 3>"$1/open" && echo 1 >&3 && holdfast remount "$1" 3>&- && echo 2 >&3 && exec 3>&- && has /b/open $'1\n2'; }
is_dead() { ! ls /a >/dev/null 2>&1 || [ -z "$(ls /a)" ]; }
server_of() { sed -n 's/.*"Pid": \([0-9]*\).*/\1/p' "$1/.jfs.config"; }
killed() {
  kill -9 "$(server_of /a)" && soon is_dead && holdfast umount --force /a
  holdfast mount -d /a && cmp /tmp/large /a/large
}
waits_in() { grep -qsE "$2" "/proc/$1/task/"*/stack; }
has_ended() { ! kill -0 "$1" 2>/dev/null; }
# A reader waits for the store, a writer for its page, rm for their file, and the mount for the directory that rm holds.
killed_with_cached_names() {
  local server object
  mkdir /c && holdfast mount -d /c --entry-cache 600 && server=$(server_of /c) && mkdir -p /b/held/cached &&
    dd if=/dev/urandom of=/b/held/f bs=765432 count=1 status=none && object=$(find /tmp/objects -name '*_765432') &&
    rm "$object" && mkfifo "$object" && [ -d /c/held/cached ] || return
  read -r </c/held/f &
  soon waits_in $! 'filemap_read|buffered_read' || return
  echo new 1<>/c/held/f &
  soon waits_in $! fuse_file_write_iter || return
  rm /c/held/f &
  soon waits_in $! vfs_unlink && rmdir /b/held/cached && soon waits_in "$server" fuse_reverse_inval_entry &&
    kill -9 "$server" && soon has_ended $!
}
ends() { holdfast umount /a && holdfast umount /b && holdfast umount /w; }

check "Linux $(uname -r) mounts" starts
check "pjdfstest" posix
check "fsx" fsx -q -N 2000 -S 1 -P /tmp /a/fsx
check "fsx with --writeback" fsx -q -N 2000 -S 2 -P /tmp /w/fsx-w
check "another mount reads a large file" large_file
check "it sees new names" names
check "and ACLs" acl
check "chattr needs CAP_LINUX_IMMUTABLE" flags
check "appends under a lock, from two mounts" locks
check "every read gives the right bytes" right_bytes /a 1
check "the same with --writeback" right_bytes /w 2
check "no reader of a rotated log gets zeros" rotation /a /b 60
check "SQLite" database
check "a removed file stays while it is open" removed_while_open
check "another mount sees what --writeback holds" writeback
check "remount under an open file" remounts /a
check "the same with --writeback" remounts /w
check "kill -9 ends the mount, and nothing hangs" killed
check "nor does a call that holds up the drop of a cached name" killed_with_cached_names
check "unmounts" ends
grep -hE 'WARN|ERROR' /var/log/holdfast-old.log
echo 'the end'
reboot -f
