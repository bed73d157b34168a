#!/usr/bin/env bash
# The manual's whole path on real object stores, and their bad days: a crash, a full store, a rotten object.
#
#   tests/suites/stores.sh [short] [KIND...]     KIND: apache, ceph, minio, seaweedfs, garage; all of them by default
#
# `short` takes Apache and Ceph by default, and fewer objects. Needs root. Installs those two from Debian, and the
# others from conda-forge with micromamba. A store that cannot be installed is a failure. Ends with "N passed, N
# failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
. "$root/tests/stores/real.sh"

kinds=(apache ceph minio seaweedfs garage)
is_short=
# More than the 1000 of one page of a listing.
objects=1100
if [ "${1:-}" = short ]; then
  kinds=(apache ceph)
  is_short=1
  objects=40
  shift
fi
[ $# = 0 ] || kinds=("$@")
# Not below the checkout, which Apache's user may be unable to enter.
top=$(mktemp -d)
chmod 755 "$top"
store=$top/none

# The command also fails if a container of another suite has a copy of the mount.
detach() { timeout 20 holdfast umount "$1" || ! mountpoint -q "$1"; }

unmount_all() {
  local dir
  for dir in "$top"/*/mnt-*; do
    if mountpoint -q "$dir"; then detach "$dir" || umount --lazy "$dir"; fi
  done
}

clean_up() {
  trap '' INT TERM PIPE
  unmount_all
  remove_store
  cluster_stop
  rm -rf --one-file-system "$top"
}

# quietly COMMAND...: shows the output only of a command that fails.
quietly() {
  "$@" >"$top/output" 2>&1 && return
  tail -n 20 "$top/output"
  return 1
}

# attach VOLUME NAME: mounts the volume at $store/mnt-NAME.
attach() { mkdir -p "$store/mnt-$2" && holdfast mount "$1" "$store/mnt-$2" -d --log "$work/$kind-$2.log"; }

# has VOLUME PATH: a new mount, which has nothing in its cache, shows the same as the local copy.
has() {
  attach "$1" new || return
  diff --recursive "$store/local/$2" "$store/mnt-new/$2"
  local status=$?
  detach "$store/mnt-new" && return $status
}

# noise PATH BYTES: makes a local file.
noise() { head --bytes "$2" /dev/urandom >"$store/local/$1"; }
save() { cp --recursive "$store/local/$1" "$store/mnt-main/"; }

objbench() {
  holdfast objbench "${flags[@]}" --bucket "$url/home" --big-object-size 8MiB --small-objects "$objects"
}

wrong_keys_are_refused() {
  ! AWS_SECRET_ACCESS_KEY=wrong-secret WEBDAV_PASSWORD=wrong-password \
    holdfast format "$kind" "${flags[@]}" --bucket "$url/home" 2>"$store/said" || return
  cat "$store/said"
  grep -q credentials "$store/said" && ! grep -q 'tried .* times' "$store/said"
}

# Blocks are small, so that one file has many objects.
files() {
  holdfast format "$kind" "${flags[@]}" --bucket "$url/home" --block-size 64KiB --inline-max 0 --trash-days 0 || return
  mkdir -p "$store/local/tree/sub dir"
  noise tree/large $((objects << 16))
  noise 'tree/sub dir/Büro' 1000
  attach "$kind" main && save tree && has "$kind" tree
}

# What `format` has found out. Ceph 16 verifies a signed body and no CRC, so it gets no option.
upload_options() {
  local found
  found=$(holdfast status "$kind" --json | grep -oE 'atomic_puts|crc64nvme|unsigned_payload' | xargs)
  echo "recorded: $found"
  case $kind in
    apache) [ "$found" = atomic_puts ] ;;
    ceph) [ -z "$found" ] || [[ $(radosgw --version) != *'version 16.'* ]] ;;
    *) [ "$found" = 'crc64nvme unsigned_payload' ] ;;
  esac
}

checks() { holdfast fsck "$kind" --deep && holdfast gc "$kind" --delete && holdfast fsck "$kind"; }

backup() {
  holdfast backup "$kind" && holdfast restore "$kind" --as "$kind-copy" && has "$kind-copy" tree &&
    within 90 holdfast destroy "$kind-copy" --confirm "$kind-copy"
}

replica() {
  local place=("${flags[@]}" --bucket "$url/far/Büro daten")
  holdfast replica add "$kind" far "${place[@]}" && holdfast backup "$kind" --replica far &&
    holdfast fsck "$kind" --deep && holdfast backup "$kind" --list "${place[@]}" | grep . || return
  [ "$kind" = apache ] || holdfast status "$kind" --json | grep -F "utf8+$url"
}

export_and_import() {
  local place=("${flags[@]}" --bucket "$url/far/plain-$kind")
  holdfast export "$kind" /tree "${place[@]}" || return
  # Apache's ETag changes once, a second after a write.
  sleep 1
  cp --recursive "$store/local/tree" "$store/local/imported"
  holdfast import "$kind" /imported "${place[@]}" && has "$kind" imported
}

# The store is killed between two writes of a file, and is away while the rest waits for its upload.
crash_under_writes() {
  local writer
  noise during 4000000
  {
    head --bytes 2000000 && touch "$store/begun" && within 60 test -e "$store/crashed" && cat
  } <"$store/local/during" | dd of="$store/mnt-main/during" bs=64K conv=fsync &
  writer=$!
  within 60 test -e "$store/begun"
  crash front
  touch "$store/crashed"
  sleep 2
  "serve_$kind" && wait $writer && has "$kind" during
}

# The program gets ENOSPC, and the data that the mount has accepted is saved when there is room again.
full() {
  local status=0
  noise accepted 60000
  "fill_$kind" || return
  save accepted 2>"$store/said"
  grep 'No space left' "$store/said" || { cat "$store/said"; status=1; }
  "free_$kind" && within 90 has "$kind" accepted && return $status
}

# Only a directory has the second copy, because the damage hits all copies in the store.
rot() {
  noise victim 60000
  save victim && holdfast replica add "$kind" near --storage file --bucket "$store/near" &&
    holdfast backup "$kind" --replica near && holdfast config "$kind" --option retry_deadline_ms=3000 || return
  python3 "$root/tests/stores/rot.py" "$store/local/victim" "$store/data" || return
  ! holdfast fsck "$kind" --deep >"$store/said" 2>&1 || return
  cat "$store/said"
  grep -q /victim "$store/said" && holdfast fsck "$kind" --deep --repair && has "$kind" victim
}

# put_setting NAME XML: changes a setting of the bucket.
put_setting() {
  signed "home?$1=" --request PUT --data-binary "$2" --header 'content-type: application/xml' \
    --header "content-md5: $(printf %s "$2" | openssl md5 -binary | base64)"
}

# warns_of ACTION: whether fsck reports a lifecycle rule with this action.
warns_of() {
  local rule="<Rule><ID>age</ID><Status>Enabled</Status><Filter><Prefix></Prefix></Filter>$1</Rule>"
  put_setting lifecycle "<LifecycleConfiguration>$rule</LifecycleConfiguration>" || return 2
  holdfast fsck "$kind" 2>&1 | tee "$store/said"
  grep -q 'deletes objects by their age' "$store/said"
}

bucket_settings() {
  put_setting versioning '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>' || return
  warns_of '<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>'
  [ $? = 1 ] && warns_of '<Expiration><Days>30</Days></Expiration>' && grep -q 'keeps old versions' "$store/said"
}

starts() { "install_$kind" && choose_ports && "create_$kind"; }

try_store() {
  local before=$failed
  store=$top/$kind
  mkdir -p "$store/local"
  check "$kind: starts" quietly starts
  [ "$failed" = "$before" ] || return
  check "$kind: objbench" quietly objbench
  check "$kind: wrong keys are refused without a retry" quietly wrong_keys_are_refused
  check "$kind: files on two mounts" quietly files
  check "$kind: options for uploads" quietly upload_options
  check "$kind: fsck and gc" quietly checks
  check "$kind: backup and restore" quietly backup
  check "$kind: a replica" quietly replica
  check "$kind: export and import" quietly export_and_import
  check "$kind: a crash under writes" quietly crash_under_writes
  if declare -F "fill_$kind" >/dev/null; then check "$kind: a full store" quietly full; fi
  if [ "$kind" = ceph ] || [ "$kind" = minio ]; then check "$kind: lifecycle rules" quietly bucket_settings; fi
  if [ "$kind" != ceph ] || [ -z "$is_short" ]; then check "$kind: a rotten object" quietly rot; fi
}

cluster_start
trap clean_up EXIT
trap 'exit 1' INT TERM
. "$DEMO_DIR/env"
HOLDFAST_CLUSTER=$(cut -d/ -f3 <<<"$HOLDFAST_META")
export HOLDFAST_CLUSTER
for kind in "${kinds[@]}"; do
  try_store
  unmount_all >/dev/null
  remove_store
  for log in "$store"/*.log; do cp "$log" "$work/$kind-${log##*/}"; done
done
finish
