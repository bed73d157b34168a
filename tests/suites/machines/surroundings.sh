#!/bin/bash
# The first process of a machine of tests/suites/kernels.sh. It starts systemd, which runs this file again as a service.
# The machine has one node, a mount on /a, one with root_squash on /home, and automounts below /m.
# shellcheck disable=SC2016 # Inner shells expand those variables.
export PATH=/bin

configure() {
  local options=allow_other,connect-timeout=300
  local on_demand=x-systemd.automount,x-systemd.idle-timeout=8,x-systemd.mount-timeout=300
  mkdir -p /proc /sys /dev /run /tmp /var/log /etc/{holdfast,systemd/system} /a /home /local /sidecar /bound /merged
  ln -s ../run /var/run
  ln -s /proc/self/mounts /etc/mtab
  ln -s ../bin/holdfast /sbin/mount.holdfast
  ln -s ../bin/holdfast /sbin/umount.fuse.holdfast
  echo HOLDFAST_CLUSTER=127.0.0.1:9460 >/etc/holdfast/client.env
  echo "v /m/systemd holdfast _netdev,$on_demand,writeback,$options" >/etc/fstab
  echo 'automount: files' >/etc/nsswitch.conf
  printf '%s\n' '/- /etc/auto.direct --timeout=8' '/m/map /etc/auto.map --timeout=8' >/etc/auto.master
  echo "/m/direct -fstype=holdfast,writeback,$options :v" >/etc/auto.direct
  echo "* -fstype=holdfast,subdir=/&,$options :v" >/etc/auto.map
  printf '%s\n' '[Unit]' DefaultDependencies=no '[Service]' ExecStart=/init StandardOutput=tty TTYPath=/dev/console \
    >/etc/systemd/system/checks.service
}

if [ $$ = 1 ]; then
  /bin/busybox --install -s /bin
  for module in /*.ko; do insmod "$module"; done
  configure
  exec /lib/systemd/systemd --unit=checks.service --log-target=console --log-level=warning --show-status=no \
    --default-standard-output=tty
fi

check() { if ("${@:2}") </dev/null; then echo "check passed $1"; else echo "check failed $1"; fi; }
soon() { for _ in {1..90}; do "$@" && return; sleep 1; done; false; }
as_ann() { setpriv --reuid 4001 --regid 4001 --groups 50 "$@"; }
is_denied() { [[ $("$@" 2>&1) = *'Permission denied'* ]]; }
# has_mounts COUNT DIR TYPE
has_mounts() { [ "$(grep -c " $2 $3 " /proc/mounts)" = "$1" ]; }

starts() {
  ifconfig lo up
  metad --id 1 --peers 1=127.0.0.1:9460 --data-dir /tmp/node --admin-listen off --no-sync --init 2>/tmp/node.log &
  holdfast cluster wait --timeout 300 >/dev/null &&
    soon holdfast format v --storage file --bucket /tmp/objects >/dev/null &&
    holdfast mount -d v /a -o allow_other,suid,connect-timeout=300 &&
    holdfast mount -d v /home -o allow_other,root_squash,connect-timeout=300
}

# ---- automounts ------------------------------------------------------------------------------------------------------

automounters_start() {
  setsid automount --foreground >/tmp/autofs.log 2>&1 &
  mkdir /a/bob && systemctl start m-systemd.automount && soon has_mounts 1 /m/direct autofs &&
    soon has_mounts 1 /m/map autofs
}
has_no_process() { [ "$(pgrep --count -f "holdfast.* $1")" = 0 ]; }
group_of() { cut -d ' ' -f 5 "/proc/$1/stat"; }
# Neither the keeper nor the server is left in the automounter's process group.
leads_groups() {
  local pid pids
  pids=$(pgrep -f "holdfast mount .* $1") || return
  for pid in $pids; do [ "$(group_of "$pid")" = "$pid" ] || return; done
}
# A mount that deadlocks must not stop the other checks.
triggers() { timeout -s KILL 300 ls "$1/" >/dev/null && cd "$1" && has_mounts 1 "$1" fuse.holdfast; }
mounts_on_access() { triggers "$1" && echo "$1" >written && leads_groups "$1"; }
expires() { soon has_mounts 0 "$1" fuse.holdfast && soon has_no_process "$1"; }
mounts_again() { triggers "$1" && [ "$(cat written)" = "$1" ]; }
is_remounted() { triggers "$1" && holdfast remount "$1" && [ -s written ]; }
keeps_its_trigger() { (triggers "$1") && holdfast umount --force "$1" && has_mounts 1 "$1" autofs; }
is_mounted_once() { [[ $(mount "$1" 2>&1) = *already* ]] && ! has_mounts 2 "$1" fuse.holdfast; }

# ---- failed lookups --------------------------------------------------------------------------------------------------

# is_intact DIR: it is still this shell's working directory, and has its tmpfs.
is_intact() { [ "$(readlink /proc/self/cwd)" = "$1" ] && has_mounts 1 "$1/scratch" tmpfs; }
survives_refusals() {
  local dir=/home/ann/project
  mkdir -p /a/ann/project/scratch && touch /a/ann/{bound,file,project/file} && chown -R 4001:4001 /a/ann &&
    mount -t tmpfs scratch $dir/scratch && mount --bind /etc/passwd /home/ann/bound && cd $dir && chmod 700 /a/ann &&
    df >/dev/null && is_denied stat $dir && is_denied cat $dir/file && is_denied cat /home/ann/file &&
    mkdir -m 777 /a/public && chmod 666 /a/ann/file && is_denied ln /home/ann/file /home/public/file &&
    is_intact $dir && grep -q ' /home/ann/bound ' /proc/mounts && as_ann cat $dir/file
}
# With cached attributes, the lookup is the first request of a call. Only with --soft does it fail.
survives_an_outage() {
  local dir=/cached/work status=0
  mkdir -p /cached /a/work/scratch &&
    holdfast mount -d v /cached --soft --attr-cache 600 --no-leases --connect-timeout 300 &&
    mount -t tmpfs scratch $dir/scratch && cd $dir && killall -STOP metad || return
  stat $dir/scratch >/dev/null || status=$?
  killall -CONT metad
  [ $status != 0 ] && is_intact $dir && soon test -d $dir/scratch
}

# ---- permissions and containers --------------------------------------------------------------------------------------

# outcomes DIR FIRST_ID COMMAND...: makes calls by way of COMMAND. Prints which worked, and the owners and modes after.
# The caller has the ids from FIRST_ID on. In a user namespace, the owner of `far` is beyond them.
outcomes() {
  local near=$(($2 + 70))
  cd "$(mktemp -d -p "$1")" && chmod 755 . && mkdir -m 1777 tmp && touch own near far group acl suid tmp/{near,far} &&
    chown "$2:$2" . own && chown $near:$near near tmp tmp/near && chown 70:50 far tmp/far group acl suid &&
    chmod 660 group && chmod 6777 suid && setfacl -m "u:$2:rw" acl || return
  "${@:3}" bash -c 'for call; do eval "$call" 2>/dev/null && echo "done $call" || echo "refused $call"; done' bash \
    'echo >'{near,far,group,acl} 'echo >>suid' 'touch '{near,far,group} 'touch -d 2020-01-01 '{near,far} \
    'setfacl -m u:9:r '{own,near,far} 'chown 5:6 '{near,far} 'chgrp 50 own' 'chmod 2640 '{own,near,far} \
    'rm -f tmp/'{near,far} 'mknod whiteout c 0 0' 'mknod null c 1 3' 'mkdir tmp/new' \
    'setfattr -x system.posix_acl_default .' && stat -c %n:%u:%g:%a ./* tmp/*
}
is_as_on_tmpfs() {
  has_mounts 1 /local tmpfs || mount -t tmpfs local /local
  (outcomes /local "$@" >/tmp/expected) && (outcomes /a "$@" >/tmp/found) && grep -q ^done /tmp/expected &&
    grep -q ^refused /tmp/expected && diff /tmp/expected /tmp/found
}
maps_ids() { echo '0 200000 65536' 2>/dev/null >"$1"; }
in_user_namespace() {
  unshare --user sleep 900 &
  soon maps_ids /proc/$!/uid_map && maps_ids /proc/$!/gid_map && is_as_on_tmpfs 200000 nsenter -U -t $!
}
closes_at_once() {
  mkdir /a/closing && cd /home/closing && as_ann ls && chmod 700 /a/closing && is_denied as_ann ls
}
binds_read_only() {
  mkdir -p /a/shared/d && mount --bind -o ro /a/shared /bound && [[ $(touch /bound/new 2>&1) = *Read-only* ]] &&
    ! holdfast rmr /bound/d && [ -d /a/shared/d ]
}
is_a_lower_layer() {
  mkdir /a/layer /run/{upper,work} && echo 1 >/a/layer/f &&
    mount -t overlay -o lowerdir=/a/layer,upperdir=/run/upper,workdir=/run/work overlay /merged &&
    echo 2 >>/merged/f && [ "$(cat /merged/f /a/layer/f)" = $'1\n2\n1' ]
}
serves_from_a_sidecar() {
  unshare --pid --fork holdfast mount v /sidecar -o allow_other,connect-timeout=300 &
  soon has_mounts 1 /sidecar fuse.holdfast && mkdir -m 777 /sidecar/pod &&
    as_ann flock /sidecar/pod/f sh -c 'echo 1 >>/sidecar/pod/f' && [ "$(stat -c %u:%s /a/pod/f)" = 4001:2 ] &&
    holdfast umount /sidecar
}

check "Linux $(uname -r) mounts under systemd" starts
check "a squashed root is refused, and unmounts nothing" survives_refusals
check "a user with a supplementary group may do what she may on tmpfs" is_as_on_tmpfs 4001 as_ann
check "systemd and autofs wait for an access" automounters_start
for dir in /m/systemd /m/direct /m/map/bob; do
  check "$dir is mounted at the first access" mounts_on_access $dir
  check "$dir expires" expires $dir
  check "$dir is mounted again, with what was written" mounts_again $dir
done
check "an automount is remounted" is_remounted /m/map/bob
check "a forced unmount leaves the trigger" keeps_its_trigger /m/systemd
check "mount(8) on a trigger mounts only once" is_mounted_once /m/systemd
check "so may root of a user namespace" in_user_namespace
check "chmod on another mount closes a working directory" closes_at_once
check "a read-only bind mount refuses changes" binds_read_only
check "a volume is the lower layer of overlayfs" is_a_lower_layer
check "a mount in its own pid namespace is used from outside" serves_from_a_sidecar
check "an outage unmounts nothing" survives_an_outage
cat /tmp/autofs.log
grep -hE 'WARN|ERROR' /var/log/holdfast-v.log
echo 'the end'
reboot -f
