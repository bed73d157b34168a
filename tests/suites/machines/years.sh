# shellcheck shell=bash
# A run of tests/suites/machines.sh, which sources this file: an installation by `holdfast setup` lives through an
# operator's procedures, in an order that a seed draws.
# A procedure that works alone may still destroy what an earlier one has left.
#
#   HOLDFAST_SEED=7 HOLDFAST_ROUNDS=2 tests/suites/machines.sh years    each procedure twice
#   PROCEDURES='move recover' tests/suites/machines.sh years            only these
#
# The volume and its backups are encrypted, and grants are enforced. client1 administers and writes. client2 may only
# read, with a certificate of its own. With odd seeds, holdfast-upkeep makes the backups, and checks every minute.

all_procedures='renew authority revoke secrets_key volume_key backup_key store_key replace resize move recover restore'
bucket=my-bucket
year=0
# Those of years_replica.sh.
all_procedures+=' replica region'

# ---- the machines of today -------------------------------------------------------------------------------------------

hosts() { local name; for name; do printf ' %s.example.net' "$name"; done; }
operator() { inside client1 bash -euc "$s3_key"$'\n'"$1"; }

to_client2() { operator "scp $1 root@client2.example.net:/etc/holdfast/"; }
client2_files=holdfast-setup/client2.example.net

# spread_setup [PATTERN]: runs `holdfast setup` again, and copies these files to all machines. Default: all files.
spread_setup() {
  local files=${1:-*}
  operator "holdfast setup $(hosts "${nodes[@]}")
    for node in $(hosts "${nodes[@]}"); do scp holdfast-setup/\$node/$files root@\$node:/etc/holdfast/; done
    cp holdfast-setup/client/$files /etc/holdfast/" && to_client2 "$client2_files/$files"
}

# ---- the load --------------------------------------------------------------------------------------------------------

# Replaces and extends 24 files, inline and in objects. /root/model gets the same changes. Any error ends it.
writer='until [ -e /run/rest ]; do
  name=$((RANDOM % 24)) how=conv=fsync
  ((RANDOM % 3)) || how="conv=fsync,notrunc oflag=append"
  head -c $((RANDOM % 2 ? 900 : 150000)) /dev/urandom >/run/data
  for dir in /root/model "$1"; do dd if=/run/data of="$dir/$name" bs=1M $how status=none; done
  touch /run/wrote; sleep 0.3
done'
writer_pid=

has_written() { inside client1 rm -f /run/wrote && within 90 inside client1 test -e /run/wrote; }
load_begins() {
  inside client1 rm -f /run/rest
  inside client1 bash -euc "RANDOM=$((seed + year)); $writer" bash "$mount/years" &
  writer_pid=$!
  has_written
}
load_ends() { has_written && inside client1 touch /run/rest && wait "$writer_pid"; }

# ---- certificates and keys -------------------------------------------------------------------------------------------

do_renew() { spread_setup '*.pem'; }

nodes_restart() { all_nodes bash -euc 'holdfast cluster wait && systemctl restart metad'; }

# All machines trust both authorities, then get certificates of the new one, and then trust only that.
do_authority() {
  local step
  for step in \
    'holdfast cert authority --dir new-authority; cat new-authority/ca.pem >>holdfast-setup/authority/ca.pem' \
    'mv new-authority/ca.key holdfast-setup/authority/' \
    'mv new-authority/ca.pem holdfast-setup/authority/'; do
    operator "$step" && do_renew && sleep 10 || return 1
  done
  nodes_restart
}

do_revoke() {
  operator "mkdir -p stolen && cp $client2_files/client.{pem,key} stolen/" && thief_reads &&
    operator "holdfast cert revoke $client2_files/client.pem; rm holdfast-setup/authority/client2.example.net.key" &&
    do_renew && to_client2 "$client2_files/client.key"
}
thief_reads() {
  operator 'HOLDFAST_TLS_CERT=stolen/client.pem HOLDFAST_TLS_KEY=stolen/client.key holdfast status data'
}

# The nodes get the new key beside the old one. After the leader has encrypted the credentials again, the old one goes.
do_secrets_key() {
  local new old keys name
  new=$(operator 'holdfast cert sealing-key') || return 1
  old=$(inside meta1 bash -c "grep -ho '^[0-9a-fA-F]*' /etc/holdfast/secrets.key*" | xargs) || return 1
  for keys in "$new $old" "$new"; do
    operator "printf '%s\n' $keys | tee holdfast-setup/*/secrets.key* >/dev/null" || return 1
    for name in "${nodes[@]}"; do
      operator "scp holdfast-setup/$name.example.net/secrets.key* $name.example.net:/etc/holdfast/secrets.key
        holdfast cluster wait; ssh $name.example.net systemctl restart metad" || return 1
    done
    sleep 30
  done
}

# prepend_key FILE: puts a new key into its first line.
prepend_key() { operator "umask 077; holdfast cert sealing-key | cat - $1 >new.key; mv new.key $1"; }

do_backup_key() {
  prepend_key /etc/holdfast/backup.key && operator 'systemctl try-restart holdfast-upkeep'
}

do_volume_key() {
  local key=/etc/holdfast/data.key
  prepend_key $key && to_client2 $key && operator "holdfast config data --encrypt-key $key" &&
    operator "grep -m 1 '^[0-9a-f]' $key >new.key && cat new.key >$key" && to_client2 $key
}

do_store_key() {
  local old
  old=$(grep -o 'HOLDFASTTESTACCESS[0-9]*' <<<"$s3_key")
  s3_key=${s3_key/$old/HOLDFASTTESTACCESS$year}
  operator "holdfast keys replace $old" && sleep 10 &&
    echo "$old" >>"$machines/objects.disabled"
}

# ---- machines and buckets --------------------------------------------------------------------------------------------

scrap() { local name; power_off "$@" && for name; do rm "$machines/$name/disk.ext4"; done; }
buy() { power_on "$@" && reachable "$@"; }

do_replace() {
  local new=newmeta2
  [ "${nodes[1]}" = meta2 ] || new=meta2
  scrap "${nodes[1]}" && buy $new && replaces_second $new && nodes[1]=$new && spread_setup
}

# From three nodes to five, or back.
do_resize() {
  if [ ${#nodes[@]} = 3 ]; then
    buy meta4 meta5 && grows && nodes+=(meta4 meta5)
  else
    shrunk && scrap meta4 meta5 && nodes=("${nodes[@]:0:3}")
  fi && spread_setup
}

# The backups stay behind, and go with the old bucket.
do_move() {
  local old=$machines/objects/$bucket
  bucket=bucket-$year
  load_ends && operator 'systemctl stop holdfast@data' && mkdir "$machines/objects/$bucket" &&
    cp -r "$old"/data-* "$machines/objects/$bucket/" &&
    within 90 operator "holdfast config data --bucket http://minio.example.net:9000/$bucket" &&
    mv "$old" "$machines/left-$year" && operator 'systemctl start holdfast@data' && load_begins
}

# ---- disasters -------------------------------------------------------------------------------------------------------
# The writer rests during them: a mount with unsaved data would wait a minute for its lost cluster.

starts() { local name; for name; do inside "$name" systemctl start --no-block metad || return 1; done; }

rejoin() {
  local name count=1
  for name; do starts "$name" && within 120 has_voters $((++count)) || return 1; done
}

# The node that is left has missed a file, which a backup has.
do_recover() {
  local at=$(((seed + year) % ${#nodes[@]})) advice
  local left=${nodes[at]} others=("${nodes[@]:0:at}" "${nodes[@]:at+1}")
  load_ends && cluster_verified && inside "$left" systemctl stop metad &&
    operator "systemctl restart holdfast@data; head -c 150000 /dev/urandom | tee missed >$mount/missed
      holdfast backup data" && lose "${others[@]}" &&
    inside "$left" bash -euc "$recover --yes" && starts "$left" &&
    within 60 operator 'holdfast status data' && rejoin "${others[@]}" &&
    advice=$(operator 'holdfast fsck data' 2>&1) &&
    advice=$(grep -o 'holdfast restore [^`]*' <<<"$advice") &&
    operator 'systemctl restart holdfast@data; systemctl try-restart holdfast-upkeep' && load_begins &&
    operator "holdfast gc data --delete; $advice --path /missed" &&
    in_copy data-newer 'cmp missed /mnt/copy/missed'
}

do_restore() {
  load_ends && within 90 backup_is_right && lose "${nodes[@]}" && starts "${nodes[@]}" &&
    operator 'holdfast cluster wait' && restore_from "$bucket" && operator 'systemctl restart holdfast@data' &&
    load_begins
}

# ---- what must be true after each ------------------------------------------------------------------------------------

# in_copy VOLUME COMMAND: runs it while a restored volume is mounted, and destroys that volume.
in_copy() {
  operator "trap 'holdfast umount /mnt/copy || true; holdfast destroy $1 --confirm $1' EXIT
    holdfast mount $1 /mnt/copy -d; $2"
}
backup_is_right() {
  operator 'holdfast restore data --as copy' && in_copy copy 'diff -r model /mnt/copy/years'
}
backup_restores() {
  { within 90 backup_is_right || backup_is_right; } && operator 'holdfast status data' | grep '"backed_up": "' &&
    one_backup_runs
}

sums() { inside "$1" bash -euc "cd $2 && cksum *"; }
files_are_right() { diff <(sums client1 model) <(sums "$1" "$mount/years"); }

new_client_reads() {
  inside client2 mount "$mount" && files_are_right client2 && ! written client2 forbidden yes &&
    inside client2 holdfast umount "$mount" && ! thief_reads
}

# Without what the procedures change on purpose.
settings() {
  operator 'holdfast config data; holdfast access list data' | grep -vE '(data|backup)_key|"url"|"id"|verify_puts'
}

restart_changes_nothing() {
  nodes_restart && operator "holdfast cluster wait; systemctl restart holdfast@data holdfast-upkeep" &&
    files_are_right client1 && within 60 has_voters ${#nodes[@]} && settings | diff "$machines/settings" -
}

# ----------------------------------------------------------------------------------------------------------------------

first_year() {
  inside client2 holdfast umount "$mount" && operator 'systemctl stop holdfast@data' &&
    within 90 operator 'holdfast destroy data --confirm data' &&
    operator "holdfast cert sealing-key >/etc/holdfast/data.key
      holdfast format data --storage s3 --bucket http://minio.example.net:9000/$bucket \
        --encrypt-key /etc/holdfast/data.key
      holdfast setup $(hosts "${nodes[@]}") --client client2.example.net" && to_client2 /etc/holdfast/data.key &&
    operator "(umask 077; holdfast cert sealing-key >/etc/holdfast/backup.key)
      echo HOLDFAST_ENCRYPT_KEY=/etc/holdfast/data.key | tee -a {holdfast-setup/client,$client2_files}/client.env
      echo HOLDFAST_BACKUP_KEY=/etc/holdfast/backup.key >>holdfast-setup/client/client.env" && spread_setup &&
    operator "holdfast config data --keep-changes 1d --upload-limit 500M --option verify_puts=true
      holdfast access revoke data client
      holdfast access grant data client --admin
      holdfast access grant data client2.example.net --read-only
      holdfast access enforce data --yes
      systemctl start holdfast@data; mkdir model $mount/years /mnt/copy" &&
    backups_begin && settings >"$machines/settings"
}

backups_begin() {
  operator "echo UPKEEP_FLAGS=--check-every 1min --scrub-every 10min --exclude copy --exclude data-newer \
    >/etc/holdfast/upkeep.conf; systemctl enable --now holdfast-upkeep; holdfast volumes"
}
# Two would delete each other's backups.
one_backup_runs() { operator "pgrep -cf '^/usr/bin/holdfast (backup|upkeep)'" | grep -x 1; }

under_load() { load_begins && "$@" && load_ends; }

# As `check`, but the output is shown only after a failure, and nothing runs after that.
year_check() { [ "$failed" != 0 ] || check "year $year: $1" quietly "${@:2}"; }
quietly() { "$@" >"$machines/year.log" 2>&1 || { tail -n 40 "$machines/year.log"; false; }; }

drawn_procedures() {
  local name
  RANDOM=$seed
  for _ in $(seq "${HOLDFAST_ROUNDS:-1}"); do
    for name in ${PROCEDURES:-$all_procedures}; do echo "$RANDOM $name"; done
  done
}

# The installation is another one afterwards, so this run is the last one.
run_years() {
  local seed=${HOLDFAST_SEED:-$RANDOM} name order
  order=$(drawn_procedures | sort -n | cut -d ' ' -f 2 | xargs)
  say "years: HOLDFAST_SEED=$seed draws $order"
  year_check "keys, grants and backups" first_year
  for name in $order; do
    year=$((year + 1))
    year_check "$name" under_load "do_$name"
    year_check "all files are right" files_are_right client1
    year_check "a new client reads them, and nobody gains a right" new_client_reads
    year_check "the newest backup restores" backup_restores
    [ -z "$far_bucket" ] || year_check "the replica restores" replica_restores "$name"
    year_check "a restart changes nothing" restart_changes_nothing
  done
}
