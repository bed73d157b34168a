//! Counts how often each background job and each feature of a run has been at work, by logs and metrics.

use crate::upkeep::DELETIONS;
use crate::world::World;
use holdfast_tests::admin::http_get;
use holdfast_tests::mount::Mount;

/// Only those that the setup has.
pub fn counts(world: &World) -> Vec<(&'static str, u64)> {
    let (setup, first) = (world.setup, world.setup.mounts[0]);
    let logs = world.mounts.each_ref().map(Mount::log_text).concat();
    let logged = |line: &str| logs.matches(line).count() as u64;
    let totals = world.mounts.each_ref().map(|mount| std::fs::read_to_string(mount.path(".stats")).expect("reads"));
    let of_mounts = |name: &str| sum(&totals.concat(), &format!("holdfast_mount_{name}"));
    let nodes: String = world.cluster.nodes.iter().map(|node| http_get(node.admin_port, "/metrics")).collect();
    let all = [
        (true, "job: compaction", logged("joined small pieces")),
        (true, "job: repack", logged("repacked objects")),
        (setup.inline_max != "0", "job: pack", logged("packed inline pieces")),
        (!setup.has_roles(), "job: delete objects", of_mounts("meta_seconds_count_purge_slices")),
        (setup.has_roles(), DELETIONS, world.count_of(DELETIONS)),
        (true, "job: reclaim orphans", sum(&nodes, "holdfast_metad_orphans_reclaimed_total")),
        (true, "read-ahead", of_mounts("read_ahead_used_bytes_total") >> 16),
        (true, "read-ahead of metadata", of_mounts("meta_seconds_count_guess")),
        (first.writeback, "writeback", of_mounts("meta_seconds_count_sent_ahead")),
        (first.has_stage, "stage", logged("staged a block")),
        (first.has_cache, "disk cache", of_mounts("disk_cache_hits_total")),
    ];
    all.into_iter().filter(|(is_on, ..)| *is_on).map(|(_, name, count)| (name, count)).collect()
}

/// Adds up the lines of one metric.
fn sum(text: &str, name: &str) -> u64 {
    text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<u64>().ok()).sum()
}
