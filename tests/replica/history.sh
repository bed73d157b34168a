# shellcheck shell=bash
# The tests of history.rs. They use the functions of scenes.sh and owners.sh.

newest() { holdfast backup --list "$@" | tail -n 1 | cut -d ' ' -f 1; }
oldest_object() { find "$1/backup-myvolume" -name "$2" | sort | sed -n 1p; }
has_deleted() { test "$(shows deleted_slices)" = "$1"; }
is_green() { works holdfast volumes && ! says 'myvolume: '; }
status_says() { works holdfast volumes; says "$1"; }
# Leaves a pinned backup with the file `one`, which the volume no longer has.
pin_one() {
  holdfast config --keep-hourly 1; write one; holdfast backup
  pinned=$(newest); holdfast backup --pin "$pinned"
  rm a/one; eventually has_deleted 1
}
scratch() { echo scratch >a/scratch; "$@"; rm a/scratch; eventually has_deleted 2; }
on_second() { export HOLDFAST_META=holdfast://$SECOND/myvolume; second_cluster; }
stop_node() { kill "${node:?}"; wait "$node"; }

a_pin_reaches_the_replica_and_costs_only_what_it_names() {
  holdfast cert sealing-key >key; export HOLDFAST_BACKUP_KEY=$PWD/key
  begin; pin_one; scratch copy; has_blocks far 4
  holdfast backup; copy; has_blocks far 3; eventually has_blocks home 3
  reads_right --at "$pinned"; reads_right --at "$pinned" --replica far; holdfast fsck --deep
  works env -u HOLDFAST_BACKUP_KEY holdfast fsck; says 'pass --key'
  holdfast backup --unpin "$pinned"; holdfast backup; copy
  has_blocks far 0; eventually has_blocks home 0
}

the_services_copy_a_new_pin_and_free_what_it_does_not_name() {
  is_copied() { works holdfast backup --list --replica far && says '(pinned)'; }
  begin; follow; caught_up; pin_one; scratch true; caught_up; follow_primary
  eventually has_blocks home 3; eventually is_copied; reads_right --at "$pinned" --replica far
}

backups_that_begin_together_in_two_buckets_get_different_names() {
  begin
  for _ in 1 2 3; do
    holdfast backup &
    copy; wait $!
    test "$(newest)" != "$(newest --replica far)"
  done
}

the_changes_of_an_old_pinned_backup_keep_their_data() {
  on_second; formatted; holdfast config --keep-hourly 1; mounted a; follow_primary
  holdfast backup --pin "$(newest)"; last_change_is_backed_up
  local moment
  moment=$(date -u +%FT%TZ); rm a/last; scratch true; holdfast umount a; stop_node
  export ${AHEAD?}; second_cluster; mounted a; holdfast backup
  eventually has_blocks home 3; reads_right --at "$moment"
}

a_pin_that_cannot_be_read_frees_nothing_and_is_reported() {
  formatted; mounted a; pin_one; scratch true
  local kind object
  for kind in 'part-*' whole.json; do
    object=$(oldest_object home "$kind"); cp "$object" sound; truncate -s 20 "$object"
    works holdfast backup; says 'since the oldest backup stays'
    fails 1 holdfast fsck --deep; status_says "the backup of $pinned"
    cp sound "$object"
  done
  has_blocks home 4; rm "$(oldest_object home '*-pinned')"
  holdfast backup; works holdfast backup --list; says '(pinned)'; test -e "$(oldest_object home '*-pinned')"
  eventually has_blocks home 3; holdfast fsck --deep; is_green
  rm -r "$(dirname "$object")"; holdfast backup; holdfast fsck; status_says "the backup of $pinned"
  holdfast backup --unpin "$pinned"; holdfast backup; holdfast fsck; is_green
}

a_pin_is_refused_while_its_backup_is_deleted() {
  formatted; holdfast backup
  touch "$(dirname "$(oldest_object home whole.json)")/pruning-000000000001-0"
  local first
  first=$(newest); fails 1 holdfast backup --pin "$first"; says 'is being deleted'
  # The job that has left the mark is long dead.
  holdfast backup; holdfast backup --pin "$first"
}

history_keeps_every_backup_of_its_time_and_the_one_before() {
  on_second; formatted; holdfast config --history 7d --keep-hourly 1
  test "$(shows history_seconds)" = 604800
  for _ in 1 2 3; do holdfast backup; done; test "$(backups)" = 3; stop_node
  export ${AHEAD?}; second_cluster; holdfast backup; test "$(backups)" = 2
  local kept
  kept=$(holdfast backup --list | sed -n '1s/ .*//p')
  fails 1 holdfast restore --as old --at "$(date -u -d '6 days ago' +%FT%TZ)"; says "before it with --at $kept"
  holdfast restore --as old --at "$kept"
  holdfast config --history 0; holdfast backup; test "$(backups)" = 1
}

checks_find_and_repair_what_only_old_backups_need() {
  begin; pin_one; holdfast backup; copy
  rm "$(block far 1)"; fails 1 holdfast upkeep --once --scrub-every 0; status_says "$pinned in replica far"
  damage "$(block home 2)"; fails 1 scrub; status_says "$pinned in the volume's bucket"
  holdfast fsck --deep --repair; is_green
  reads_right --at "$pinned"; reads_right --at "$pinned" --replica far
}

a_damaged_backup_is_reported_until_it_is_deleted() {
  begin; copy
  local first
  first=$(newest --replica far); truncate -s 20 "$(oldest_object far 'part-*')"
  fails 1 holdfast backup --replica far --delete "$first"; says 'is the newest'
  copy; works holdfast fsck; says 'some backups are not'; status_says "$first in replica far"
  holdfast backup --replica far --delete "$first"; holdfast fsck; is_green
}

a_change_that_keeps_the_checksum_is_found_by_comparison() {
  begin; write one; copy
  # Adds the generator polynomial of CRC32C.
  python3 -c 'import pathlib, sys
path = pathlib.Path(sys.argv[1]); data = path.read_bytes()
path.write_bytes((int.from_bytes(data, "little") ^ 0x105EC76F1).to_bytes(len(data), "little"))' "$(block home 1)"
  holdfast fsck --deep
  fails 1 holdfast fsck --deep --compare; says '(/one)'
  fails 1 holdfast fsck --deep --repair; says --trust
  holdfast fsck --deep --repair --trust far; reads_right
}

no_restore_takes_an_older_state_in_silence() {
  formatted; mounted a; holdfast backup; follow_primary; last_change_is_backed_up
  local last
  last=$(find home/backup-myvolume -mindepth 1 -type d | sort | tail -n 1); rm "$last/whole.json"
  fails 1 holdfast restore $local home --as one; says 'whole.json'; says '--at 2'
  fails 1 mounted b --at latest; says 'whole.json'
  rm "$last"/changes-*; works holdfast restore $local home --as two; says 'warning: the whole.json'
  rm -r "$last"; works holdfast restore --as three; says 'was saved, but is missing'
}

a_cut_object_of_changes_gives_the_last_whole_state() {
  local kept moment
  has_changes() { test "$(find home -name 'changes-*' | wc -l)" -gt "$1"; }
  formatted; mounted a; follow_primary; write one
  is_saved() { mounted b --at latest; diff -r model b; local code=$?; holdfast umount b; return $code; }
  eventually is_saved; kept=$(find home -name 'changes-*' | wc -l)
  echo lost >a/lost; kill "${follower:?}"; wait "$follower"; has_changes "$kept"
  find home -name 'changes-*' | sort | tail -n "+$((kept + 1))" | xargs truncate -s 20
  fails 1 mounted b --at latest; says checksum
  moment=$(grep -o -- '--at 2[^ ]*' said); reads_right $moment
  fails 1 holdfast restore $local home --as one; says checksum; says "$moment"
  works holdfast restore $local home --as one --incomplete; says 'later changes are lost'
  HOLDFAST_META=${HOLDFAST_META%/*}/one reads_right
}

a_cut_part_gives_the_backup_before() {
  formatted; mounted a; write one; holdfast backup
  local first
  first=$(newest); echo lost >a/lost; holdfast backup; holdfast umount a
  truncate -s 20 "$(find home -name 'part-*' | sort | tail -n 1)"
  fails 1 mounted b --at latest; says "--at $first"
  on_second; fails 1 holdfast restore $local home --yes; says "--at $first"
  holdfast restore $local home --yes --incomplete; reads_right
}

# killed_backup AGE: leaves what a job leaves that was killed so many seconds ago.
killed_backup() {
  killed=home/backup-myvolume/$(printf %012d $((EPOCHSECONDS - $1)))-$(shows uuid | cut -c -8)
  mkdir "$killed"; echo begun >"$killed/begun-0"; echo part >"$killed/part-00000_0"
}

a_killed_backup_keeps_data_for_a_day() {
  backed_up_once; holdfast config --keep-hourly 1; rm a/one; eventually has_deleted 1
  killed_backup 80000; works holdfast backup; says 'is unfinished'; test "$(backups)" = 2
  rm -r "$killed"; killed_backup 90000; holdfast backup; test "$(backups)" = 1
  test ! -e "$killed/part-00000_0"; eventually has_blocks home 0
}

a_killed_backup_does_not_keep_a_bucket_full() {
  mkdir home; mount -t tmpfs -o size=8m tmpfs home; points+=("$PWD/home")
  backed_up_once; killed_backup 60; rm a/one; eventually has_deleted 1; cat /dev/zero >home/filler || true
  fails 1 holdfast backup --keep 1; says 'mounts now delete'; eventually has_blocks home 0
}

a_move_takes_the_history_along() {
  formatted; mounted a; pin_one; holdfast umount a
  mkdir new; cp -r home/myvolume-* new; holdfast config --bucket new; rm -r home
  holdfast backup; holdfast fsck --deep; reads_right --at "$pinned"
}

a_former_replica_keeps_the_data_of_its_own_backups() {
  begin; write one; copy; rm a/one; eventually has_blocks home 0; eventually has_deleted 0; holdfast umount a
  holdfast replica remove far; holdfast config --bucket far
  holdfast gc --delete; reads_right --at latest; holdfast owner
}

# An outage ages backups by two hours at most, so the clock of the running node advances in such steps.
expires_in_two_more_hours() {
  python3 -c 'import os, struct
page = os.open(os.environ["TEST_SHIM"], os.O_RDWR)
(offset_ns,) = struct.unpack("q", os.pread(page, 8, 8))
os.pwrite(page, struct.pack("q", offset_ns + 7200 * 10**9), 8)'
  works holdfast backup --list && says 'have expired'
}

a_mount_respects_a_pin_that_the_cluster_does_not_know() {
  on_second; formatted; mounted a; holdfast config --keep-hourly 1; write one; holdfast backup; pinned=$(newest)
  echo 'This backup is pinned.' >"$(dirname "$(oldest_object home whole.json)")/held-999999999999-pinned"
  rm a/one; eventually has_deleted 1; holdfast umount a; stop_node
  export ${AHEAD?}; second_cluster; eventually expires_in_two_more_hours; mounted a
  eventually grep -q 'is pinned or held' a.log; reads_right --at "$pinned"
}

a_hold_in_a_full_bucket_is_named_and_released() {
  mkdir home; mount -t tmpfs -o size=8m tmpfs home; points+=("$PWD/home")
  backed_up_once; mounted past --at latest; works holdfast backup --list; says "on $HOSTNAME"
  rm a/one; eventually has_deleted 1; cat /dev/zero >home/filler || true
  fails 1 holdfast backup --keep 1; says "is held by $HOSTNAME"
  holdfast backup --release "$(newest)"; cat /dev/zero >>home/filler || true
  fails 1 holdfast backup --keep 1; eventually has_blocks home 0
}

a_test_restore_in_a_dispute_takes_its_objects_and_backups_away() {
  backed_up_once; second_cluster; other holdfast restore $local home --yes
  other mounted c; echo trial >c/trial; holdfast umount c; other holdfast backup
  fails 1 holdfast owner; other holdfast destroy --confirm myvolume
  has_blocks home 3; holdfast owner; holdfast fsck --deep; test "$(backups)" = 1
}

the_objects_of_an_abandoned_test_restore_can_be_adopted() {
  backed_up_once; second_cluster; other holdfast restore $local home --yes
  other mounted c; echo trial >c/trial; holdfast umount c; stop_node
  holdfast owner --take; holdfast gc --delete; has_blocks home 4
  holdfast gc --adopt --delete; has_blocks home 3; write two; reads_right
}

a_copy_of_a_node_overwrites_nothing_and_starts_a_dispute() {
  switch() { stop_node; mv second swap; mv spare second; mv swap spare; second_cluster; }
  on_second; begin; holdfast umount a; stop_node; cp -a second spare; second_cluster
  mounted a; write one; holdfast umount a; holdfast backup; copy
  switch; mounted a; head -c 600000 /dev/zero >a/other; holdfast umount a; has_blocks home 6
  fails 1 holdfast gc --delete; says 'a copy of this cluster'; fails 1 copy; holdfast backup
  switch; fails 1 holdfast owner; status_says 'a copy of this cluster'
  holdfast restore --as own; HOLDFAST_META=${HOLDFAST_META%/*}/own reads_right
  holdfast owner --take; holdfast backup; copy; is_green
  switch; fails 1 holdfast backup; says 'has taken over'; holdfast destroy --confirm myvolume
  switch; holdfast owner; reads_right
}

a_recovered_cluster_leaves_the_replica_to_its_running_original() {
  recovered() { HOLDFAST_META=holdfast://$THIRD/myvolume "$@"; }
  local flags=(--id 1 --peers "1=$THIRD" --data-dir third --admin-listen off)
  on_second; formatted; holdfast replica add far $local far; stop_node; cp -a second third
  metad "${flags[@]}" --recover --yes; metad "${flags[@]}" 2>third.log &
  second_cluster; mounted a; follow; caught_up; recovered holdfast cluster wait
  fails 1 recovered copy; says 'another cluster writes to this replica'
  write one; caught_up; reads_right --at latest --replica far
  recovered holdfast owner --take; recovered copy
  eventually grep -q 'another cluster writes to this replica' copier.log
}

the_policy_for_rehearsals_reads_backups_and_changes_nothing() {
  holdfast format --storage s3 --bucket "$S3/my-bucket"
  works holdfast keys policy "$HOLDFAST_META" rehearsal; says 'my-bucket/backup-myvolume/*'; says '/chunks/*'
  test "$(grep -o '"s3:[A-Za-z]*' said | tr -d '"' | xargs)" = 's3:GetObject s3:ListBucket'
}
