# shellcheck shell=bash disable=SC2154
# The facts that the judge compares claims with. They come from files, systemd, the directory of the S3 server and
# restores, and never from a status that Holdfast reports.

objects=$machines/objects/my-bucket
# In the name and the content of each file.
name_marker=confidential-name
content_marker=confidential-content
files_count=0

# sync_files MACHINE VOLUME [DIR]: writes an inline file and one with an object, and records their checksums.
sync_files() {
  local bytes name
  for bytes in 600 100000; do
    name=$name_marker-$((++files_count))
    { echo "$content_marker" && head -c $bytes /dev/urandom; } >"$machines/content"
    at "$1" "dd of=${3:-/mnt/$2}/$name bs=1M conv=fsync status=none" <"$machines/content" ||
      verdict "$1 cannot write to volume $2" || return 1
    sha256sum <"$machines/content" | sed "s/-/$name/" >>"$machines/sums/$2"
  done
}

# has_synced_files MACHINE VOLUME [DIR]
has_synced_files() { at "$1" "cd ${3:-/mnt/$2}; sha256sum --check --quiet" <"$machines/sums/$2"; }

# Nodes other than meta1 get no key of the data.
should_mount() { [[ $1 = meta1 || $1 = client1 || -z ${data_keys[$2]:-} ]]; }

units_of() {
  local volume
  [ "$1" = client1 ] || printf '%s\n' metad holdfast-upkeep
  for volume in "${volumes[@]}"; do
    if should_mount "$1" "$volume"; then echo "holdfast@$volume"; fi
  done
}

runs_its_units() {
  local unit
  for unit in $(units_of "$1"); do
    inside "$1" systemctl is-active --quiet "$unit" || verdict "$unit does not run on $1" || return 1
    inside "$1" systemctl is-enabled --quiet "$unit" || verdict "$unit will not start when $1 boots" || return 1
    [[ $unit != *@* ]] || has_synced_files "$1" "${unit#*@}" || verdict "$unit on $1 lacks files" || return 1
  done
}

# Prints what an installation changes on a machine, except for the files that `leave` has put aside.
traces() {
  inside "$1" bash -c 'find /etc/systemd/system -name "holdfast*" -o -name "metad*"
    find /mnt -mindepth 1 -maxdepth 1
    find /etc/holdfast /var/lib/holdfast -type f ! -empty ! -path "*/left-*" 2>/dev/null
    pgrep --list-full --exact "metad|holdfast"'
}
has_no_traces() { [ -z "$(traces "$1")" ] || verdict "$1 has parts of an installation: $(traces "$1")"; }

bucket_takes_writes() {
  nsenter --net="/run/netns/$machines_tag-switch" curl --silent --show-error --fail --noproxy '*' --request PUT \
    --data probe "http://$machines_net.${machines_known[minio]}:9000/my-bucket/judge"
}

# Runs a command on the store's directory while no request is served.
with_store_paused() {
  local server status=0
  server=$(cat "$machines/minio.pid")
  kill -STOP "$server"
  "$@" || status=$?
  kill -CONT "$server"
  return "$status"
}

# A restore from the real bucket would become its owner.
copy_bucket() { rm -rf "$machines/objects/copy" && with_store_paused cp -a "$objects" "$machines/objects/copy"; }

# start_foreground VOLUME FLAGS: runs `init --dir` on the spare machine, and returns when it says that it is ready.
start_foreground() {
  with_store_keys "$spare" ": >trial.log
    holdfast init $1 --dir trial --storage s3 $2 >trial.log 2>&1 &
    echo \$! >trial.pid
    until grep -q HOLDFAST_ENV_FILE trial.log; do
      kill -0 \$! 2>/dev/null || { cat trial.log; exit 1; }
      sleep 0.1
    done"
}
# stop_foreground SIGNAL
stop_foreground() {
  at "$spare" "pid=\$(cat trial.pid); kill -$1 \$pid; while kill -0 \$pid 2>/dev/null; do sleep 0.1; done"
}

# Restores with no more than the operator was told to keep: the bucket, its credentials, and this volume's keys.
restores_on_spare() {
  local status=0
  copy_bucket && at "$spare" 'rm -rf --one-file-system trial keys' &&
    give_keys "$spare" "${backup_keys[$1]:-}" "${data_keys[$1]:-}" &&
    start_foreground "$1" "--bucket $store/copy --restore --yes $(key_flags "$1")" || return 1
  has_synced_files "$spare" "$1" "trial/mnt/$1" || status=$?
  stop_foreground TERM && return "$status"
}

# bucket_shows VOLUME TEXT: searches the copy of its objects and backups, also inside of compressed ones.
bucket_shows() {
  grep --quiet --text "$2" <(
    find "$machines/objects/copy/"{"backup-$1","$1"-*} -type f -print -exec zstd -qdcf {} + 2>/dev/null
  )
}

keeps_its_secrets() {
  [ -z "${backup_keys[$1]:-}${data_keys[$1]:-}" ] || ! bucket_shows "$1" "$name_marker" ||
    verdict "volume $1 has a key, but names are readable" || return 1
  [ -z "${data_keys[$1]:-}" ] || ! bucket_shows "$1" "$content_marker" ||
    verdict "volume $1 is encrypted, but contents are readable"
}

has_newer_backup() { [ -n "$(find "$objects/backup-$1" -type f -newer "$machines/content")" ]; }

# The meaning of "ready" and of "Nothing is wrong" for a volume. Backups lag by seconds, so a restore may be repeated.
is_protected() {
  sync_files meta1 "$1" || return 1
  within 150 has_newer_backup "$1" || verdict "the changes of volume $1 are not backed up" || return 1
  eventually copy_bucket && keeps_its_secrets "$1" || return 1
  eventually restores_on_spare "$1" || verdict "an empty machine cannot restore the files of volume $1" || return 1
  # The copy now has the new files. Without a key their names must be found, which proves that the search works.
  keeps_its_secrets "$1" || return 1
  [ -n "${backup_keys[$1]:-}${data_keys[$1]:-}" ] || bucket_shows "$1" "$name_marker" ||
    verdict "no name of volume $1 is readable"
}

# keep_certificate MACHINE: copies its files to the spare machine, where no command removes them.
keep_certificate() {
  inside "$1" tar -C /etc/holdfast -c . | at "$spare" 'rm -rf kept; mkdir kept; tar -C kept -x
    sed -i s,/etc/holdfast,/root/kept,g kept/client.env' && kept_certificate_works
}
kept_certificate_works() { at "$spare" 'HOLDFAST_ENV_FILE=/root/kept/client.env holdfast volumes'; }
kept_certificate_is_refused() { eventually refused revoked kept_certificate_works || verdict "$1 still has access"; }
