//! Tests with clusters of real processes under faults: kills, restarts, lost replies, several mounts, bad input.

mod access;
mod appends;
mod backup;
mod bad_input;
mod bad_node;
mod bad_wire;
mod bytes;
mod cache_groups;
mod cache_room;
mod changes;
mod checkpoints;
mod clocks;
mod clones;
mod compaction;
mod compression;
mod containers;
mod diff;
mod disk;
mod disk_cache;
mod distant;
mod encryption;
mod exactly_once;
mod exec;
mod export;
mod extremes;
mod failover;
mod fence;
mod file_times;
mod fleet;
mod followed;
mod follower_reads;
mod forks;
mod frozen;
mod fsck;
mod fstab;
mod full;
mod gateway;
mod gateway_access;
mod gateway_browsers;
mod gateway_cache;
mod gateway_checksums;
mod gateway_faults;
mod gateway_prefixes;
mod gateway_rename;
mod gateway_requests;
mod gateway_signatures;
mod gc;
mod grant_limits;
mod grants;
mod growth;
mod guard;
mod healing;
mod hidden_callers;
mod hidden_trash;
mod import;
mod inline;
mod internal_files;
mod juicefs;
mod juicefs_commands;
mod juicefs_mounts;
mod juicefs_names;
mod keystreams;
mod large_directory;
mod leases;
mod library;
mod library_calls;
mod lmdb;
mod load;
mod load_parts;
mod locks;
mod logs;
mod many_files;
mod membership;
mod memory_limit;
mod metrics;
mod mount_options;
mod names;
mod new_place;
mod operator_files;
mod outage;
mod page;
mod pid_namespace;
mod pods;
mod poison;
mod privileges;
mod random_reads;
mod rates;
mod read_ahead;
mod readers;
mod readiness;
mod recovery;
mod remount;
mod renewal;
mod restart;
mod restore;
mod rmr;
mod second_cluster;
mod self_wait;
mod sessions;
mod sick_nodes;
mod slow_disk;
mod snapshots;
mod stacks;
mod stage;
mod surroundings;
mod suspend;
mod systemd;
mod tls;
mod trash;
mod tree_clones;
mod trees;
mod turns;
mod two_mounts;
mod unlinked;
mod unsaved;
mod untrash;
mod upgrade;
mod upkeep;
mod verify;
mod warmup;
mod webdav;
mod writeback;
mod writeback_upkeep;

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

/// Number of heavy tests that run at the same time. They mostly wait: for elections, leases, restarts. More of them
/// would disturb elections on a machine with two cores.
const TURNS_MAX: usize = 3;

/// A locked file, because the tests may run in many processes.
struct Turn(File);

/// Waits for a free place. Call it in each test that kills nodes or loads the machine.
fn take_turn() -> Turn {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
    fs::create_dir_all(dir).expect("a directory for turns");
    let open = |number| File::create(dir.join(format!("turn{number}"))).expect("a file for a turn");
    loop {
        match (0..TURNS_MAX).map(open).find(|file| file.try_lock().is_ok()) {
            Some(file) => return Turn(file),
            None => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // A copy of the descriptor would keep the lock.
        let _ = self.0.unlock();
    }
}
