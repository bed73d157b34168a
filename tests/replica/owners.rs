//! No mistake on one cluster deletes what another one needs, or cuts a volume's history. owners.sh has the commands.

use crate::{play, scene};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use holdfast_tests::scene::Scene;
use holdfast_tests::shim::Shim;

const MONTH_NS: i64 = 30 * 86_400 * 1_000_000_000;

/// A scene that also has $AHEAD.
pub fn scene_with_wrong_clock() -> Scene {
    let mut scene = scene();
    let shim = Shim::new(&scene.dir, [1].into_iter());
    shim.set_clocks(1, MONTH_NS, 1.0);
    let variables = shim.env("1").map(|(name, value)| format!("{name}={value}"));
    scene.variables.push(("AHEAD".to_owned(), variables.join(" ")));
    scene
}

macro_rules! scenes {
    ($(fn $name:ident();)*) => {$(
        #[test]
        fn $name() {
            play(&scene_with_wrong_clock(), concat!(". $TESTS/replica/owners.sh; ", stringify!($name)));
        }
    )*};
}

scenes! {
    fn a_test_restore_deletes_only_what_it_wrote_and_hands_the_prefix_back();
    fn two_living_clusters_delete_nothing_until_one_takes_the_volume();
    fn a_mount_asks_the_bucket_before_it_deletes();
    fn a_restore_asks_which_volume_and_which_history();
    fn volumes_share_no_prefix_and_spare_those_below_theirs();
    fn a_missing_disk_or_claim_makes_no_backup_and_no_owner();
    fn the_retention_and_the_key_belong_to_the_volume();
    fn a_plain_backup_behind_encrypted_ones_is_restored_only_on_request();
    fn neither_a_wrong_clock_nor_an_empty_object_hides_a_backup();
    fn a_restore_that_waits_for_a_new_cluster_learns_its_feature_level();
    fn upkeep_checks_the_replica();
    fn checks_report_a_damaged_backup_until_it_is_pruned();
    fn a_backup_that_the_store_has_lost_is_reported_although_older_ones_are_whole();
    fn the_backup_of_another_cluster_hides_no_damage();
    fn only_a_complete_load_ends_a_replica();
    fn a_halted_copier_keeps_its_volume_until_the_bucket_is_no_replica_any_more();
    fn two_loads_of_one_dump_never_share_object_names();
    fn two_restores_of_one_backup_never_share_object_names();
    fn a_recovered_cluster_restores_its_own_backup_beside_that_of_a_later_owner();
    fn a_restored_volume_without_a_backup_prefers_its_source_to_a_later_owner();
    fn the_copier_names_an_unreadable_object_and_copies_the_others();
    fn the_replica_keeps_its_last_complete_state();
    fn a_full_bucket_without_a_claim_is_freed();
    fn a_full_bucket_is_freed_without_a_new_backup();
    fn backups_by_hand_keep_the_followed_backup();
    fn a_followed_backup_that_is_deleted_is_replaced();
    fn a_full_bucket_is_freed_while_a_backup_follows();
    fn upkeep_with_a_wrong_key_yields_to_one_with_the_right_key();
    fn a_scrub_without_the_key_checks_sizes_and_clears_only_its_own_findings();
    fn a_scrub_names_an_unreadable_object_and_reads_the_others();
    fn a_stored_hold_for_old_clients_keeps_no_backup();
    fn a_copier_spares_the_volume_of_a_killed_restore_whose_first_backup_stops_it();
    fn the_owner_removes_the_claim_of_a_killed_restore_from_its_replica();
}

#[test]
fn no_seed_of_careless_operators_loses_data() {
    let scene = scene_with_wrong_clock();
    let first = process::env_number("HOLDFAST_SEED", 0);
    let steps = process::env_number("HOLDFAST_ROUNDS", 12);
    for seed in first..first + process::env_number("HOLDFAST_SEEDS", 1) {
        scene.sh(&format!(
            "HOLDFAST_SEED={seed} HOLDFAST_SEEDS=1 HOLDFAST_ROUNDS={steps} python3 $TESTS/replica/judge.py"
        ));
    }
}

#[test]
fn a_backup_that_follows_leaves_a_node_that_was_removed() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("photos");
    let mut command = process::command("holdfast");
    command.args(["backup", &meta, "--follow"]);
    let mut follower = process::spawn(command).expect("starts");
    let backups = || cluster.holdfast(&["backup", &meta, "--list"]).ok("list").stdout.lines().count();
    process::wait_for("the backup", || (backups() == 1).then_some(()));
    let followed = cluster.leader();
    let transferred = || cluster.holdfast(&["cluster", "transfer-leader", &meta]).code == Some(0);
    process::wait_for("another leader", || transferred().then_some(()));
    cluster.holdfast(&["cluster", "remove", &meta, &followed.to_string(), "--yes"]).ok("remove");
    std::fs::write(Mount::start(&meta).path("later"), "saved").expect("writes");
    // The node must be silent for half a minute first.
    std::thread::sleep(std::time::Duration::from_secs(25));
    process::wait_for("a backup from another node", || (backups() == 2).then_some(()));
    process::signal(follower.id(), libc::SIGTERM);
    assert!(follower.wait().expect("ends").success());
    cluster.kill(followed);
    cluster.holdfast(&["restore", &meta, "--as", "again"]).ok("restore");
    assert_eq!(std::fs::read(Mount::start(&cluster.meta("again")).path("later")).expect("reads"), b"saved");
}
