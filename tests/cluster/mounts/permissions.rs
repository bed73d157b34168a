//! Seeded calls of several users on two mounts, compared with the local disk (permissions.py).

use holdfast_tests::process::env_number;
use holdfast_tests::scene::Scene;

const JUDGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/mounts/permissions.py");

fn compare(mount_flags: &str, judge_flags: &str) {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.mount(mount_flags);
    for seed in (env_number("HOLDFAST_SEED", 2)..).take(env_number("HOLDFAST_SEEDS", 1) as usize) {
        scene.sh(&format!("python3 {JUDGE} . $A $B {seed} {judge_flags}"));
    }
}

#[test]
fn users_may_do_what_they_may_on_a_local_disk_whatever_another_mount_has_changed() {
    compare("-o allow_other", "");
}

#[test]
fn a_squashed_root_may_do_what_nobody_may_on_a_local_disk() {
    compare("-o allow_other,root_squash", "--squash");
}
