# shellcheck shell=bash
# The tests of past.rs: mounts of past moments. scenes.sh has their functions.

at_home=(--storage file --bucket home)
# alone COMMAND...: runs it on a machine that knows no cluster.
alone() { HOLDFAST_META=myvolume "$@"; }
now() { date -u +%FT%TZ; }
holds() { find home -name 'held-*-reader*' | wc -l; }
is_same() { test -z "$(rsync --dry-run --itemize-changes --checksum --delete -aHAX "$1/" "$2/" | tee /dev/stderr)"; }
server_of() { python3 -c 'import json, sys; print(json.load(sys.stdin)["Pid"])' <"$1/.config"; }

a_past_moment_has_every_kind_of_file_and_writes_only_its_hold() {
  holdfast cert sealing-key >key; holdfast cert sealing-key >backup.key
  export HOLDFAST_ENCRYPT_KEY=$PWD/key HOLDFAST_BACKUP_KEY=$PWD/backup.key
  holdfast format ${local:?} home --block-size 256KiB --compress zstd --encrypt-key key --trash-days 1
  mounted a --no-bgjob; mkdir model a/dir source; write large; seq 9000 >source/object
  echo small >a/dir/small; ln a/dir/small a/link; ln -s dir a/symlink; truncate -s 9M a/sparse; mkfifo a/fifo
  setfacl -m u:4001:r a/large; setfattr -n user.tag -v one a/dir; echo removed >a/removed; rm a/removed
  sqlite3 a/db 'create table t(x); insert into t values (7)'
  holdfast import /imported --storage file --bucket "$PWD/source"
  holdfast clone a/dir a/clone; holdfast snapshot a/dir --label daily --keep 1; holdfast backup
  find home -type f | sort >objects
  works mounted b --at latest --cache-dir "$PWD/cache"; says 'as it was at 20'
  alone mounted c --at latest "${at_home[@]}"
  test "$(holds)" = 2; holdfast backup --list | grep 'held by a reader'
  for point in b c; do
    is_same a $point; is_same a/.trash $point/.trash; grep small $point/dir/.snapshots/*/small
    fails 1 touch $point/new; says 'Read-only'; df $point; holdfast summary $point
    flock $point/large sh -c "! flock -n $point/large true"; test "$(sqlite3 $point/db 'select x from t')" = 7
    holdfast umount $point
  done
  find home -type f | sort | diff objects -
  HOLDFAST_BACKUP_KEY='' fails 1 mounted b --at latest; says --backup-key
  HOLDFAST_ENCRYPT_KEY=$PWD/backup.key fails 1 mounted b --at latest; says 'the one that it had at'
  test "$(holds)" = 0
}

a_past_mount_keeps_its_state_and_its_backup_through_hand_overs() {
  formatted; mounted a; write one; holdfast backup; mounted b --at latest
  rm a/one; echo new >a/two; holdfast backup --keep 1; holdfast gc --delete
  holdfast remount b --cache-size 64M; fails 2 holdfast remount b --at "$(now)"
  grep -q 'taking over needs Linux' b.log || kill -9 "$(server_of b)"
  diff -r model b; test "$(holds)" = 1
  holdfast umount b; holdfast backup --keep 1; test "$(holdfast backup --list | wc -l)" = 1
}

a_wrong_time_or_two_histories_get_advice() {
  formatted; fails 1 mounted b --at latest; says 'found no backup'
  holdfast backup
  fails 1 mounted b --at 2020-01-01; says 'the oldest backup is of'
  fails 1 mounted b --at 2999-01-01; says 'in the future'
  fails 2 mounted b --at yesterday; fails 2 mounted b "${at_home[@]}"; says 'need --at'
  second_cluster
  local -x HOLDFAST_META=holdfast://$SECOND/myvolume
  holdfast restore ${local:?} home --yes; holdfast backup
  mounted a --at latest
  fails 1 mounted b --at latest "${at_home[@]}"; says 'several histories'
  mounted b --at latest "${at_home[@]}" "$(grep -o -- '--of-cluster \w*' said | sed -n '1s/ /=/p')"
}

a_lost_or_damaged_object_of_the_past_gives_an_error() {
  formatted; mounted a; write one two three; holdfast backup
  damage "$(block home 4)"; rm "$(block home 1)"
  mounted b --at latest; unreadable b/one; unreadable b/two; cmp model/three b/three; holdfast umount b
  local parts=(home/backup-*/*/part-*)
  damage "${parts[0]}"; fails 1 mounted b --at latest; says checksum
  rm "${parts[0]}"; fails 1 mounted b --at latest; says 'is missing'
  test "$(holds)" = 0
}

the_page_on_the_past_works_as_printed() {
  holdfast format --storage s3 --bucket "$S3/my-bucket"
  mounted a; mkdir model; points+=("$PWD/then"); write report.pdf; holdfast backup; rm a/report.pdf
  local time printed=$TESTS/suites/recipes/printed.sh
  time=$(now)
  # The scene has the credentials of its store.
  { "$printed" use/undo 'cp -a /mnt/then/' && "$printed" use/undo '--at latest'; } >printed
  sed "/^export AWS/d; s#http://minio.example.net:9000#$S3#; s#mount data #mount myvolume #; s#/mnt/data#a#; s#/mnt/##
    s#2026-12-14 18:00#$time#" printed | HOLDFAST_CLUSTER=$(cut -d / -f 3 <<<"$HOLDFAST_META") bash -eux
  diff -r model a
  holdfast export / --storage file --bucket "$PWD/copy" --at latest; cmp model/report.pdf copy/report.pdf
}
