//! The model test: random operations on a reference filesystem and on ours, compared after each step. Many seeds run on
//! the bare state machine, some on one mount, and some on two mounts in turn. HOLDFAST_SEED=N runs one seed.

mod gateways;

use holdfast_tests::fs::mount_fs::MountFs;
use holdfast_tests::fs::{Fs, local};
use holdfast_tests::model::hold::hold_against_model;
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

const STATE_MACHINE_SEEDS: u64 = 60;
const STATE_MACHINE_STEPS: usize = 120;
const MOUNT_SEEDS: u64 = 2;
const TWO_MOUNTS_SEEDS: u64 = 2;
const MOUNT_STEPS: usize = 150;
const GATEWAY_SEEDS: u64 = 2;
const GATEWAY_STEPS: usize = 60;

fn seeds(count: u64) -> Vec<u64> {
    match std::env::var("HOLDFAST_SEED").ok().and_then(|text| text.parse().ok()) {
        Some(seed) => vec![seed],
        // Each run has new seeds. They are printed, and a failure names its seed.
        None => {
            let base = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs() * 1000;
            (base..base + count).collect()
        }
    }
}

/// A new directory on two mounts. They use noatime, because comparing reads files, which the model does not count.
fn fresh_fs() -> [MountFs; 2] {
    static MOUNTS: OnceLock<[Mount; 2]> = OnceLock::new();
    static COUNT: AtomicU32 = AtomicU32::new(0);
    shared::replicated_cluster();
    let start = || Mount::start_with(&shared::meta(), &["-o", "noatime"]);
    let mounts = MOUNTS.get_or_init(|| [start(), start()]);
    let name = format!("model-{}", COUNT.fetch_add(1, Ordering::Relaxed));
    std::fs::create_dir(mounts[0].path(&name)).unwrap();
    let both = [0, 1].map(|at: usize| MountFs::new(&mounts[at].path(&name)));
    both[0].chmod("", 0o755).unwrap();
    both
}

#[test]
fn the_state_machine_does_what_the_model_does() {
    let seeds = seeds(STATE_MACHINE_SEEDS);
    process::report(&format!("model: seeds {} to {} on the state machine", seeds[0], seeds[seeds.len() - 1]));
    for seed in seeds {
        hold_against_model(seed, STATE_MACHINE_STEPS, 300_000, &[&local::fresh_fs()]);
    }
}

#[test]
fn a_mount_does_what_the_model_does() {
    let seeds = seeds(MOUNT_SEEDS);
    process::report(&format!("model: seeds {} to {} on a mount", seeds[0], seeds[seeds.len() - 1]));
    for seed in seeds {
        let [fs, _] = fresh_fs();
        hold_against_model(seed, MOUNT_STEPS, 500_000, &[&fs]);
    }
}

#[test]
fn two_mounts_do_together_what_the_model_does() {
    let seeds = seeds(TWO_MOUNTS_SEEDS);
    process::report(&format!("model: seeds {} to {} on two mounts", seeds[0], seeds[seeds.len() - 1]));
    for seed in seeds {
        let [one, two] = fresh_fs();
        hold_against_model(seed, MOUNT_STEPS, 500_000, &[&one, &two]);
    }
}

#[test]
fn gateways_and_a_mount_do_together_what_a_mount_does_alone() {
    let seeds = seeds(GATEWAY_SEEDS);
    process::report(&format!("model: seeds {} to {} on gateways", seeds[0], seeds[seeds.len() - 1]));
    for seed in seeds {
        gateways::run(seed, GATEWAY_STEPS);
    }
}

#[test]
fn a_mount_with_large_files_does_what_the_model_does() {
    let [fs, _] = fresh_fs();
    // Files of several chunks. Comparing reads them completely, so there are only a few steps.
    hold_against_model(seeds(1)[0], 40, 200 << 20, &[&fs]);
}
