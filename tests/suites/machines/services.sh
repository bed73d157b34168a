# shellcheck shell=bash
# Runs of tests/suites/machines.sh, which sources this file: what the units and the package do beside mounting. Backups,
# upgrades of libraries, services that need a mount, removal; and more nodes.

# process_of MACHINE [UNIT]: id of the unit's main process.
process_of() { inside "$1" systemctl show --property MainPID --value "${2:-metad}"; }

# ---- services that back up, or need a mount --------------------------------------------------------------------------

local_volume() {
  inside client1 bash -euc 'mkdir -p /srv/objects
    holdfast format local --storage file --bucket /srv/objects
    systemctl enable --now holdfast-upkeep'
}
local_backups() { inside client1 holdfast backup local --list | grep .; }

# restarted UNIT COMMAND...: the command restarts this unit of client1, which then runs.
restarted() {
  local unit=$1 before
  shift
  before=$(process_of client1 "$unit") && "$@" && [ "$(process_of client1 "$unit")" != "$before" ] &&
    inside client1 systemctl is-active "$unit"
}

# As after an upgrade of a library: what runs uses a file that has been replaced.
library_replaced() {
  inside client1 bash -euc 'library=$(ldd /usr/bin/holdfast | grep -o "/[^ ]*libgcc_s[^ ]*")
    cp "$library" "$library.new" && mv "$library.new" "$library"
    needrestart -r a </dev/null'
}
mount_stays() {
  local before
  before=$(process_of client1 holdfast@data) && restarted holdfast-upkeep library_replaced &&
    [ "$(process_of client1 holdfast@data)" = "$before" ] && is_mounted client1
}
node_stays() {
  local before
  before=$(process_of meta2) &&
    inside meta2 bash -euc 'library=$(ldd /usr/bin/metad | grep -o "/[^ ]*libgcc_s[^ ]*")
      cp "$library" "$library.new" && mv "$library.new" "$library"
      needrestart -r a </dev/null' && [ "$(process_of meta2)" = "$before" ]
}

# A service that reads a file of the volume, with the lines that the page has for it.
unit_needs_unit() {
  inside client1 bash -euc "printf '%s\n' \"\$1\" '[Service]' Type=oneshot 'ExecStart=/bin/cat $mount/one' \
    >/run/systemd/system/reader.service
    systemctl daemon-reload
    systemctl stop holdfast@data
    systemctl start reader" bash "$(printed 'Requires=holdfast@data' mounts)"
}
unit_needs_fstab() {
  inside client2 umount "$mount" &&
    inside client2 systemd-run --quiet --wait --property "RequiresMountsFor=$mount" cat "$mount/one"
}

run_services() {
  check "a volume in a directory, and its backups" local_volume
  check "the first backup is there" within 30 local_backups
  check "an upgrade goes on with new backups" restarted holdfast-upkeep upgraded client1
  check "needrestart restarts backups, and no mount" mount_stays
  check "needrestart restarts no node" node_stays
  check "the backups end" inside client1 systemctl disable --now holdfast-upkeep
  check "a service that needs the unit brings the mount" unit_needs_unit
  check "client1 has it" is_mounted client1
  check "RequiresMountsFor= brings the mount of fstab" unit_needs_fstab
  check "client2 has it" is_mounted client2
}

# ---- gateways --------------------------------------------------------------------------------------------------------

# gateway_starts KIND PORT
gateway_starts() {
  printf 'HOLDFAST_GATEWAY_%s\n' "ADDRESS=0.0.0.0:$2" INSECURE=true ACCESS_KEY=team SECRET_KEY=a-long-secret |
    inside client2 tee "/etc/holdfast/data-$1.env" >/dev/null
  inside client2 systemctl enable --now "holdfast-$1@data"
}
# gateway_has_one PORT/PATH [ARGUMENT OF CURL...]
gateway_has_one() {
  [ "$(nsenter --net="/run/netns/$machines_tag-switch" curl --silent --noproxy '*' --user team:a-long-secret "${@:2}" \
    "http://$machines_net.${machines_known[client2]}:$1")" = 'by client1' ]
}

run_gateways() {
  check "the unit of S3" gateway_starts gateway 9000
  check "the unit of WebDAV" gateway_starts webdav 9007
  check "S3 has what a mount wrote" within 60 gateway_has_one 9000/data/one --aws-sigv4 aws:amz:us-east-1:s3 \
    -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
  check "WebDAV has it" within 60 gateway_has_one 9007/one
  check "an upgrade" upgraded client2
  check "WebDAV still serves" within 60 gateway_has_one 9007/one
  check "both stop" inside client2 systemctl disable --now holdfast-{gateway,webdav}@data
}

# ---- a cache group ---------------------------------------------------------------------------------------------------

member_starts() {
  inside client1 bash -euc 'holdfast access grant data cache@cache --read-only
    cp holdfast-setup/cache/* /etc/holdfast/
    printf "%s\n" HOLDFAST_CACHE_GROUP=gpu HOLDFAST_CACHE_DIR=/ssd/holdfast >/etc/holdfast/data-cache.env
    systemctl enable --now holdfast-cache@data'
}
group_has() { inside client2 holdfast status data | grep -E "$1"; }
# The group has the file, so the reader's counter of the store stays at 0.
reads_from_group() {
  inside client2 bash -euc "head -c 9M /dev/urandom >shard && cp shard $mount/ && mkdir -p /mnt/near
    holdfast mount data /mnt/near -d --cache-group gpu
    trap 'holdfast umount /mnt/near' EXIT
    holdfast warmup /mnt/near/shard
    cmp shard /mnt/near/shard
    ! grep -E '^holdfast_.*object_bytes_total.*get.* [1-9]' /mnt/near/.stats"
}

run_group() {
  check "a member" member_starts
  check "the cluster knows it" within 60 group_has '"fetched_bytes"'
  check "another machine reads from it" reads_from_group
  check "it has fetched the file once" within 60 group_has '"fetched_bytes": *9[45][0-9]{5}\b'
  check "an upgrade restarts it" restarted holdfast-cache@data upgraded client1
  check "it stops" inside client1 systemctl disable --now holdfast-cache@data
}

# ---- uninstall -------------------------------------------------------------------------------------------------------

is_gone() { ! inside "$1" test -e /usr/bin/holdfast; }
purged() {
  inside client2 umount "$mount" && inside client2 apt-get purge -y holdfast &&
    inside client2 test -e /etc/holdfast/client.key && is_gone client2
}
# Mounts and backups must end with the program.
purged_while_it_runs() {
  inside client1 apt-get purge -y holdfast && is_gone client1 && no_mount_process client1 &&
    ! inside client1 findmnt "$mount" && inside client1 test -e /etc/holdfast/client.key
}
node_purged() {
  inside meta3 apt-get purge -y holdfast && ! inside meta3 pgrep -x metad &&
    inside meta3 test -e /var/lib/holdfast/IDENTITY && inside meta3 test -e /etc/holdfast/node.key
}
node_back() { upgraded meta3 && inside meta3 systemctl enable --now metad && inside client1 holdfast cluster wait; }
purged_with_data() {
  inside client2 umount "$mount" && inside client2 env HOLDFAST_PURGE_DATA=yes apt-get purge -y holdfast &&
    is_gone client2 && ! inside client2 test -e /etc/holdfast
}

run_purge() {
  check "purging keeps keys" purged
  check "client2 is installed again" upgraded client2
  check "client2 mounts" inside client2 mount "$mount"
  check "purging ends what runs" purged_while_it_runs
  check "client1 is installed again" upgraded client1
  check "the unit starts" inside client1 systemctl restart holdfast@data
  check "purging a node keeps its data" node_purged
  check "it comes back with them" node_back
  check "purging removes all if somebody says so" purged_with_data
  check "client2 becomes a client again" as_printed client1 'for client in'
  check "client2 mounts again" inside client2 mount "$mount"
}

# ---- more nodes ------------------------------------------------------------------------------------------------------

has_voters() { [ "$(inside client1 holdfast cluster status | grep -c ' voter ')" = "$1" ]; }
# adds_node ID NAME: `holdfast setup` has made its files.
adds_node() {
  operator "scp holdfast_*.deb $2.example.net:
    ssh $2.example.net apt-get install -y ./holdfast_*.deb
    scp holdfast-setup/$2.example.net/* $2.example.net:/etc/holdfast/
    ssh $2.example.net systemctl enable --now metad
    holdfast cluster add $1=$2.example.net:9460"
}
grows() { operator "holdfast setup $(hosts "${nodes[@]}" meta4 meta5)" && adds_node 4 meta4 && adds_node 5 meta5; }
# replaces_second NAME: this machine gets the id of the second node, which is lost.
replaces_second() {
  operator "holdfast setup $(hosts "${nodes[0]}" "$1" "${nodes[@]:2}"); holdfast cluster remove 2 --yes" &&
    adds_node 2 "$1"
}
shrunk() { inside client1 bash -euc 'for id in 5 4; do holdfast cluster remove $id --yes; done'; }

run_grown() {
  check "two more machines boot" power_on meta4 meta5
  check "client1 reaches them" reachable meta4 meta5
  check "they become nodes" grows
  check "five nodes vote" has_voters 5
  check "clients go on" written client1 grown yes
  check "the two leave again" shrunk
  check "three nodes vote" has_voters 3
  check "their machines are off" power_off meta4 meta5
}

# ---- a mount that is killed while the object store does not answer ----------------------------------------------------

store() { kill "-$1" "$(cat "$machines/minio.pid")"; }
# The reader waits for the store. Then a lock makes the kernel drop the pages that client2 has changed, and that waits
# for the reader.
stuck() {
  inside client2 bash -c "head -c 8M /dev/urandom >$mount/read"
  inside client1 systemd-run --quiet --unit locker \
    bash -c "exec 9<$mount/read; until [ -e /run/go ]; do sleep 0.1; done; flock --shared 9"
  sleep 1
  store STOP
  inside client1 systemd-run --quiet --unit reader cat "$mount/read"
  sleep 1
  inside client2 truncate --size 4M "$mount/read"
  inside client1 touch /run/go
  within 20 waits_for_itself
}
waits_for_itself() {
  inside client1 bash -c 'grep -l "^notify$" /proc/$(pgrep -x holdfast)/task/*/comm | xargs dirname |
    xargs -I{} grep "State:.D" {}/status'
}
lists() { inside client1 timeout 5 ls "$mount/one"; }

run_hung() {
  check "a thread of the mount waits for the mount" stuck
  kill_mount client1
  check "the unit mounts again by itself" within 30 lists
  store CONT
  check "files can be read again" reads client1 one 'by client1'
  inside client1 rm /run/go "$mount/read"
}

# ---- what an application notices -------------------------------------------------------------------------------------

# noticed COMMAND...: runs it while a program on client1 appends and syncs ten lines a second. Prints the longest pause,
# and sets `errors`.
noticed() {
  local status=0
  inside client1 rm -f /run/beats
  inside client1 systemd-run --quiet --unit beats bash -c "while sleep 0.1; do
    if echo beat >>$mount/beats && sync $mount/beats; then date +%s.%N; else echo failed; fi >>/run/beats; done"
  within 60 beats && "$@" && within 180 beats || status=1
  inside client1 systemctl stop beats
  errors=$(inside client1 grep -c failed /run/beats)
  inside client1 grep -v failed /run/beats | awk -v errors="$errors" '
    NR > 1 && $1 - last > most { most = $1 - last } { last = $1 }
    END { printf "longest pause: %.2f s; errors: %d\n", most - 0.1, errors }'
  return "$status"
}
beats() { inside client1 bash -c 'was=$(grep -vc failed /run/beats); sleep 0.5; [ $(grep -vc failed /run/beats) -gt $was ]'; }
# as_leader ID COMMAND...: the application gets no error, although the command hits the leader.
as_leader() { inside client1 holdfast cluster transfer-leader --to "$1" && noticed "${@:2}" && [ "$errors" = 0 ]; }

all_upgraded() { local name; for name in "${nodes[@]}"; do node_upgraded "$name" || return 1; done; }
purged_and_back() { node_purged && node_back; }
replaced() { power_off meta2 && replaces_second newmeta2 && has_voters 3; }
lost_and_restored() {
  lose_all && inside client1 holdfast cluster wait && restored && inside client1 systemctl restart holdfast@data
}

# meta2 is gone afterwards, so this run is the last one.
run_pauses() {
  check "all nodes are upgraded under an application" as_leader 1 all_upgraded
  check "the leader is purged and installed again" as_leader 3 purged_and_back
  check "a backup that follows" backed_up
  check "all nodes are lost, and the volume is restored" noticed lost_and_restored
  check "a new machine boots" power_on newmeta2
  check "client1 reaches it" reachable newmeta2
  check "it replaces the leader's machine, under the same id" as_leader 2 replaced
  check "what was written is there" reads client1 one 'by client1'
}
