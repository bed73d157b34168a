//! Levels: what the processes, the nodes' logs and the bucket take while the volume is empty.

use super::world::World;
use crate::checker::levels::{Levels, Resource};
use holdfast_tests::files::{files_below, object_count};
use std::fs;

/// Of several processes of one kind, the largest counts: which node leads is a matter of chance.
/// `spared`: so many objects are no leak.
pub(crate) fn measure(world: &World, spared: u64) -> Levels {
    let mut levels = Levels::new();
    let mut note = |user, resource, amount: u64| {
        let level = levels.entry((user, resource)).or_default();
        *level = amount.max(*level);
    };
    let processes: [(_, Vec<u32>); 4] = [
        ("node", world.members().into_iter().filter_map(|id| world.cluster.pid(id)).collect()),
        ("server", world.mounts.iter().filter_map(|mount| mount.pid()).collect()),
        ("keeper", world.mounts.iter().map(|mount| mount.keeper()).collect()),
        ("member", world.group.lock().iter().map(|member| member.pid()).collect()),
    ];
    for (user, pid) in processes.iter().flat_map(|(user, pids)| pids.iter().map(move |pid| (*user, pid))) {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
        let field = |name: &str| -> u64 {
            let number = |line: &str| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok();
            status.lines().find_map(number).unwrap_or_else(|| panic!("the {user} {pid} has ended"))
        };
        note(user, Resource::MemoryMib, (field("RssAnon:") + field("RssShmem:")) >> 10);
        note(user, Resource::Threads, field("Threads:"));
        note(user, Resource::Descriptors, fs::read_dir(format!("/proc/{pid}/fd")).expect("lists").count() as u64);
    }
    for id in world.members() {
        let files = files_below(&world.cluster.node(id).data_dir().join("wal"));
        let bytes: u64 = files.iter().filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        note("node", Resource::LogMib, bytes >> 20);
    }
    note("bucket", Resource::Objects, (object_count(&world.bucket()) as u64).saturating_sub(spared));
    levels
}
