# shellcheck shell=bash disable=SC2154,SC2016
# The path of docs/operate/install.md under a writer: `init`, a reboot, two nodes and a client join, the first month,
# the first machine is destroyed and replaced, all machines are lost, and `init --restore`.
# tests/suites/machines.sh sources this file.

# by_page PAGE MACHINE WORDS [FLAG...]: runs a block with the test's credentials, and with more flags at its end.
by_page() {
  inside "$2" bash -euo pipefail -c "$s3_key"$'\n'"$(printed "$3" "$1" | grep -v '^export') ${*:4}"
}
by_install_page() { by_page install "$@"; }

# refused WORDS COMMAND...: the command fails, and says so.
refused() {
  local said
  if said=$("${@:2}" 2>&1) || [[ $said != *"$1"* ]]; then
    echo "expected a failure with \"$1\": $said" >&2
    return 1
  fi
}

new_machines() {
  local name
  power_on "$@" || return 1
  for name in "$@"; do inside "$name" dpkg --install shared/holdfast_0_amd64.deb >/dev/null || return 1; done
}

destroy() {
  local name
  power_off "$@" || return 1
  for name in "$@"; do rm "$machines/$name/disk.ext4" || return 1; done
}

meta1_reaches_all() {
  local name
  inside meta1 bash -euc 'mkdir -p .ssh && echo "StrictHostKeyChecking accept-new" >.ssh/config
    ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519' || return 1
  for name in meta2 meta3 client1; do
    inside meta1 cat .ssh/id_ed25519.pub | inside "$name" install -D -m 600 /dev/stdin .ssh/authorized_keys || return 1
  done
}

# start_writer MACHINE: writes files that contain their names. $machines/synced lists those that were synced.
start_writer() {
  inside "$1" bash -euc 'for ((number = 0; ; number++)); do
      name=$HOSTNAME-$EPOCHSECONDS-$number
      printf "%$((number % 5 ? 1 : 100000))s" "$name" | dd of="/mnt/data/$name" conv=fsync status=none
      echo "$name"
      sleep 0.3
    done' >>"$machines/synced" 2>"$machines/writer.log" &
}
has_synced() { [ "$(grep -c "^$1" "$machines/synced")" -ge "$2" ]; }
goes_on() { within 60 has_synced "$1" $(($(grep -c "^$1" "$machines/synced") + 3)); }

# has_files MACHINE [LIST]
has_files() {
  inside "$1" bash -euc 'while read -r name; do
      grep -qx " *$name" "/mnt/data/$name" || { echo "$name is lost" >&2; exit 1; }
    done' <<<"$(cat "${2:-$machines/synced}")"
}

sees_voters() { [ "$(inside "$1" holdfast cluster status --json | grep -c '"member": "voter"')" = "$2" ]; }
is_untouched() { [ -z "$(inside "$1" ls -A /etc/holdfast)" ] && ! inside "$1" systemctl is-enabled --quiet metad; }
with_wrong_secret() { s3_key=$s3_key-wrong by_install_page meta1 'holdfast init'; }

# invite MACHINE ARGUMENT...: all machines can read the result as shared/invitation.
invite() { inside "$1" holdfast invite "${@:2}" >"$machines/shared/invitation"; }
joins() { inside "$1" holdfast join shared/invitation; }
# changes_nothing MACHINE ARGUMENT...
changes_nothing() { inside "$1" holdfast "${@:2}" --json | grep -F '"changed":false'; }
joins_after_kills() {
  local seconds
  for seconds in 0.3 1 2; do inside "$1" timeout --signal KILL "$seconds" holdfast join shared/invitation; done
  joins "$1"
}
joins_without_bucket() {
  local status=0
  inside "$1" nft 'add table inet test; add chain inet test out { type filter hook output priority 0; };
    add rule inet test out tcp dport 9000 reject with tcp reset'
  joins "$1" || status=$?
  inside "$1" nft delete table inet test
  return "$status"
}

loses_metadata() {
  inside "$1" bash -euc 'systemctl stop metad; rm -r /var/lib/holdfast; systemctl start metad; holdfast cluster wait'
}
save_authority() { inside meta1 tar -C /etc/holdfast -c setup >"$machines/shared/setup.tar"; }
is_backed_up() {
  cp "$machines/synced" "$machines/backed-up"
  within 60 inside meta2 bash -euc 'mkdir -p past && holdfast mount data past --at latest -d
    trap "holdfast umount past" EXIT
    test -s "past/$0"' "$(tail -n 1 "$machines/backed-up")"
}

first_machine() {
  check "four machines with the package" new_machines "${nodes[@]}" client1
  check "wrong credentials fail" refused holdfast: with_wrong_secret
  check "a host name that does not resolve is named" refused 'does not resolve' inside meta1 \
    unshare --uts bash -c 'hostname nowhere && holdfast init data --bucket /tmp/refused'
  check "and install nothing" is_untouched meta1
  check "init" by_install_page meta1 'holdfast init'
  check "init again" by_install_page meta1 'holdfast init'
  start_writer meta1
  check "a writer runs" goes_on meta1
  check "a reboot" reboot meta1
  check "the volume is mounted again" within 120 inside meta1 systemctl is-active holdfast@data
  start_writer meta1
  check "init on another machine names --restore" refused 'init --restore' by_install_page meta2 'holdfast init'
}

growth() {
  check "an invitation" invite meta1 meta2.example.net
  check "only root reads it" test "$(stat -c %a "$machines/shared/invitation")" = 600
  check "no node joins without the bucket" refused 'cannot reach volume data' joins_without_bucket meta2
  check "the invitation is revoked" inside meta1 holdfast invite meta2.example.net --revoke
  check "a second revocation changes nothing" changes_nothing meta1 invite meta2.example.net --revoke
  check "and refused" refused revoked joins meta2
  check "nothing was installed" is_untouched meta2
  check "a new invitation" invite meta1 meta2.example.net
  check "it does not fit another address" refused 'no address of this machine' joins meta3
  check "and installs nothing there" is_untouched meta3
  check "the second node joins, after kills" joins_after_kills meta2
  check "its invitation serves no other machine" refused 'in use' joins meta3
  check "it does not vote" sees_voters meta1 1
  check "meta1 reaches the others" meta1_reaches_all
  check "two nodes and a client join" by_install_page meta1 'holdfast invite'
  check "three nodes vote" sees_voters client1 3
  check "doctor finds nothing wrong" within 30 inside client1 holdfast doctor
  check "the writer has gone on" goes_on meta1
  check "no other installation is overwritten" refused 'another installation' joins client1
}

# copy_key NAME MACHINE
copy_key() { inside meta1 scp -pq "/etc/holdfast/$1" "root@$2.example.net:/etc/holdfast/"; }
has_only_encrypted_backups() {
  local manifests=("$machines"/objects/my-bucket/backup-payroll/*/whole.json)
  [ -e "${manifests[0]}" ] && ! grep -L 'encrypted": true' "${manifests[@]}" | grep .
}
has_no_units() { inside "$1" bash -c '! find /etc/systemd/system /mnt | grep -E "holdfast|metad|/mnt/"'; }
runs_upkeep_elsewhere() { inside meta1 holdfast status data | grep -E 'meta[23].*, process'; }
hands_upkeep_over() {
  inside meta1 systemctl stop holdfast-upkeep && within 60 runs_upkeep_elsewhere &&
    inside meta1 systemctl start holdfast-upkeep
}
renews_by_itself() {
  inside meta1 bash -euc 'cd /etc/holdfast/setup/authority
    holdfast cert client client1 --dir . --days 3 >/dev/null
    scp -q client1.pem root@client1.example.net:/etc/holdfast/client.pem' &&
    inside client1 bash -euc 'systemctl is-active --quiet holdfast-renew.timer
      systemctl start holdfast-renew
      openssl x509 -checkend 60000000 -in /etc/holdfast/client.pem'
}
replaces_store_keys() {
  s3_key=${s3_key/TESTACCESS/TESTACCESS2}
  echo HOLDFASTTESTACCESS >"$machines/objects.disabled"
  by_install_page meta1 'holdfast init'
}

# mounts_with_token MACHINE: the blocks of docs/operate/tokens.md.
mounts_with_token() {
  inside meta1 bash -euc "$(printed 'install -d' tokens)" &&
    inside meta1 cat token >"$machines/shared/token" &&
    inside "$1" bash -euc "cp shared/token .
      $(printed 'holdfast mount --token-file' tokens)
      echo result >/work/result && holdfast umount /work" &&
    inside meta1 grep -q result /mnt/data/jobs/17/result
}

first_month() {
  check "another node runs the upkeep" hands_upkeep_over
  check "a second volume with keys" by_page security meta1 'init payroll'
  check "no node has made a plain backup of it" has_only_encrypted_backups
  check "no client mounts it without its key" refused 'lacks the data key' inside client1 holdfast attach payroll
  check "the client gets the key" copy_key payroll.key client1
  check "and mounts it" by_page security client1 'holdfast attach'
  check "a second attach changes nothing" changes_nothing client1 attach payroll
  check "the volume gets a separate backup key" inside meta1 bash -euc 'cd /etc/holdfast
    holdfast cert sealing-key >payroll-backup.key; holdfast init payroll --backup-key payroll-backup.key'
  check "a node leaves" inside meta3 holdfast leave --yes
  check "with its units and mount points" has_no_units meta3
  check "it is invited again" invite meta1 meta3.example.net
  check "it needs the backup key" refused 'lacks the backup key' joins meta3
  check "it gets that" copy_key payroll-backup.key meta3
  check "and joins without the data key" joins meta3
  check "a mounted volume is not removed" refused 'there first' inside meta1 holdfast detach payroll --destroy --yes
  check "the client detaches it" inside client1 holdfast detach payroll
  check "the volume is removed" inside meta1 holdfast detach payroll --destroy --yes
  check "with its backups" test -z "$(find "$machines/objects/my-bucket" -type f -path '*/backup-payroll/*')"
  check "a second removal changes nothing" changes_nothing meta1 detach payroll --destroy --yes
  check "a user" inside meta1 useradd ann
  check "gets a directory and snapshots" by_install_page meta1 'install -d'
  check "and writes there" inside meta1 runuser -u ann touch /mnt/data/ann/file
  check "a certificate renews itself" renews_by_itself
  check "the client leaves" inside client1 holdfast leave --yes
  check "without a trace in systemd" has_no_units client1
  check "a second leave changes nothing" changes_nothing client1 leave --yes
  check "it is invited as a proxy" invite meta1 --proxy client1.example.net
  check "and joins" joins client1
  check "a token opens a directory through it" mounts_with_token meta3
  check "the proxy leaves" inside client1 holdfast leave --yes
  check "and takes its unit along" has_no_units client1
  check "it gets another invitation" invite meta1 --client client1
  check "and is back" joins client1
  check "init takes new keys of the store" replaces_store_keys
  check "the writer uses them" goes_on meta1
}

keeps_first_key() { inside meta1 scp -pq /etc/holdfast/node.{pem,key} root@client1.example.net: && uses_first_key; }
uses_first_key() { inside client1 holdfast access list --tls-cert node.pem --tls-key node.key; }

losses() {
  start_writer client1
  check "the first node comes back without its metadata" loses_metadata meta1
  check "its key is an administrator's" keeps_first_key
  check "the first machine is destroyed" destroy meta1
  check "the client's writer goes on" goes_on client1
  check "doctor names it" refused 'availability at risk: the node at meta1' inside client1 holdfast doctor
  check "no synced file is lost" has_files meta3
  check "a new machine of the same name" new_machines meta1
  check "another node invites" invite meta2 meta1.example.net
  check "the new machine joins" joins meta1
  check "the key of the lost one is revoked" within 60 refused revoked uses_first_key
  check "another node is destroyed" destroy meta3
  check "and removed" inside meta2 holdfast invite meta3.example.net --remove
  check "two nodes vote" sees_voters meta2 2
  check "the backup has followed" is_backed_up
  check "all machines are lost" destroy meta1 meta2 client1
  check "a new machine" new_machines client1
  check "init --restore" by_page failures client1 --restore --yes --advertise localhost
  check "the files are back" has_files client1 "$machines/backed-up"
  check "a loopback address does not grow" refused 'Another address' invite client1 meta2.example.net
  check "a last change" inside client1 bash -c 'echo last >/mnt/data/last'
  check "the installation is put aside" by_page nodes client1 'aside='
  check "and restored with another address" by_page failures client1 --restore --yes
  check "the last change is there" inside client1 grep -q last /mnt/data/last
}

run_init() {
  check "the package" make_package
  check "an S3 server" start_s3
  first_machine
  growth
  first_month
  losses
}
