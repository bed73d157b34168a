#!/usr/bin/env bash
# Writes one kind of fixture with the programs of a release. tests/fixtures/stored.sh runs it, and open.sh has a
# function of the same name for each kind.
#
#   isolate.sh DIR BIN /tmp/tests/suites/stored/write.sh KIND
# shellcheck source=tests/suites/stored/lib.sh
. "$(dirname "$0")/lib.sh"

objects=(--storage file --bucket "$top/objects")
new_key() { (umask 077 && holdfast cert sealing-key >"$1"); }
# format VOLUME [FLAG...]
format() { mkdir -p objects && holdfast format "$1" "${objects[@]}" "${@:2}"; }

# fill NAME: makes a directory with each type of file, with inline data, and with objects.
fill() (
  mkdir "$mnt/$1"
  cd "$mnt/$1"
  seq 13000 >object
  echo "inline in $1" >inline
  echo other >$'name with \xff and\nline'
  touch empty
  seq 300 | dd of=holes bs=1M seek=2 status=none
  seq 14000 >overwritten
  echo patch | dd of=overwritten bs=1000 seek=30 conv=notrunc,fsync status=none
  mkdir -m 2750 directory
  ln object directory/link
  ln -s ../inline directory/symlink
  mkfifo fifo
  mknod device c 1 3
  chown 1000:50 inline
  setfattr -n user.colour -v 0x00ff object
  setfacl -m u:1000:rx,d:g:50:rw directory
  sync .
)

# record VOLUME NAME [FLAG...]: fills the directory NAME, and writes the manifest VOLUME.json.
record() {
  mount_volume "$1" "${@:3}"
  fill "$2"
  manifest write "$1.json" "$mnt"
  unmount
}

# Two volumes, one of them encrypted. Each mount is killed while its stage has the only copy of a file.
staged() {
  start_nodes 1
  new_key key
  format plain
  format sealed --encrypt-key key --compress lz4
  stage plain
  stage sealed --encrypt-key key
}

stage() {
  local nodes=("${servers[@]}")
  servers=()
  serve mount holdfast mount "$1" "$mnt" --no-take-over --writeback --cache-dir "$top/cache" --stage-size 1GiB \
    --free-space-ratio 0.01 "${@:2}"
  await mountpoint "$mnt"
  fill uploaded
  mv objects away
  touch objects
  seq 20000 >"$mnt/staged"
  manifest write "$1.json" "$mnt"
  # An fsync would wait for the store. Meanwhile the mount commits the file by itself.
  sleep 5
  # shellcheck disable=SC2046
  kill -KILL $(pgrep -P "${servers[0]}") "${servers[0]}"
  wait "${servers[0]}" || true
  umount --lazy "$mnt"
  rm objects
  mv away objects
  servers=("${nodes[@]}")
}

# Two volumes, one of them encrypted, and a cache with all their blocks.
cached() {
  local cache=(--cache-dir "$top/cache" --free-space-ratio 0.01)
  start_nodes 1
  new_key key
  format plain --inline-max 0 --compress lz4
  format sealed --inline-max 0 --encrypt-key key
  record plain files
  record sealed files --encrypt-key key
  mount_volume plain "${cache[@]}"
  holdfast warmup "$mnt"
  unmount
  mount_volume sealed "${cache[@]}" --encrypt-key key
  holdfast warmup "$mnt"
  unmount
}

# Two volumes, one of them encrypted, and their dumps in each form.
dumped() {
  start_nodes 1
  new_key key
  format plain
  format sealed --encrypt-key key --compress zstd
  record plain files
  record sealed files --encrypt-key key
  holdfast dump plain plain.jsonl
  holdfast dump plain plain.jsonl.gz
  holdfast dump plain --path /files --compress --output files.jsonl.zst
  holdfast dump sealed sealed.jsonl
  mount_volume plain
  manifest write files.json "$mnt/files"
  # That directory is the root of its dump.
  sed -i '1s/"ino": [0-9]*/"ino": 1/' files.json
  unmount
}

# A volume, and an export of it. The marks of its objects are extended attributes.
exported() {
  start_nodes 1
  format data
  mount_volume data
  seq 13000 >"$mnt/kept"
  echo removed >"$mnt/removed"
  mkdir export
  holdfast export data / --storage file --bucket "$top/export"
  manifest write data.json "$mnt"
  unmount
}

# A change log, and the cursor file of a reader that has seen a part of it.
followed() {
  start_nodes 1
  format data
  holdfast config data --keep-changes 3650d
  record data seen
  changes data --since oldest --cursor-file cursor >/dev/null
  record data unseen
  cp cursor /tmp/cursor
  changes data --cursor-file /tmp/cursor >unseen
}

# An encrypted volume that was restored and then written to, so it has two keystreams. It has a replica.
restored() {
  start_nodes 1
  new_key key
  new_key backup.key
  format data --encrypt-key key --compress zstd
  record data before --encrypt-key key
  holdfast backup data --key backup.key
  lose_nodes
  holdfast restore data "${objects[@]}" --key backup.key --yes
  record data after --encrypt-key key
  mkdir replica
  holdfast replica add data far --storage file --bucket "$top/replica"
  holdfast backup data --key backup.key
  holdfast backup data --key backup.key --replica far
}

# A volume in S3, whose credentials the node has encrypted.
credentials() {
  new_key secrets.key
  start_nodes 1 --secrets-key secrets.key
  format store
  start_gateway
  AWS_ACCESS_KEY_ID=fixture AWS_SECRET_ACCESS_KEY=secret-of-the-fixture \
    holdfast format data --storage s3 --bucket http://127.0.0.1:24009/store --region us-east-1
  record data files
}

# Volumes that were loaded from JuiceFS and then written to: compressed, with hashed names, and encrypted.
loaded() {
  local volume bucket=(--storage file --bucket "$top/bucket" --yes)
  start_nodes 1
  new_key key
  tar -xf /tmp/tests/fixtures/juicefs-packed.tar.gz
  tar -xf /tmp/tests/fixtures/juicefs-sealed.tar.gz
  for volume in lz4 zstd; do
    holdfast load "$volume" "$volume.json" "${bucket[@]}"
    record "$volume" files
  done
  for volume in aes chacha; do
    JFS_RSA_PASSPHRASE=fixture holdfast load "$volume" "$volume.json" "${bucket[@]}" \
      --encrypt-rsa-key "$volume.pem" --encrypt-key key
    rm "$volume.pem"
    record "$volume" files --encrypt-key key
  done
}

"$1"
stop_servers
