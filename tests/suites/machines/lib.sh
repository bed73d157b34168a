#!/usr/bin/env bash
# Machines that boot systemd as PID 1 (systemd-nspawn; needs root). Each has its own disk and network namespace.
# They know each other only through a slow name server, and each name has an IPv4 and an IPv6 address.
# tests/suites/machines.sh sources this file. You can also run it on machines that the suite left with KEEP=1:
#
#   tests/suites/machines/lib.sh inside client1 systemctl status     # any command, as root
#   tests/suites/machines/lib.sh reboot client1                      # also power_off, power_on
#   tests/suites/machines/lib.sh remove_all
#
# All changes of the machines are below target/machines. All clones of this repository share the image in
# ~/.cache/holdfast. With MACHINES_SET=NAME, a run has machines of its own below target/machines-NAME.
set -uo pipefail
machines_root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)
machines=$machines_root/target/machines${MACHINES_SET:+-$MACHINES_SET}
# Prefix of namespaces and control groups: their names are global, so each clone needs another one.
machines_tag=hf$(cksum <<<"$machines_root${MACHINES_SET:-}" | head -c 5)
machines_net=10.213.79
machines_net6=fd00:213:79:
# Seconds until the name server answers.
machines_dns_delay=${DNS_DELAY:-0.3}
# The machines, with the last part of their addresses. Each sees $machines/shared as /root/shared.
declare -A machines_known=([meta1]=1 [meta2]=2 [meta3]=3 [meta4]=4 [meta5]=5 [client1]=11 [client2]=12 [prometheus]=13
  [newmeta2]=6 [minio]=100)
machines_packages=systemd,systemd-sysv,dbus,iproute2,nftables,procps,iputils-ping,faketime
machines_packages+=,fuse3,ca-certificates,openssl,e2fsprogs,logrotate,openssh-server,openssh-client,needrestart
name_image() {
  machines_image=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/bookworm-$(cksum <<<"$machines_packages" | cut -d ' ' -f 1)
}
name_image

# Changes to an image with the programs that the manual's examples use. The other runs show that Holdfast needs none.
# debootstrap does not find out that awscli needs python3-cffi-backend.
add_tools_of_examples() {
  machines_packages+=,acl,attr,awscli,curl,git,jq,python3-cffi-backend,rclone,restic,rsync,sqlite3,sudo
  name_image
}

# Builds the image, once for all clones.
build_image() (
  [ ! -d "$machines_image" ] || return 0
  mkdir -p "${machines_image%/*}"
  exec 9>"$machines_image.lock"
  flock 9
  [ ! -d "$machines_image" ] || return 0
  echo "building the machines' image $machines_image" >&2
  rm -rf "$machines_image.new"
  if ! debootstrap --variant=minbase --include="$machines_packages" bookworm "$machines_image.new" \
    >"$machines_image.log" 2>&1; then
    tail -n 5 "$machines_image.log" >&2
    return 1
  fi
  mv "$machines_image.new" "$machines_image"
)

# Makes a bridge in its own namespace, and starts the name server there. The S3 server (minio) runs there too.
build_network() {
  local switch=$machines_tag-switch own=${machines_known[minio]} name
  mkdir -p "$machines/shared"
  for name in "${!machines_known[@]}"; do
    echo "$machines_net.${machines_known[$name]} $name.example.net"
    echo "$machines_net6:${machines_known[$name]} $name.example.net"
  done >"$machines/zone"
  printf '%s localhost\n' 127.0.0.1 ::1 >"$machines/hosts"
  printf '%s\n' "nameserver $machines_net.$own" 'search example.net' >"$machines/resolv.conf"
  ip netns add "$switch"
  ip -n "$switch" link set lo up
  # By default a bridge takes the lowest MAC address of its ports, so a new machine could make all ARP caches stale.
  ip -n "$switch" link add br0 address 02:00:00:00:00:01 type bridge
  ip -n "$switch" addr add "$machines_net.$own/24" dev br0
  ip -n "$switch" addr add "$machines_net6:$own/64" dev br0 nodad
  ip -n "$switch" link set br0 up
  # Otherwise this machine's firewall would filter packets on the bridge.
  nsenter --net="/run/netns/$switch" sysctl -qw net.bridge.bridge-nf-call-ip{,6}tables=0 2>/dev/null || true
  nsenter --net="/run/netns/$switch" "$machines_root/tests/suites/machines/name_server.py" \
    "$machines_net.$own" "$machines/zone" "$machines_dns_delay" </dev/null >"$machines/names.log" 2>&1 &
  echo $! >"$machines/names.pid"
  disown
}

# plug_in NAME: a network namespace with one interface, on the switch.
plug_in() {
  local netns=$machines_tag-$1
  [ ! -e "/run/netns/$netns" ] || return 0
  ip netns add "$netns"
  ip -n "$machines_tag-switch" link add "$1" type veth peer name eth0 netns "$netns"
  ip -n "$machines_tag-switch" link set "$1" master br0 up
  ip -n "$netns" addr add "$machines_net.${machines_known[$1]}/24" dev eth0
  # A machine may take its link down, and keeps this address like the other.
  nsenter --net="/run/netns/$netns" sysctl -qw net.ipv6.conf.eth0.keep_addr_on_down=1
  ip -n "$netns" addr add "$machines_net6:${machines_known[$1]}/64" dev eth0 nodad
  ip -n "$netns" link set eth0 up
  ip -n "$netns" link set lo up
}

# power_on NAME...: boots machines with their old disks, and waits until they have booted.
power_on() {
  local name dir layers=$machines_image
  [ ! -e "$machines/layers" ] || layers=$(cat "$machines/layers")
  for name in "$@"; do
    dir=$machines/$name
    plug_in "$name"
    mkdir -p "$dir"/{disk,root}
    [ -e "$dir/disk.ext4" ] || { truncate -s "${DISK_SIZE:-4G}" "$dir/disk.ext4" && mkfs.ext4 -q "$dir/disk.ext4"; }
    setsid unshare --mount --propagation private "$machines_root/tests/suites/machines/boot.sh" \
      "$name" "$dir" "$layers" "$machines/shared" "$machines_tag-$name" </dev/null >>"$dir/console" 2>&1 &
    disown
  done
  for name in "$@"; do booted "$name" || return 1; done
}

# The control group with all processes of a machine.
group_of() {
  local hierarchy=/sys/fs/cgroup
  [ -e "$hierarchy/cgroup.procs" ] || hierarchy+=/unified
  echo "$hierarchy/$machines_tag-$1"
}

# Process id of the machine's PID 1.
init_of() { head -n 1 "$(group_of "$1")/payload/init.scope/cgroup.procs" 2>/dev/null | grep .; }

# inside NAME COMMAND...: runs a command in a machine, as root, in its home directory.
inside() {
  local init
  init=$(init_of "$1") || { echo "$1 is off" >&2; return 1; }
  shift
  nsenter --target "$init" --mount --pid --net --uts --ipc --cgroup -- \
    env -i --chdir=/root PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root \
    TERM=dumb LANG=C.UTF-8 "$@"
}

# within SECONDS COMMAND...: repeats a command until it succeeds.
within() {
  local deadline=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "not within the time: $*" >&2; return 1; }
    sleep 0.2
  done
}

booted() {
  within 120 inside "$1" systemctl is-active multi-user.target || { tail -n 20 "$machines/$1/console"; return 1; }
}

# reboot NAME...: reboots machines at the same time, and waits until they have booted.
reboot() {
  local name
  declare -A before
  for name in "$@"; do before[$name]=$(init_of "$name") && inside "$name" systemctl reboot; done
  for name in "$@"; do within 150 is_another "$name" "${before[$name]}" && booted "$name" || return 1; done
}
is_another() { [ "$(init_of "$1")" != "$2" ] && init_of "$1"; }

# power_off NAME...: cuts the power.
power_off() {
  local name
  for name in "$@"; do echo 1 >"$(group_of "$name")/cgroup.kill"; done
  for name in "$@"; do within 30 grep -q 'populated 0' "$(group_of "$name")/cgroup.events" || return 1; done
}

# Removes machines, network and disks. The image stays.
remove_all() {
  local name hierarchy
  for name in minio names; do
    [ ! -e "$machines/$name.pid" ] || kill "$(cat "$machines/$name.pid")" 2>/dev/null
  done
  for name in "${!machines_known[@]}"; do
    [ ! -d "$(group_of "$name")" ] || power_off "$name"
    [ ! -e "/run/netns/$machines_tag-$name" ] || ip netns del "$machines_tag-$name"
    for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
      [ ! -d "$hierarchy/$machines_tag-$name" ] || find "$hierarchy/$machines_tag-$name" -depth -type d -exec rmdir {} +
    done
  done
  [ ! -e "/run/netns/$machines_tag-switch" ] || ip netns del "$machines_tag-switch"
  rm -rf --one-file-system "$machines"
}

[ "${BASH_SOURCE[0]}" != "$0" ] || "$@"
