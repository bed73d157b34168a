#!/usr/bin/env bash
# Installs Holdfast on machines that boot systemd (tests/suites/machines), with the exact commands of docs/operate. Then
# tests what happens to machines: reboots, power cuts, full disks, upgrades, lost nodes. There are three metadata nodes
# and two clients. client1 mounts by the systemd unit, client2 by fstab. The volume is on S3. Their names
# have IPv4 and IPv6 addresses, and the name server answers after 0.3 s (DNS_DELAY).
#
#   tests/suites/machines.sh [short|long|install|RUN...]     default: short. Each begins with the installation
#   tests/suites/machines.sh init       installs by `init`, `invite` and `join` instead, and loses machines
#   tests/suites/machines.sh judge      compares what they and `doctor` say with the facts (machines/judge/run.sh)
#   tests/suites/machines.sh manual [PAGE...]    every example of the manual (machines/manual.sh)
#   tests/suites/machines.sh release    installs the release before, and upgrades it under load
#   tests/suites/machines.sh subnet     moves all nodes to new addresses under load
#   tests/suites/machines.sh years      an operator's procedures in a random order (tests/suites/machines/years.sh)
#   PACKAGE=FILE.deb tests/suites/machines.sh     installs this package, not one of the debug build
#   KEEP=1 tests/suites/machines.sh     leaves the machines running; tests/suites/machines/lib.sh says how to enter them
#
# Needs root and debootstrap, systemd-container, iproute2; the judge also curl, jq and zstd. The first run builds the
# machines' image (a minute). Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
. "$root/tests/suites/machines/lib.sh"
. "$root/tests/suites/machines/hand_over.sh"
. "$root/tests/suites/machines/init.sh"
. "$root/tests/suites/machines/manual.sh"
. "$root/tests/suites/machines/old_units.sh"
. "$root/tests/suites/machines/release.sh"
. "$root/tests/suites/machines/services.sh"
. "$root/tests/suites/machines/shutdown.sh"
. "$root/tests/suites/machines/subnet.sh"
. "$root/tests/suites/machines/years.sh"
. "$root/tests/suites/machines/years_replica.sh"
for part in "$root"/tests/suites/machines/judge/*.sh; do . "$part"; done
mount=/mnt/data
nodes=(meta1 meta2 meta3)
clients=(client1 client2)
long=(reboot shutdown absent late killed hung reload full away copied upgrade moved services gateways group purge
  grown access old_units watched recovered lost)
runs=("$@")
[ ${#runs[@]} != 0 ] || runs=(short)

# ---- the installation page -------------------------------------------------------------------------------------------

# printed WORDS [PAGE]: prints the first block with WORDS from a page of docs/operate, by default by-hand.
printed() { "$root/tests/suites/recipes/printed.sh" "operate/${2:-by-hand}" "$1"; }

# as_printed MACHINE WORDS [PAGE]: runs that block. All its commands must succeed.
as_printed() {
  inside "$1" bash -euc "$(printed "${@:2}")" || { echo "on $1: the commands with \"$2\" failed" >&2; false; }
}

# ---- install ---------------------------------------------------------------------------------------------------------

make_package() {
  mkdir -p "$machines/shared" "$machines/objects/my-bucket"
  if [ "${runs[0]}" = release ]; then
    build_release_before && cp "$release_before/holdfast.deb" "$machines/shared/holdfast_0_amd64.deb"
  else
    new_package "$machines/shared/holdfast_0_amd64.deb"
  fi
}
new_package() {
  if [ -n "${PACKAGE:-}" ]; then cp "$PACKAGE" "$1"; return; fi
  HOLDFAST_BIN_DIR=${HOLDFAST_BIN_DIR:-$bin} HOLDFAST_COMPRESSOR=none "$root/deploy/package.sh" "$1"
}

start_s3() {
  [ -n "${HOLDFAST_BIN_DIR:-}" ] || (cd "$root" && cargo build --quiet --workspace --example s3_server) || return 1
  # `ip netns exec` would also copy this machine's mounts, and keep those of other suites busy.
  nsenter --net="/run/netns/$machines_tag-switch" "${HOLDFAST_BIN_DIR:-$bin}/examples/s3_server" \
    "$machines_net.${machines_known[minio]}:9000" "$machines/objects" >"$machines/minio.log" 2>&1 &
  echo $! >"$machines/minio.pid"
}

# The manual assumes this: root on client1 has the package, and reaches all other machines by ssh.
prepare_client1() {
  inside client1 bash -euc 'cp shared/holdfast_*.deb . && mkdir -p .ssh
    echo "StrictHostKeyChecking accept-new" >.ssh/config
    ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519' || return 1
  reachable "${nodes[@]}" client2
}
reachable() {
  local name key
  key=$(inside client1 cat .ssh/id_ed25519.pub)
  for name in "$@"; do
    inside "$name" bash -euc 'mkdir -p -m 700 .ssh && echo "$1" >.ssh/authorized_keys' bash "$key" || return 1
  done
}

s3_key='export AWS_ACCESS_KEY_ID=HOLDFASTTESTACCESS AWS_SECRET_ACCESS_KEY=holdfast-test-secret-key'
format_volume() { inside client1 bash -euc "$s3_key"$'\n'"$(printed 'holdfast format' | grep -v AWS_)"; }
# as_administrator COMMANDS: runs them on client1, with the certificate that the page names for that.
as_administrator() { inside client1 bash -euc "$s3_key"$'\n'"$(printed 'holdfast format' | grep HOLDFAST_TLS)"$'\n'"$1"; }

mount_by_unit() { as_printed client1 'enable --now holdfast@data'; }
mount_by_fstab() {
  printed ' holdfast _netdev' mounts | inside client2 tee -a /etc/fstab >/dev/null
  inside client2 bash -euc "mkdir -p $mount; chattr +i $mount; systemctl daemon-reload; mount $mount"
}

# Checks the mount as users see it, not as its own process does.
is_mounted() { inside "$1" findmnt --noheadings --types fuse.holdfast "$mount"; }
everywhere() { local name; for name in "${clients[@]}"; do "$@" "$name" || return 1; done; }
reads() { [ "$(inside "$1" cat "$mount/$2")" = "$3" ]; }
same_file() { reads client1 "$@" && reads client2 "$@"; }
written() { inside "$1" bash -c "echo '$3' >$mount/$2"; }

has_both_families() {
  local found
  found=$(inside client1 getent ahosts meta1.example.net) &&
    [[ $found = *"$machines_net.1 "* && $found = *"$machines_net6:1 "* ]]
}

run_install() {
  check "the package" make_package
  check "an S3 server" start_s3
  check "five machines boot" power_on "${nodes[@]}" "${clients[@]}"
  check "a name has an IPv4 and an IPv6 address" has_both_families
  check "client1 has the package, and reaches the others" prepare_client1
  check "three nodes and the first client" as_printed client1 'holdfast setup'
  check "a volume on S3" format_volume
  check "mounted by the unit" mount_by_unit
  check "a second client" as_printed client1 'for client in'
  check "mounted by fstab" mount_by_fstab
  check "the mounts are where users look" everywhere is_mounted
  check "client1 writes" written client1 one 'by client1'
  check "client2 writes" written client2 two 'by client2'
  check "the nodes back the volume up" within 90 is_backed_up_by_nodes
  [ "${runs[0]}" = release ] || check "a client is no administrator" is_no_administrator client1
  check "the other runs administer from client1" as_administrator 'holdfast access open data'
  # The other runs start backups of their own, with their own keys.
  check "their upkeep stops" all_nodes systemctl disable --quiet --now holdfast-upkeep
}
is_backed_up_by_nodes() { inside client1 holdfast status data | grep '"backed_up": "'; }

# ---- who may do what -------------------------------------------------------------------------------------------------

restrict() { as_administrator 'holdfast access grant data viewer --read-only; holdfast access enforce data --yes'; }
is_no_administrator() { ! inside "$1" holdfast cluster checkpoint; }

run_access() {
  check "grants are enforced" restrict
  check "the mounts go on" same_file one 'by client1'
  check "client2 writes" written client2 granted 'by client2'
  check "client1 reads it" reads client1 granted 'by client2'
  check "a client is no administrator" is_no_administrator client1
  check "open again" as_administrator 'holdfast access open data'
}

# ---- reboot ----------------------------------------------------------------------------------------------------------

run_reboot() {
  check "all machines reboot" reboot "${nodes[@]}" "${clients[@]}"
  check "client1 has its mount again" within 180 is_mounted client1
  check "client2 has its mount again" within 180 is_mounted client2
  check "what client1 wrote is there" same_file one 'by client1'
  check "what client2 wrote is there" same_file two 'by client2'
}

# ---- a mount that is not there ---------------------------------------------------------------------------------------

unit_is() { [ "$(inside client1 systemctl is-active holdfast@data)" = "$1" ]; }
writes_nothing() { ! inside client1 touch "$mount/astray" && [ -z "$(inside client1 ls -A "$mount")" ]; }

# An administrator may add such options. This one gives the service its own mount namespace.
sandboxed_start_fails() {
  inside client1 bash -euc 'mkdir -p /run/systemd/system/holdfast@.service.d
    printf "[Service]\nPrivateTmp=yes\n" >/run/systemd/system/holdfast@.service.d/sandbox.conf
    systemctl daemon-reload'
  ! inside client1 systemctl start holdfast@data
}
sandbox_removed() { inside client1 bash -euc 'rm -r /run/systemd/system/holdfast@.service.d; systemctl daemon-reload'; }

run_absent() {
  check "the unit stops" inside client1 systemctl stop holdfast@data
  check "root cannot write where nothing is mounted" writes_nothing
  check "a mount that only the service sees is a failure" sandboxed_start_fails
  check "root cannot write there either" writes_nothing
  check "the sandbox is removed" sandbox_removed
  check "the unit starts" inside client1 systemctl restart holdfast@data
  check "the volume is there" is_mounted client1
}

# ---- nodes that boot later than clients ------------------------------------------------------------------------------

# Longer than systemd's default limit for starting a unit.
late_seconds=${LATE_SECONDS:-100}
# systemctl exits with 3 if the unit is not active.
says() { { inside "$1" systemctl status --no-pager --lines 3 "$2" || true; } | grep -F "$3"; }

run_late() {
  check "power cut of all machines" power_off "${nodes[@]}" "${clients[@]}"
  check "clients boot without a cluster" power_on "${clients[@]}"
  sleep "$late_seconds"
  check "the unit says what it waits for" says client1 holdfast@data 'Status: "waiting for the metadata cluster'
  check "the line of fstab says what it waits for" says client2 mnt-data.mount 'waiting for the metadata cluster'
  check "the nodes boot" power_on "${nodes[@]}"
  check "client1 has its mount again" within 180 is_mounted client1
  check "client2 has its mount again" within 180 is_mounted client2
  check "what was written is there" same_file one 'by client1'
}

# ---- a mount whose process is killed ---------------------------------------------------------------------------------

run_killed() {
  everywhere kill_mount
  check "the unit mounts again by itself" within 60 reads client1 one 'by client1'
  check "mount(8) mounts again" inside client2 mount "$mount"
  check "the volume is there" is_mounted client2
}
# With its keeper, which would start another process.
kill_mount() { inside "$1" pkill -KILL -x 'holdfast|holdfast-keeper'; }

# ---- logrotate -------------------------------------------------------------------------------------------------------

rotated() {
  inside "$1" logrotate --force /etc/logrotate.d/holdfast &&
    within 10 inside "$1" grep -q SIGHUP /var/log/holdfast-data.log && is_mounted "$1"
}

run_reload() {
  local name
  for name in "${clients[@]}"; do
    check "$name goes on in a new log" rotated "$name"
  done
  check "client1 reloads by systemctl" inside client1 systemctl reload holdfast@data
  check "client1 writes after that" written client1 reloaded yes
}

# ---- a full disk -----------------------------------------------------------------------------------------------------

restarts() { inside "$1" systemctl show --property NRestarts --value metad; }
restarted_often() { [ "$(restarts meta2)" -gt "$1" ]; }
# Fills the disk of meta2: most of it at once, to save time, and the rest by a process that goes on writing.
fills_up() {
  inside meta2 bash -euc 'fallocate --length "$(df --block-size=1 --output=avail / | tail -n 1)" /var/filler
    systemd-run --quiet --unit filler bash -c "while :; do cat /dev/zero >>/var/filler; sleep 0.1; done"'
}
has_room() { inside meta2 systemctl stop filler && inside meta2 rm /var/filler; }
# A node notices its full disk only when it has something to write.
load() {
  inside client1 systemd-run --quiet --unit load \
    bash -c "while :; do for i in {1..1000}; do echo \$i >$mount/load-\$i; done; rm $mount/load-*; done"
}

run_full() {
  check "client1 writes all the time" load
  check "the disk of meta2 is full" fills_up
  check "meta2 stops, and is started again and again" within 120 restarted_often 12
  check "the others go on" inside client1 systemctl is-active load
  inside client1 systemctl stop load
  check "there is room again" has_room
  check "meta2 comes back by itself" within 60 inside meta2 systemctl is-active metad
}

# ---- unmounting while the metadata is away ---------------------------------------------------------------------------

all_nodes() { local name; for name in "${nodes[@]}"; do inside "$name" "$@" || return 1; done; }
stopped_in_order() { inside client1 timeout 30 systemctl stop holdfast@data && unit_is inactive; }
unmounted_soon() { inside client2 timeout 30 holdfast umount "$mount"; }

run_away() {
  check "all nodes stop" all_nodes systemctl stop metad
  check "the unit stops, in order" stopped_in_order
  check "holdfast umount is done soon" unmounted_soon
  check "all nodes start" all_nodes systemctl start metad
  check "the unit starts" inside client1 systemctl start holdfast@data
  check "client2 mounts" inside client2 mount "$mount"
}

# ---- a container that was started after the mount --------------------------------------------------------------------

names_the_container() {
  ! unmounted_soon 2>"$machines/umount" && cat "$machines/umount" && grep -qF '(sleep)' "$machines/umount"
}
no_mount_process() { ! inside "$1" pgrep -x holdfast; }

run_copied() {
  inside client2 systemd-run --quiet --unit container unshare --mount --propagation private sleep infinity
  check "holdfast umount names the process that still has the mount" names_the_container
  inside client2 systemctl stop container
  check "the mount's process ends with it" within 60 no_mount_process client2
  check "client2 mounts" inside client2 mount "$mount"
}

# ---- upgrade ---------------------------------------------------------------------------------------------------------

upgraded() { inside "$1" bash -euc 'apt-get install -y --reinstall ./holdfast_*.deb'; }
# The upgrade restarts the node's process, and the others must be there.
node_upgraded() {
  local before
  before=$(process_of "$1") && inside "$1" cp shared/holdfast_0_amd64.deb . && upgraded "$1" &&
    [ "$(process_of "$1")" != "$before" ] && inside "$1" systemctl is-active metad
}
stays_with_a_node_away() {
  local before
  inside meta2 systemctl stop metad
  before=$(process_of meta3)
  inside meta3 bash -euc 'sed "s/--timeout 120/--timeout 3/" /var/lib/dpkg/info/holdfast.postinst >postinst
    sh postinst configure 0'
  [ "$(process_of meta3)" = "$before" ] && inside meta2 systemctl start metad
}

run_upgrade() {
  local name
  for name in "${nodes[@]}"; do check "$name is upgraded while it runs" node_upgraded "$name"; done
  check "a node goes on while another one is away" stays_with_a_node_away
  check "client1 is upgraded" upgraded client1
  check "its mount goes on" written client1 upgraded yes
  check "and restarts with the new program" inside client1 systemctl restart holdfast@data
  check "what was written is there" reads client1 upgraded yes
}

# ---- two nodes of three are lost -------------------------------------------------------------------------------------

recover='runuser -u holdfast -- metad --config /etc/holdfast/metad.toml --recover'
lose() {
  local name
  for name in "$@"; do inside "$name" bash -euc 'systemctl stop metad; rm -r /var/lib/holdfast/*' || return 1; done
}
start_others() { inside meta2 systemctl start metad && inside meta3 systemctl start metad; }

run_recovered() {
  check "the disks of meta2 and meta3 are lost" lose meta2 meta3
  check "meta1 says what it has" inside meta1 bash -euc "systemctl stop metad; $recover"
  check "meta1 becomes a cluster of its own" inside meta1 bash -euc "$recover --yes"
  check "meta1 starts" inside meta1 systemctl start metad
  check "the others start" start_others
  check "all nodes are there again" inside client1 holdfast cluster wait
  check "client1 mounts again" inside client1 systemctl restart holdfast@data
  check "what was written is there" reads client1 one 'by client1'
}

# ---- all nodes are lost ----------------------------------------------------------------------------------------------

backed_up() {
  inside client1 systemctl enable --now holdfast-upkeep && within 30 has_backup &&
    inside client1 bash -c "echo last >$mount/last" && sleep 6 && has_backup 'and all changes'
}
has_backups() { [ "$(inside client1 holdfast backup data --list | wc -l)" -ge "$1" ]; }
has_backup() { inside client1 holdfast backup data --list | grep -F "${1:-}"; }
lose_all() {
  all_nodes systemctl stop metad && all_nodes bash -c 'rm -r /var/lib/holdfast/*' && all_nodes systemctl start metad
}
# restore_from BUCKET: into a new cluster, in which client1 has no grant yet.
restore_from() {
  as_administrator "holdfast restore data --storage s3 --bucket http://minio.example.net:9000/$1 --yes
    systemctl try-restart holdfast-upkeep"
}
restored() { restore_from my-bucket && as_administrator 'holdfast access open data'; }

run_lost() {
  check "a backup that follows" backed_up
  check "the disks of all nodes are lost" lose_all
  check "a new cluster" inside client1 holdfast cluster wait
  check "the volume comes back from the bucket" restored
  check "client1 mounts it" inside client1 systemctl restart holdfast@data
  check "what was written is there" reads client1 one 'by client1'
  check "and what came after the backup" reads client1 last last
  check "client1 writes" written client1 restored yes
  check "the backup goes on by itself" within 60 has_backups 2
}

# ---- monitoring ------------------------------------------------------------------------------------------------------

# A machine with this machine's Prometheus in place of the package, because the machines reach no mirror.
monitor_boots() {
  cp /usr/bin/prometheus /usr/bin/promtool "$machines/shared/" && power_on prometheus && reachable prometheus &&
    inside prometheus bash -euc 'useradd --system prometheus
      mkdir -p /etc/prometheus
      cp shared/prometheus /usr/local/bin/
      printf "%s\n" "[Service]" User=prometheus StateDirectory=prometheus "ExecStart=/usr/local/bin/prometheus \
        --config.file /etc/prometheus/prometheus.yml --storage.tsdb.path /var/lib/prometheus" \
        >/etc/systemd/system/prometheus.service'
}
start_prometheus() {
  inside client1 bash -euc 'holdfast cert monitor prometheus --dir holdfast-setup/authority
    scp /usr/share/doc/holdfast/examples/monitoring/* prometheus.example.net:/etc/prometheus/
    ssh prometheus.example.net install -d -m 700 /etc/prometheus/holdfast
    scp holdfast-setup/authority/{ca.pem,prometheus.pem,prometheus.key} prometheus.example.net:/etc/prometheus/holdfast/
    ssh prometheus.example.net "chown -R prometheus /etc/prometheus/holdfast && systemctl restart prometheus"'
}
# Without the authority's key, nobody on that machine can make certificates.
has_no_authority() { ! inside prometheus find / -xdev -name ca.key | grep .; }
# A mount's metrics are for its own machine.
mount_metrics() {
  inside client1 bash -euc "printf 'HOLDFAST_MOUNT_OPTIONS=allow_other,metrics=127.0.0.1:9567\n' >>/etc/holdfast/data.env
    systemctl restart holdfast@data" && within 30 inside client1 bash -c \
    'exec 3<>/dev/tcp/127.0.0.1/9567; printf "GET /metrics HTTP/1.0\r\n\r\n" >&3; grep holdfast_mount_request_seconds_count <&3'
}
# finds QUERY: whether Prometheus returns a result.
finds() { inside prometheus shared/promtool query instant http://127.0.0.1:9090 "$1" | grep .; }

run_watched() {
  check "Prometheus's machine boots" monitor_boots
  check "Prometheus starts with the examples of the package" start_prometheus
  check "its machine has no key of the authority" has_no_authority
  check "it reads all nodes, with a certificate" within 60 finds 'sum(up{job="holdfast-metad"}) == 3'
  check "one of them leads" within 60 finds 'sum(holdfast_metad_is_leader) == 1'
  check "a mount serves its metrics" mount_metrics
  check "a node is stopped" inside meta3 systemctl stop metad
  check "that fires an alert" within 180 finds 'ALERTS{alertname="HoldfastNodeDown", alertstate="firing"}'
  check "the node starts" inside meta3 systemctl start metad
  check "the alert ends" within 60 eval '! finds "ALERTS{alertname=\"HoldfastNodeDown\"}"'
  check "its machine is off" power_off prometheus
}

# ----------------------------------------------------------------------------------------------------------------------

# In the judge's installation, a client is no administrator.
cluster_verified() {
  if [ "${runs[0]}" = judge ]; then inside meta1 holdfast cluster verify; else inside client1 holdfast cluster verify; fi
}

[ "$(id -u)" = 0 ] || die "machines need root"
remove_all
[ -n "${KEEP:-}" ] || trap remove_all EXIT
[ "${runs[0]}" != manual ] || add_tools_of_examples
build_image && build_network || die "no machines: see $machines_image.log"
if [ "${runs[0]}" = manual ]; then
  run_manual "${runs[@]:1}"
  # The last page may have left no cluster to verify.
  total
  exit
fi
[[ ${runs[0]} = init || ${runs[0]} = judge ]] || run_install
for run in "${runs[@]}"; do
  case $run in
    install) ;;
    short)
      run_reboot; run_absent; run_upgrade; run_old_units
      HOLDFAST_SEED=2 HOLDFAST_ROUNDS=1 PROCEDURES='revoke restore' run_years
      ;;
    long) for run in "${long[@]}"; do "run_$run"; done ;;
    *) declare -F "run_$run" >/dev/null || die "no run $run"; "run_$run" ;;
  esac
done
finish
