# shellcheck shell=bash
# The tests of owners.rs: several clusters in one bucket, and the history of a volume. scenes.sh has their functions.
# $AHEAD has the variables that set the clock of a process a month ahead.

# other COMMAND...: runs it for the second cluster.
other() { HOLDFAST_META=holdfast://$SECOND/myvolume "$@"; }
backups() { holdfast backup --list "$@" | wc -l; }
# shows KEY...: prints a value of the volume's status.
shows() {
  holdfast status | python3 -c 'import functools, json, sys
print(functools.reduce(dict.get, sys.argv[1:], json.load(sys.stdin)))' "$@"
}
scrub() { holdfast upkeep --once --check-every 0 --no-backup myvolume; }
backed_up_once() { formatted; mounted a; write one; holdfast backup; }

a_test_restore_deletes_only_what_it_wrote_and_hands_the_prefix_back() {
  backed_up_once; second_cluster
  other holdfast restore $local home --yes; other mounted c
  echo own >c/own; rm c/one; write two; holdfast umount c
  other holdfast backup --keep 1; other holdfast gc --delete
  other holdfast destroy --confirm myvolume
  has_blocks home 6; reads_right; holdfast owner
}

two_living_clusters_delete_nothing_until_one_takes_the_volume() {
  backed_up_once; second_cluster
  other holdfast restore $local home --yes; other holdfast gc --adopt
  other mounted c; echo new >c/new; other holdfast backup
  rm a/one; works holdfast backup --keep 1; says 'has taken over'; test "$(backups)" = 3
  fails 1 holdfast gc --delete; works holdfast volumes; says 'myvolume: owner: nothing is deleted'
  works curl -sf --noproxy '*' "$METRICS"; says 'owner_in_doubt{volume="myvolume"} 1'
  fails 1 other holdfast owner; says 'still uses these objects'
  # The old cluster has the newest backup, but not the last word.
  works other holdfast restore $local home --as drill; says 'two clusters have backed it up'
  HOLDFAST_META=holdfast://$SECOND/drill mounted d; grep new d/new
  other holdfast owner --take; fails 1 holdfast owner; other holdfast owner
  holdfast umount a; holdfast destroy --confirm myvolume; has_blocks home 4
  other holdfast backup --keep 1; test "$(other backups)" = 1
}

a_mount_asks_the_bucket_before_it_deletes() {
  formatted; mounted a; write one; holdfast dump --output dump; second_cluster
  holdfast load "holdfast://$SECOND/myvolume" dump $local home --yes
  rm a/one; eventually grep -q 'deletions are suspended' a.log; has_blocks home 3
  # The trial ends, and the first cluster deletes again.
  other holdfast destroy --confirm myvolume; holdfast owner; eventually has_blocks home 0
}

a_restore_asks_which_volume_and_which_history() {
  backed_up_once; second_cluster
  local uuid
  uuid=$(shows uuid)
  other holdfast format $local home; other holdfast backup
  other holdfast destroy --keep-objects --confirm myvolume
  fails 1 other holdfast restore $local home --yes; says "--uuid $uuid"
  other holdfast restore $local home --yes --uuid "$uuid"; other holdfast backup; holdfast backup
  holdfast umount a; holdfast destroy --confirm myvolume
  fails 1 holdfast restore $local home --yes --uuid "$uuid"; says 'two clusters'
  holdfast restore $local home --yes --uuid "$uuid" $(grep -o -- '--of-cluster [0-9a-f]*' said | tail -1)
  reads_right
}

volumes_share_no_prefix_and_spare_those_below_theirs() {
  local cluster=${HOLDFAST_META%/*}
  holdfast format "$cluster/outer" $local top --option prefix=data/
  fails 1 holdfast format "$cluster/twin" $local top --option prefix=data/; says 'another volume has the prefix'
  holdfast format $local top/data/chunks; mkdir model; mounted a; write one
  holdfast destroy "$cluster/outer" --confirm outer; reads_right; holdfast owner
}

a_missing_disk_or_claim_makes_no_backup_and_no_owner() {
  backed_up_once
  mv home away; mkdir home; fails 1 holdfast backup; says 'is its disk mounted'; rmdir home; mv away home
  rm home/myvolume-*/owner/*; works holdfast backup --keep 1; says 'has lost the object'; test "$(backups)" = 2
  holdfast owner --take; holdfast backup --keep 1; test "$(backups)" = 1
}

the_retention_and_the_key_belong_to_the_volume() {
  backed_up_once; holdfast cert sealing-key >one.key; holdfast cert sealing-key >two.key
  (umask 077; cat two.key one.key >both.key)
  local first
  first=$(holdfast backup --list | cut -d ' ' -f 1)
  rm a/one; holdfast backup --keep 720 --key one.key; test "$(shows keep_backups hourly)" = 720
  fails 2 holdfast backup; fails 1 holdfast upkeep --once --key two.key; says 'with another key'
  works holdfast backup --keep 1 --key both.key; says 'is ignored'; test "$(backups)" = 3
  test "$(shows history bytes)" -gt 600000
  holdfast backup --pin "$first"; holdfast config --keep-hourly 1 --forget-backup-key; holdfast backup
  works holdfast backup --list; says '(pinned)'; test "$(backups)" = 2
  holdfast restore --as old --at "$first"; HOLDFAST_META=${HOLDFAST_META%/*}/old reads_right
  holdfast backup --unpin "$first"; holdfast backup; eventually has_blocks home 0
}

a_plain_backup_behind_encrypted_ones_is_restored_only_on_request() {
  holdfast cert sealing-key >one.key
  formatted; holdfast backup --key one.key
  holdfast config --forget-backup-key; holdfast backup
  fails 1 holdfast restore --as copy; says 'may have forged it'
  holdfast restore --as copy --accept-plain
}

neither_a_wrong_clock_nor_an_empty_object_hides_a_backup() {
  begin; write one; env $AHEAD holdfast upkeep --once --check-every 0 --scrub-every 0
  write two; holdfast backup; copy; drill
  mkdir home/backup-myvolume/999999999999-"$(shows uuid | cut -c -8)"; touch "$_/whole.json"
  holdfast restore --as again; HOLDFAST_META=${HOLDFAST_META%/*}/again reads_right
}

upkeep_checks_the_replica() {
  begin; write one; copy; damage "$(block far 1)"
  fails 1 holdfast upkeep --once; works holdfast volumes; says 'scrub: 1 object is'
}

the_copier_names_an_unreadable_object_and_copies_the_others() {
  begin --option retry_deadline_ms=300; write one two
  local rotten
  rotten=$(block home 1); rm "$rotten"; mkdir "$rotten"
  fails 1 copy; says '"/one"'; has_blocks far 5
}

the_replica_keeps_its_last_complete_state() {
  formatted; holdfast replica add far $local far
  mounted a --writeback --cache-dir "$PWD/stage" --stage-size 64M --free-space-ratio 0.001
  write one; sync -f a; eventually has_blocks home 3; copy
  rm a/one; cp model/one a/two; holdfast umount a; rm -r home/*/chunks
  fails 1 copy --keep 1; says 'never uploaded'; drill
}

a_full_bucket_without_a_claim_is_freed() {
  mkdir home; mount -t tmpfs -o size=8m tmpfs home; points+=("$PWD/home")
  formatted; mounted a; write one; holdfast umount a; mkdir home/moved
  # At another place the cluster has no claim yet, as after an upgrade.
  mv home/myvolume-* home/moved; rm -r home/moved/*/owner; holdfast config --bucket home/moved
  mounted a; cat /dev/zero >home/filler || true
  rm a/one; eventually has_blocks home 0
}

a_full_bucket_is_freed_without_a_new_backup() {
  mkdir home; mount -t tmpfs -o size=8m tmpfs home; points+=("$PWD/home")
  is_listed() { test "$(shows deleted_slices)" != 0; }
  backed_up_once; rm a/one; eventually is_listed; cat /dev/zero >home/filler || true
  fails 1 holdfast backup; says 'shorten the history'; has_blocks home 3
  holdfast backup --follow --keep 1 >follow.log 2>&1 &
  eventually grep -q 'making a new backup' follow.log; kill $!; wait $!; grep 'by hand' follow.log
  fails 1 holdfast backup --keep 1; eventually has_blocks home 0
  works holdfast backup --list; says 'have expired'; holdfast backup
}

follow_primary() {
  holdfast backup --follow >follow.log 2>&1 &
  follower=$!
  eventually grep -q 'following all changes' follow.log
}
last_change_is_backed_up() { write last; kill $follower; wait $follower; reads_right --at latest; }

backups_by_hand_keep_the_followed_backup() {
  formatted; holdfast config --keep-hourly 1; mounted a; follow_primary
  holdfast backup; holdfast backup
  # A change in the second of that backup would be hidden by it.
  test "$EPOCHSECONDS" -gt "$(date -d "$(holdfast backup --list | tail -1 | cut -d' ' -f1)" +%s)"
  last_change_is_backed_up; test "$(backups)" = 2
  # The first job's moments are less than an hour old.
  rm follow.log; follow_primary; holdfast backup; test "$(backups)" = 3
}

a_followed_backup_that_is_deleted_is_replaced() {
  has_backup() { test "$(backups)" = 1; }
  formatted; mounted a; follow_primary
  rm -r home/backup-myvolume/*; write one
  eventually has_backup; grep 'was deleted' follow.log; reads_right --at latest
}

a_full_bucket_is_freed_while_a_backup_follows() {
  mkdir home; mount -t tmpfs -o size=8m tmpfs home; points+=("$PWD/home")
  is_listed() { test "$(shows deleted_slices)" != 0; }
  formatted; mounted a; write one; follow_primary; holdfast backup
  rm a/one; eventually is_listed; cat /dev/zero >home/filler || true
  fails 1 holdfast backup --keep 1; says 'mounts now delete'; test "$(backups)" -ge 2
  eventually has_blocks home 0
}

upkeep_with_a_wrong_key_yields_to_one_with_the_right_key() {
  upkeep() { holdfast upkeep --check-every 0 --scrub-every 0 --key "$1.key" >"$1.log" 2>&1 & }
  has_backups() { test "$(backups)" -ge "$1"; }
  holdfast cert sealing-key >right.key; holdfast cert sealing-key >wrong.key
  formatted; holdfast backup --key right.key
  upkeep wrong; eventually grep -q 'with another key' wrong.log
  upkeep right; eventually has_backups 2
  shows upkeep runner | grep "process $!\$"
}

a_scrub_without_the_key_checks_sizes_and_clears_only_its_own_findings() {
  with_key() { HOLDFAST_ENCRYPT_KEY=$PWD/key "$@"; }
  holdfast cert sealing-key >key; with_key begin --encrypt-key key; write one; copy
  local object
  object=$(block home 1); cp "$object" sound
  truncate -s -1 "$object"; fails 1 scrub; says '"/one" cannot be read'
  cp sound "$object"; works scrub; says 'checksums were not verified'
  test "$(shows upkeep scrub problem) $(shows upkeep scrub without_key)" = 'None True'
  damage "$object"; fails 1 with_key holdfast fsck --deep
  scrub; works holdfast volumes; says 'scrub: 1 object is'
  cp sound "$object"; with_key scrub
  test "$(shows upkeep scrub problem) $(shows upkeep scrub without_key)" = 'None False'
}

a_scrub_names_an_unreadable_object_and_reads_the_others() {
  formatted --option retry_deadline_ms=300; mounted a; write one two
  local rotten
  damage "$(block home 6)"; rotten=$(block home 1); rm "$rotten"; mkdir "$rotten"
  fails 1 scrub; says '"/one" cannot be read'; says '"/two" cannot be read'
  works holdfast volumes; says 'scrub: 2 objects'
}

a_stored_hold_for_old_clients_keeps_no_backup() {
  local oldest
  formatted; holdfast backup; oldest=$(find home/backup-myvolume -name whole.json -printf '%h\n')
  echo held >"$oldest/held-$(printf %012d $((EPOCHSECONDS + 86400)))-old-clients"
  holdfast config --keep-hourly 2; holdfast backup; holdfast backup
  test "$(backups)" = 2; test -z "$(find home -name 'held-*')"
}

# Leaves the replica as a restore does that is killed after its claim: the marker is still there.
claimed_replica() {
  begin; write one; copy; second_cluster
  local prefix
  prefix=$(echo far/myvolume-*); cp -r "$prefix/replica" .
  other holdfast restore $local far --yes; cp -r replica "$prefix"
}

a_copier_spares_the_volume_of_a_killed_restore_whose_first_backup_stops_it() {
  claimed_replica; other mounted c; echo new >c/new
  works copy --keep 1; says 'is not pruned'; has_blocks far 4
  works other holdfast backup; says 'its copier has stopped'
  fails 1 copy; says 'no longer this volume'
  holdfast owner --take; other holdfast owner
}

the_owner_removes_the_claim_of_a_killed_restore_from_its_replica() {
  claimed_replica; kill -9 "${node:?}"
  holdfast owner --take; copy --keep 1; test "$(backups --replica far)" = 1; drill
}

# comes_back_twice COMMAND...: it brings the volume into two new clusters, before either has written.
comes_back_twice() {
  formatted; holdfast backup; holdfast dump --output dump
  second_cluster; other "$@"; kill -9 "$node"; wait "$node" || true; mv second earlier
  second_cluster; other "$@"; other mounted c; echo one >c/file; holdfast umount c
  kill -9 "$node"; wait "$node" || true; rm -r second; mv earlier second
  second_cluster; other mounted c; echo two >c/file; holdfast umount c
  test "$(blocks home | wc -l)" = 2
  # The upper half of an object's number is its session. The clusters must stay apart for years.
  local first last
  read -r first last < <(blocks home | sed 's|.*/||; s/_.*//' | sort -n | xargs)
  test $(((last - first) >> 32)) -gt 1000000
  # The lower halves differ too, which protects copies of one cluster.
  test $(((last - first) % (1 << 32))) != 0
}
two_loads_of_one_dump_never_share_object_names() { comes_back_twice holdfast load dump $local home --yes; }
two_restores_of_one_backup_never_share_object_names() { comes_back_twice holdfast restore $local home --yes; }

a_recovered_cluster_restores_its_own_backup_beside_that_of_a_later_owner() {
  second_cluster; other formatted; other holdfast backup
  holdfast restore $local home --yes; mounted a; write foreign; holdfast backup
  kill -9 "$node"; wait "$node" || true
  metad --id 1 --peers "1=$SECOND" --data-dir second --recover --yes; second_cluster
  works other holdfast restore --as copy; says 'two clusters have backed it up'; says 'with 0 files'
}

a_restored_volume_without_a_backup_prefers_its_source_to_a_later_owner() {
  second_cluster; other formatted; other holdfast backup
  holdfast restore $local home --yes
  kill -9 "$node"; wait "$node" || true
  rm -r second; second_cluster
  other holdfast restore $local home --yes; other mounted a; write foreign; other holdfast backup
  works holdfast restore --as copy; says 'with 0 files'; says 'two clusters have backed it up'
  # The later owner prunes the source, so only its own backup is left.
  other holdfast owner --take; other holdfast gc --adopt; other holdfast backup --keep 1
  works holdfast restore --as last; says 'with 1 file or'; says 'this cluster has not made that backup'
}

only_a_complete_load_ends_a_replica() {
  begin; write one; copy; holdfast dump --output dump; second_cluster
  head -n -1 dump >truncated
  if other holdfast load truncated $local far --yes; then return 1; fi
  copy
  other holdfast load dump $local far --yes
  fails 1 copy; says 'no longer this volume'
}

a_halted_copier_keeps_its_volume_until_the_bucket_is_no_replica_any_more() {
  local forget=(holdfast destroy --keep-objects --confirm myvolume)
  begin; write one; copy; write two; holdfast umount a
  find home -path '*/chunks/*' -type f -name '[0-9]*' -delete; fails 1 copy
  fails 1 "${forget[@]}"; says 'has halted'
  mv far away; fails 1 "${forget[@]}"; says 'has halted'; mv away far
  second_cluster; other holdfast restore $local far --yes
  "${forget[@]}"
}

checks_report_a_damaged_backup_until_it_is_pruned() {
  is_green() { works holdfast volumes && [[ $(<said) != *'does not restore'* ]]; }
  newest() { find home/backup-myvolume -name "$1" | sort | tail -n 1; }
  formatted; holdfast config --keep-hourly 1; holdfast backup
  rm "$(newest 'part-*')"; holdfast fsck; fails 1 is_green
  holdfast backup; holdfast fsck; is_green
  printf damage | dd of="$(newest 'part-*')" bs=1 seek=30 conv=notrunc status=none
  fails 1 holdfast fsck --deep; fails 1 is_green
  holdfast fsck; fails 1 is_green
  holdfast backup; : >"$(newest whole.json)"; works holdfast fsck; says 'whole.json is missing or damaged'
  holdfast backup; holdfast fsck --deep; is_green
}

a_backup_that_the_store_has_lost_is_reported_although_older_ones_are_whole() {
  formatted; holdfast backup; holdfast backup
  rm -r "$(find home/backup-myvolume -mindepth 1 -type d | sort | tail -n 1)"
  works holdfast fsck; says 'whole.json is missing'
}

the_backup_of_another_cluster_hides_no_damage() {
  formatted; holdfast backup; part=$(find home/backup-myvolume -name 'part-*')
  second_cluster; other holdfast restore $local home --yes; other holdfast backup
  rm "$part"; works holdfast fsck; says 'does not restore'
}

a_restore_that_waits_for_a_new_cluster_learns_its_feature_level() {
  formatted; mkdir source; echo one >source/object
  holdfast import /imported --storage file --bucket "$PWD/source"; holdfast backup
  for round in 1 2 3 4; do
    metad --id 1 --peers "1=$SECOND" --data-dir "new-$round" --admin-listen off --init 2>>new.log &
    other holdfast restore $local home --as "copy-$round"
    kill -9 $!; wait $! || true
  done
}
