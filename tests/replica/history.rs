//! Every backup that is listed restores, and history costs only what it keeps. history.sh has the commands.

use crate::owners::scene_with_wrong_clock;
use crate::play;
use holdfast_tests::{ports, process};

fn run(function: &str) {
    let mut scene = scene_with_wrong_clock();
    scene.variables.push(("THIRD".to_owned(), format!("127.0.0.1:{}", ports::free_port())));
    play(&scene, &format!(". $TESTS/replica/owners.sh; . $TESTS/replica/history.sh; {function}"));
}

macro_rules! scenes {
    ($(fn $name:ident();)*) => {$(
        #[test]
        fn $name() {
            run(stringify!($name));
        }
    )*};
}

scenes! {
    fn a_pin_reaches_the_replica_and_costs_only_what_it_names();
    fn the_services_copy_a_new_pin_and_free_what_it_does_not_name();
    fn backups_that_begin_together_in_two_buckets_get_different_names();
    fn the_changes_of_an_old_pinned_backup_keep_their_data();
    fn a_pin_that_cannot_be_read_frees_nothing_and_is_reported();
    fn a_pin_is_refused_while_its_backup_is_deleted();
    fn history_keeps_every_backup_of_its_time_and_the_one_before();
    fn checks_find_and_repair_what_only_old_backups_need();
    fn a_damaged_backup_is_reported_until_it_is_deleted();
    fn a_change_that_keeps_the_checksum_is_found_by_comparison();
    fn no_restore_takes_an_older_state_in_silence();
    fn a_cut_object_of_changes_gives_the_last_whole_state();
    fn a_cut_part_gives_the_backup_before();
    fn a_killed_backup_keeps_data_for_a_day();
    fn a_killed_backup_does_not_keep_a_bucket_full();
    fn a_move_takes_the_history_along();
    fn a_former_replica_keeps_the_data_of_its_own_backups();
    fn a_mount_respects_a_pin_that_the_cluster_does_not_know();
    fn a_hold_in_a_full_bucket_is_named_and_released();
    fn a_test_restore_in_a_dispute_takes_its_objects_and_backups_away();
    fn the_objects_of_an_abandoned_test_restore_can_be_adopted();
    fn a_copy_of_a_node_overwrites_nothing_and_starts_a_dispute();
    fn a_recovered_cluster_leaves_the_replica_to_its_running_original();
    fn the_policy_for_rehearsals_reads_backups_and_changes_nothing();
}

#[test]
fn no_seed_of_passing_weeks_loses_a_listed_state() {
    let scene = scene_with_wrong_clock();
    let first = process::env_number("HOLDFAST_SEED", 0);
    let steps = process::env_number("HOLDFAST_ROUNDS", 8);
    for seed in first..first + process::env_number("HOLDFAST_SEEDS", 1) {
        scene.sh(&format!("python3 -B $TESTS/replica/weeks.py {seed} {steps}"));
    }
}
