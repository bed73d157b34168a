//! A descriptor that stays open reads what other mounts commit, without a stat. That this takes a second at most is
//! checked on a simulated clock (client/vfs/tests/kernel/followed.rs).

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mapping::Mapping;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Makes a file, and opens it on the other mount, whose kernel then has its pages.
fn open(writer: &Mount, reader: &Mount, name: &str) -> File {
    fs::write(writer.path(name), [0; 30_000]).expect("writes");
    let file = File::open(reader.path(name)).expect("opens");
    assert_eq!(head(&file), 0);
    file
}

fn head(file: &File) -> u8 {
    let mut byte = [0];
    file.read_exact_at(&mut byte, 0).map(|()| byte[0]).expect("reads")
}

/// Odd bytes also make the file longer.
fn overwrite_and_wait(writer: &Mount, name: &str, file: &File, byte: u8) {
    let written = File::options().write(true).open(writer.path(name)).expect("opens");
    written.write_all_at(&[byte], 0).expect("writes");
    written.write_all_at(&[1], 30_000 * u64::from(byte % 2) + u64::from(byte)).expect("writes");
    drop(written);
    let closed = Instant::now();
    wait_for("the new header", || (head(file) == byte).then_some(()));
    process::report(&format!("an open reader has the new bytes after {:.0?}", closed.elapsed()));
}

#[test]
fn it_sees_each_change_also_after_a_remount_and_under_another_leader() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("v");
    let (writer, reader) = (Mount::start(&meta), Mount::start_lasting(&meta, &[]));
    let file = open(&writer, &reader, "f");
    (1..=4).for_each(|byte| overwrite_and_wait(&writer, "f", &file, byte));
    reader.remount(&[]).ok("remount");
    (5..=6).for_each(|byte| overwrite_and_wait(&writer, "f", &file, byte));
    let leader = cluster.leader();
    cluster.kill(leader);
    (7..=8).for_each(|byte| overwrite_and_wait(&writer, "f", &file, byte));
    cluster.bring_back(&[leader]);
}

#[test]
fn a_file_that_nobody_changes_costs_nothing_and_keeps_its_pages() {
    let (meta, writer) = shared::own_volume();
    let reader = Mount::start(&meta);
    let (still, busy) = (open(&writer, &reader, "still"), open(&writer, &reader, "busy"));
    overwrite_and_wait(&writer, "busy", &busy, 2);
    drop(busy);
    let costs = || (reader.asked_count(&["follow"]), reader.request_count("read"));
    // A new stream asks again, and a busy machine has some.
    wait_for("a second without a question", || {
        let before = costs();
        fs::write(writer.path("busy"), "changed again").expect("writes");
        std::thread::sleep(Duration::from_secs(1));
        (head(&still) == 0 && costs() == before && before.0 > 0).then_some(())
    });
}

#[test]
fn own_commits_cost_no_pages_while_other_threads_open_lock_and_stat_the_file() {
    const COMMITS: u64 = 200;
    let (_, mount) = shared::own_volume();
    let (path, is_done) = (mount.path("f"), AtomicBool::new(false));
    let written = File::create_new(&path).expect("creates");
    written.write_all_at(&[0; 4096], 0).expect("writes");
    // Each time the kernel reclaims the page, several reads follow. The mount can still invalidate a locked page.
    let mut mapping = Mapping::of(&written);
    // SAFETY: the range is mapped, and mlock does not change it.
    assert_eq!(unsafe { libc::mlock(mapping.bytes().as_ptr().cast(), 4096) }, 0, "mlock");
    let reads_before = mount.request_count("read");
    let look = || {
        while !is_done.load(Relaxed) {
            let file = File::open(&path).expect("opens");
            file.lock_shared().and_then(|()| file.metadata()).expect("locks and stats");
            head(&file);
        }
    };
    std::thread::scope(|scope| {
        (0..3).for_each(|_| drop(scope.spawn(look)));
        let commit = |round: u64| written.write_all_at(&[round as u8], 0).and_then(|()| written.sync_data());
        let committed = (0..COMMITS).try_for_each(commit);
        is_done.store(true, Relaxed);
        committed.expect("commits");
    });
    assert_eq!(mount.request_count("read"), reads_before);
}
