//! A very large directory: created, listed while other names come and go, and removed, with bounded memory in client
//! and nodes. HOLDFAST_ENTRIES=1000000 makes a million entries; the default is small, for debug builds.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::{env_number, status_kib};
use holdfast_tests::{crowd, process, shared};
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

const ENTRIES_COUNT: u64 = 30_000;
/// Entries left for `rm -rf` through the mount, which is slow.
const REMOVED_BY_MOUNT: usize = 1_500;
/// Allowed growth of a process during a listing, far less than the size of all entries.
const GROWTH_KIB_MAX: u64 = 24 << 10;

/// Runs `work`. Returns how much each process grew at most, KiB.
fn growth(pids: &[u32], work: impl FnOnce()) -> Vec<u64> {
    let before: Vec<u64> = pids.iter().map(|&pid| status_kib(pid, "VmRSS:")).collect();
    // Writing 5 resets the high-water mark VmHWM (proc(5), clear_refs).
    pids.iter().for_each(|pid| fs::write(format!("/proc/{pid}/clear_refs"), "5").expect("clear_refs"));
    work();
    pids.iter().zip(before).map(|(&pid, before)| status_kib(pid, "VmHWM:").saturating_sub(before)).collect()
}

/// Lists the directory while other names change. Each of the first `count` entries must appear exactly once.
fn list(dir: &Path, count: usize) {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let changes = scope.spawn(|| {
            let mut changes = 0;
            while !stop.load(Ordering::Relaxed) {
                let passing = dir.join(format!("passing-{}", changes % 50));
                fs::write(&passing, b"").expect("creates");
                fs::rename(&passing, dir.join("renamed")).expect("renames");
                fs::remove_file(dir.join("renamed")).expect("removes");
                changes += 1;
            }
            changes
        });
        let mut seen = vec![0_u8; count];
        for entry in fs::read_dir(dir).expect("opens") {
            let entry_name = entry.expect("goes on").file_name().into_string().expect("text");
            if let Some(number) = entry_name.strip_prefix(&crowd::name(0)[..crowd::name(0).len() - 8]) {
                seen[number.parse::<usize>().expect("a number")] += 1;
            }
        }
        stop.store(true, Ordering::Relaxed);
        let changes = changes.join().expect("the thread that changes names");
        assert!(changes > 0, "nothing changed while the directory was listed");
        let wrong = seen.iter().position(|times| *times != 1);
        assert_eq!(
            wrong.map(|number| (number, seen[number])),
            None,
            "the first entry (number, times seen) that was not listed exactly once"
        );
    });
}

#[test]
fn a_large_directory_is_made_listed_and_removed_in_bounded_memory() {
    shared::replicated_cluster();
    let meta = shared::own_volume().0;
    let mount = Mount::start_as(&meta, &[], |mut command| {
        command.env("HOLDFAST_TEST_META_CACHE_BYTES", "4000000");
        command
    });
    let count = env_number("HOLDFAST_ENTRIES", ENTRIES_COUNT) as usize;
    fs::create_dir(mount.path("large")).unwrap();
    let parent = std::os::unix::fs::MetadataExt::ino(&fs::metadata(mount.path("large")).unwrap());
    crowd::make(&meta, parent, 0..count);
    let pids: Vec<u32> = mount.pid().into_iter().chain(metad_pids()).collect();
    assert_eq!(pids.len(), 4);
    let grown = growth(&pids, || list(&mount.path("large"), count));
    process::report(&format!("large directory: {count} entries listed; client and nodes grew by {grown:?} KiB"));
    assert!(grown.iter().all(|kib| *kib < GROWTH_KIB_MAX), "grew by {grown:?} KiB for a listing of {count} entries");

    let fresh = Mount::start_with(&meta, &["--attr-cache", "60", "--entry-cache", "60"]);
    list(&fresh.path("large"), count);
    crowd::remove(&meta, parent, REMOVED_BY_MOUNT..count);
    fs::remove_dir_all(mount.path("large")).unwrap();
    assert_eq!(fs::read_dir(&fresh.dir).unwrap().count(), 0);
}

fn metad_pids() -> Vec<u32> {
    let cluster = shared::cluster();
    cluster.ids().into_iter().filter_map(|id| cluster.pid(id)).collect()
}
