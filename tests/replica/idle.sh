# shellcheck shell=bash
# The tests of idle.rs. They use the functions of scenes.sh, owners.sh and history.sh.

short_hours() { export HOLDFAST_TEST_BACKUP_HOUR_S=2; }
newest_directory() { find "$1/backup-myvolume" -mindepth 1 -type d | sort | tail -n 1; }
change_count() { find "$(newest_directory "$1")" -name 'changes-*' | wc -l; }
# A stamp is an object with no changes, so it has only the frame of its compression.
is_renewed() { test "$(find "$(newest_directory "$1")" -name 'changes-*' -size -16c | wc -l)" -ge 3; }
both_rest() { eventually is_renewed home; eventually is_renewed far; }
differs() { test "$1" != "$("${@:2}")"; }
# both_are_replaced COMMAND...: it causes a new backup in each bucket.
both_are_replaced() {
  local home far
  home=$(newest_directory home); far=$(newest_directory far); "$@"
  eventually differs "$home" newest_directory home; eventually differs "$far" newest_directory far; both_rest
}

idle_hours() {
  formatted; holdfast replica add far "$@"; copy; copy; short_hours; follow; eventually is_renewed s3/far-bucket
}

only_a_change_or_damage_causes_a_new_backup() {
  lose_parts() { rm "$(newest_directory home)"/part-* "$(newest_directory far)"/part-*; }
  begin; write one; short_hours; follow; follow_primary; both_rest
  eventually differs "$(shows backed_up)" shows backed_up; test "$(backups)" = 1
  reads_right --at latest; drill; holdfast fsck --deep; is_green
  both_are_replaced write two
  both_are_replaced lose_parts
  reads_right --at latest; reads_right --at latest --replica far
}

an_idle_volume_frees_what_has_expired_and_keeps_its_pins() {
  both() { holdfast backup; copy; }
  begin; pin_one; holdfast config --keep-hourly 9; scratch both; both
  short_hours; follow; follow_primary; both_rest; has_blocks home 4; has_blocks far 4
  local before
  before=$(newest; newest --replica far); holdfast config --keep-hourly 1
  eventually has_blocks home 3; eventually has_blocks far 3
  reads_right --at "${pinned:?}"; reads_right --at "$pinned" --replica far; holdfast fsck --deep
  test "$before" = "$(newest; newest --replica far)"
  holdfast backup --unpin "$pinned"; eventually has_blocks home 0; eventually has_blocks far 0
}

changes_wait_for_the_interval_but_not_for_a_stop() {
  begin; fails 2 holdfast config --backup-interval 1h; says 'at most 240'
  holdfast config --backup-interval 4m; test "$(shows backup_interval_seconds)" = 240
  follow; follow_primary; caught_up; write one
  eventually differs 0 change_count home; eventually differs 0 change_count far
  write two; fails 1 holdfast replica wait far --timeout 4
  test "$(change_count home) $(change_count far)" = '1 1'
  local moment
  moment=$(date -u +%FT%TZ); sleep 2; last_change_is_backed_up
  works holdfast restore --as earlier --at "$moment"; says "as it was at $moment"; says 'with 2 files'
  holdfast config --backup-interval 0; caught_up; write three; caught_up; drill
}

a_wait_for_the_replica_includes_its_pins() {
  is_copied() { caught_up; works holdfast backup --list --replica far; says '(pinned)'; }
  begin; follow; caught_up; pin_one; is_copied
  holdfast backup --unpin "$pinned"; holdfast backup --pin "$pinned"; is_copied
  reads_right --at "$pinned" --replica far
}

an_interval_hides_no_backup_by_hand() {
  formatted; holdfast config --backup-interval 4m; mounted a; follow_primary
  write one; eventually differs 0 change_count home
  write two; holdfast backup
  local made
  made=$(date -d "$(newest)" +%s)
  until ((EPOCHSECONDS > made + 4)); do sleep 0.2; done
  echo later >a/later; kill "${follower:?}"; wait "$follower"
  reads_right --at "@$((made + 4))"
  works holdfast restore --as earlier --at "@$((made + 4))"; says 'with 2 files'
  says "as it was at $(date -u -d "@$((made + 4))" +%FT%TZ)"
}
