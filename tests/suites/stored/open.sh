#!/usr/bin/env bash
# Opens one kind of fixture as its owner would after an upgrade, and compares all files with its manifests.
# tests/fixtures/README.md says what each kind contains.
#
#   isolate.sh DIR BIN /tmp/tests/suites/stored/open.sh KIND        DIR/holdfast-released is the fixture
# shellcheck source=tests/suites/stored/lib.sh
. "$(dirname "$0")/lib.sh"

objects=(--storage file --bucket "$top/objects")
replica=(--storage file --bucket "$top/replica")
cache=(--cache-dir "$top/cache" --free-space-ratio 0.01)
# By default, the read of a staged block that is lost fails only after ten minutes.
stage=("${cache[@]}" --writeback --stage-size 1GiB --stage-wait 60)

# shows MANIFEST VOLUME [FLAG...]: mounts the volume, and compares it.
shows() {
  mount_volume "${@:2}"
  manifest compare "$1" "$mnt"
  unmount
}

# restores MANIFEST FLAG...: restores the volume `data` in a new cluster, and compares it.
restores() {
  lose_nodes
  holdfast restore data --yes "${@:2}"
  shows "$1" data
}

# uploads_stage MANIFEST VOLUME [FLAG...]: the second mount has no cache, so it sees only what has reached the store.
uploads_stage() {
  mount_volume "${@:2}" "${stage[@]}"
  manifest compare "$1" "$mnt"
  sync "$mnt"
  unmount
  shows "$@" --stage-wait 0
}

# The past is read after a new backup and a collection, which must both respect the pin.
keeps_pinned_moment() {
  holdfast backup data
  holdfast gc data --delete
  shows past.json data --at "$(cat moment)"
}

# start_init DIR [FLAG...]
start_init() {
  local key=(--backup-key "$top/backup.key")
  # An encrypted volume derives the key of its backups.
  [ ! -e "$top/key" ] || key=(--encrypt-key "$top/key")
  serve init holdfast init data --dir "$top/$1" --bucket "$top/objects" "${key[@]}" "${@:2}"
  await mountpoint "$1/mnt/data"
  unset HOLDFAST_CLUSTER
  HOLDFAST_ENV_FILE=$top/$1/client.env
}

# Brings the volume of `init` back from its bucket, in another directory.
reinstalls() {
  stop_servers
  # The installation has added backups of today's version.
  rm -r objects
  mv objects-as-found objects
  HOLDFAST_ENV_FILE=''
  start_init new --restore --yes
  manifest compare manifest.json new/mnt/data
}

# ---- the kinds of stored-0.2-0.8.tar.xz and stored-0.9.tar.xz --------------------------------------------------------

sealed() {
  export HOLDFAST_ENCRYPT_KEY=$top/key
  start_nodes 3
  uploads_stage manifest.json data
  restores backup.json "${objects[@]}"
}

imported() {
  start_nodes 3
  shows manifest.json data
  restores backup.json "${objects[@]}"
}

watched() {
  start_nodes 3
  mount_volume data
  manifest compare manifest.json "$mnt"
  manifest compare snapshots.json "$mnt/.snapshots"
  { lsattr "$mnt"/{fixed,grows} | sed "s|$mnt|$top/mnt|" && changes data --since oldest; } | diff beside -
  unmount
  restores backup.json "${objects[@]}"
}

replicated() {
  start_nodes 3
  shows manifest.json data
  restores manifest.json "${objects[@]}"
  rm -r objects
  restores manifest.json "${replica[@]}"
}

pinned() {
  start_nodes 3
  shows manifest.json data
  keeps_pinned_moment
}

installed() {
  cp -a objects objects-as-found
  start_init home
  manifest compare manifest.json home/mnt/data
  keeps_pinned_moment
  reinstalls
}

tokens() {
  cp -a objects objects-as-found
  start_init home --proxy
  manifest compare manifest.json home/mnt/data
  lsattr -d home/mnt/data/scratch | grep '^s'
  await mount_token live.token
  seq 100000 | cmp - "$mnt/result"
  unmount
  if mount_token revoked.token 2>/tmp/refusal.log; then die "the revoked token opens its directory"; fi
  # The cluster forgets a token a day after its end.
  grep -E 'the token is (revoked|unknown)' /tmp/refusal.log
  keeps_pinned_moment
  reinstalls
}

mount_token() { HOLDFAST_ENV_FILE='' holdfast mount --token-file "$1" "$mnt" -d --log /tmp/mount.log; }

scheduled() {
  local volume=home/mnt/data snapshot
  snapshot=.snapshots/$(cat snapshot)
  cp -a objects objects-as-found
  start_init home
  manifest compare manifest.json "$volume"
  manifest compare snapshot.json "$volume/$snapshot"
  keeps_pinned_moment
  # The moment is some seconds after the pinned backup, and no backup says that nothing changed in between.
  if holdfast undo "$volume/overwritten" --at "$(cat moment)" --dry-run 2>/tmp/refusal.log; then
    die "undo takes an earlier state for the moment"
  fi
  local saved
  saved=$(sed -n 's/.* before it with --at \([^ ,]*\).*/\1/p' /tmp/refusal.log)
  holdfast undo "$volume/overwritten" --at "$saved" --to "$volume/back"
  seq "$(head -n 1 "$volume/back")" 300000 | cmp - "$volume/back"
  holdfast untrash "$volume/user/gone"
  seq 50000 | cmp - "$volume/user/gone/sub/link"
  [ "$(stat -c %h:%u "$volume/user/gone/file")" = 2:1700 ]
  reinstalls
  manifest compare snapshot.json "new/mnt/data/$snapshot"
}

# ---- the kinds of write.sh -------------------------------------------------------------------------------------------

staged() {
  start_nodes 1
  uploads_stage plain.json plain
  uploads_stage sealed.json sealed --encrypt-key key
}

# Without objects, all bytes come from the cache.
cached() {
  find objects -path '*/chunks/*' -type f -delete
  start_nodes 1
  shows plain.json plain "${cache[@]}"
  shows sealed.json sealed "${cache[@]}" --encrypt-key key
}

dumped() {
  start_nodes 1
  loads plain.jsonl plain.json
  loads plain.jsonl.gz plain.json
  loads files.jsonl.zst files.json
  loads sealed.jsonl sealed.json --encrypt-key key
}

# loads DUMP MANIFEST [KEY FLAG...]
loads() {
  lose_nodes
  holdfast load data "$1" "${objects[@]}" --yes "${@:3}"
  shows "$2" data "${@:3}"
}

# An export deletes only objects whose marks it knows.
exported() {
  start_nodes 1
  mount_volume data
  manifest compare data.json "$mnt"
  rm "$mnt/removed"
  holdfast export data / --storage file --bucket "$top/export" --delete | tee /tmp/export.log
  diff --recursive "$mnt" export
  grep '^0 files written' /tmp/export.log
  unmount
}

followed() {
  start_nodes 1
  shows data.json data
  changes data --cursor-file cursor | diff unseen -
}

restored() {
  export HOLDFAST_ENCRYPT_KEY=$top/key HOLDFAST_BACKUP_KEY=$top/backup.key
  start_nodes 1
  shows data.json data
  restores data.json "${objects[@]}"
  rm -r objects
  shows data.json data --at latest "${replica[@]}"
  restores data.json "${replica[@]}"
}

credentials() {
  start_nodes 1 --secrets-key secrets.key
  start_gateway
  shows data.json data
}

loaded() {
  start_nodes 1
  shows lz4.json lz4
  shows zstd.json zstd
  shows aes.json aes --encrypt-key key
  shows chacha.json chacha --encrypt-key key
}

"$1"
stop_servers
