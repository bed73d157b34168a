//! With `writeback`, a mount works ahead of the cluster. Others see everything that it has done, a barrier keeps it,
//! and what a crash takes away is the newest part.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for, with_own_fds};
use holdfast_tests::s3::S3Server;
use holdfast_tests::stores::StoreConfig;
use holdfast_tests::{crowd, shared};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

const WRITEBACK: [&str; 1] = ["--writeback"];
/// What the log says of a loss.
const LOST: &str = "is lost: fsync and close fail";

/// A mount that works ahead, and one that does not.
fn two_mounts() -> (Mount, Mount) {
    let (meta, other) = shared::own_volume();
    (Mount::start_with(&meta, &WRITEBACK), other)
}

/// How long the store takes for one object: longer than an owner may be silent.
const STORE_TAKES: Duration = Duration::from_secs(4);

/// How many operations a mount has answered by itself.
fn ahead_count(mount: &Mount) -> u64 {
    mount.asked_count(&["ahead"])
}

fn fill(dir: &Path, files: usize) {
    fs::create_dir(dir).expect("makes");
    (0..files).for_each(|number| fs::write(dir.join(format!("f{number}")), number.to_string()).expect("writes"));
}

fn count(dir: &Path) -> usize {
    fs::read_dir(dir).map_or(0, |entries| entries.count())
}

#[test]
fn others_see_at_once_what_a_mount_has_done_ahead() {
    let (writer, other) = two_mounts();
    for round in 0..20 {
        let name = format!("d{round}");
        fill(&writer.path(&name), 30);
        assert_eq!(count(&other.path(&name)), 30);
        assert_eq!(fs::read(other.path(&format!("{name}/f29"))).expect("reads"), b"29");
        fs::write(other.path(&format!("{name}/f29")), b"changed").expect("writes");
        fs::rename(other.path(&format!("{name}/f0")), other.path(&format!("{name}/moved"))).expect("renames");
        assert_eq!(fs::read(writer.path(&format!("{name}/f29"))).expect("reads"), b"changed");
        assert!(fs::metadata(writer.path(&format!("{name}/f0"))).is_err());
        fs::remove_dir_all(writer.path(&name)).expect("removes");
        assert!(fs::metadata(other.path(&name)).is_err());
    }
    assert!(ahead_count(&writer) > 20 * 30, "it did hardly anything ahead");
    shared::check_invariants();
}

/// Writes numbered files one after the other, and replaces "newest" with a copy of each, as editors save files.
fn save_numbers(dir: &Path, first: usize, until: impl Fn() -> bool) -> usize {
    let mut number = first;
    while !until() {
        let text = format!("{number:06}");
        let saved = fs::write(dir.join(&text), &text)
            .and_then(|()| fs::write(dir.join("new"), &text))
            .and_then(|()| fs::rename(dir.join("new"), dir.join("newest")));
        if saved.is_err() {
            break;
        }
        number += 1;
    }
    number
}

#[test]
fn a_crash_leaves_a_prefix_of_what_was_done_and_all_of_what_was_synced() {
    let (meta, other) = shared::own_volume();
    for round in 0..4 {
        let writer = Mount::start_with(&meta, &WRITEBACK);
        let (dir, pid) = (writer.path(&format!("d{round}")), writer.pid().expect("it is served"));
        let saved = with_own_fds(move || {
            fs::create_dir(&dir).expect("makes");
            let mut synced = File::create(dir.join("synced")).expect("makes");
            let began = Instant::now();
            let before = save_numbers(&dir, 0, || began.elapsed() > Duration::from_millis(300));
            synced.write_all(b"synced").and_then(|()| synced.sync_all()).expect("syncs");
            let killer = std::thread::spawn(move || {
                std::thread::sleep(Duration::from_millis(40));
                process::signal(pid, libc::SIGKILL);
            });
            save_numbers(&dir, before, || killer.is_finished());
            before
        });
        let dir = other.path(&format!("d{round}"));
        assert_eq!(fs::read(dir.join("synced")).expect("is there"), b"synced");
        let numbers = (0..).take_while(|number| dir.join(format!("{number:06}")).exists()).count();
        assert!(numbers >= saved, "{saved} files were there before the sync, {numbers} are left");
        let entries = fs::read_dir(&dir).expect("lists").map(|entry| entry.expect("is read").file_name());
        let left = entries.filter(|name| name.to_string_lossy().parse::<usize>().is_ok()).count();
        assert_eq!(left, numbers, "one is missing in between");
        let newest = fs::read_to_string(dir.join("newest")).expect("is there");
        let newest: usize = newest.parse().expect("it is never empty");
        assert!(newest + 1 == numbers || newest + 2 == numbers, "newest: {newest}, files: {numbers}");
    }
}

#[test]
fn a_mount_that_does_not_answer_loses_its_directories_and_its_programs_hear_of_it() {
    let (writer, other) = two_mounts();
    let (dir, pid) = (writer.path("d"), writer.pid().expect("it is served"));
    let (waited, synced, names) = with_own_fds(move || {
        fill(&dir, 5);
        let (mut file, directory) = (File::create(dir.join("open")).expect("makes"), File::open(&dir).expect("opens"));
        file.sync_all().expect("syncs");
        file.write_all(b"never sent").expect("writes");
        // The mount is stopped before it can send the name.
        fs::write(dir.join("lost"), b"").expect("writes");
        process::signal(pid, libc::SIGSTOP);
        let began = Instant::now();
        let seen = count(&other.path("d"));
        let waited = began.elapsed();
        fs::write(other.path("d/mine"), b"").expect("writes");
        process::signal(pid, libc::SIGCONT);
        let is_lost = seen == 6;
        let names = (count(&dir), count(&other.path("d")));
        if is_lost {
            process::wait_for("a new descriptor to hear of it", || File::open(&dir).expect("opens").sync_all().err());
        }
        let synced = [file.sync_all().is_err(), directory.sync_all().is_err()];
        fs::write(dir.join("after"), b"").expect("it goes on");
        assert!(other.path("d/after").exists());
        (waited, (is_lost, synced), names)
    });
    assert!(waited < Duration::from_secs(8), "others waited for {waited:?}");
    assert_eq!(names.0, names.1);
    let (is_lost, synced) = synced;
    assert_eq!(synced, [false, is_lost], "the file was synced before, but a name in its directory is lost");
    assert_eq!(is_lost, writer.log_text().contains(LOST));
}

#[test]
fn a_close_does_not_wait_for_the_store_and_others_wait_as_long_as_it_takes() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let meta = shared::cluster().meta("stage");
    StoreConfig::s3(&server).through(proxy.port).format(&meta, &[]).ok("format");
    let (writer, other) = (Mount::start_with(&meta, &WRITEBACK), Mount::start(&meta));
    fs::create_dir(writer.path("d")).expect("makes");
    let bytes = vec![7; 300_000];
    // The put, and its hedge.
    proxy.inject("PUT", "/", Fault::Slow(STORE_TAKES), 2);
    let begun = Instant::now();
    fs::write(writer.path("d/f"), &bytes).expect("writes");
    assert!(begun.elapsed() < STORE_TAKES, "the store does not have it yet");
    assert!(fs::read(writer.path("d/f")).expect("reads") == bytes);
    assert!(fs::read(other.path("d/f")).expect("reads") == bytes);
    File::open(writer.path("d/f")).and_then(|file| file.sync_all()).expect("syncs");
    assert!(!writer.log_text().contains(LOST), "{}", writer.log_text());
}

/// The mount sends its operations in order, so each later one is behind the file that waits for its upload.
#[test]
fn a_mkdir_in_an_unrelated_directory_waits_for_a_silent_store_and_nothing_is_lost() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let meta = shared::cluster().meta("silent");
    StoreConfig::s3(&server).through(proxy.port).format(&meta, &["--option", "retry_deadline_ms=500"]).ok("format");
    let writer = Mount::start_with(&meta, &WRITEBACK);
    let other = Mount::start(&meta);
    fs::create_dir(other.path("unrelated")).expect("makes");
    fs::create_dir(writer.path("d")).expect("makes");
    let bytes = vec![7; 300_000];
    proxy.inject("PUT", "/", Fault::Held, u32::MAX);
    fs::write(writer.path("d/f"), &bytes).expect("writes");

    std::thread::scope(|scope| {
        let mkdir = scope.spawn(|| fs::create_dir(writer.path("unrelated/new")));
        let read = scope.spawn(|| fs::read(other.path("d/f")));
        std::thread::sleep(Duration::from_secs(process::env_number("HOLDFAST_OUTAGE_S", 5)));
        let have_ended = [mkdir.is_finished(), read.is_finished()];
        proxy.heal();
        assert_eq!(have_ended, [false; 2]);
        mkdir.join().expect("no panic").expect("makes");
        assert!(read.join().expect("no panic").expect("reads") == bytes);
    });
    assert!(other.path("unrelated/new").is_dir());
    assert!(!writer.log_text().contains(LOST), "{}", writer.log_text());
}

#[test]
fn a_directory_that_is_too_large_to_load_is_returned() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("large");
    let (writer, other) = (Mount::start_with(&meta, &WRITEBACK), Mount::start(&meta));
    fs::create_dir(other.path("d")).expect("makes");
    crowd::make(&meta, fs::metadata(other.path("d")).expect("is there").ino(), 0..30_000);
    (0..10).for_each(|number| fs::write(writer.path(&format!("d/{number}")), b"").expect("writes"));
    assert!(other.path("d/9").exists());
    assert!(cluster.ids().into_iter().all(|id| !cluster.node(id).log().contains("did not return a directory")));
}

#[test]
fn nothing_is_lost_while_leaders_die() {
    let cluster = Cluster::start();
    let meta = cluster.format("ahead");
    let (writer, other) = (Mount::start_with(&meta, &WRITEBACK), Mount::start(&meta));
    for round in 0..3 {
        let dir = writer.path(&format!("d{round}"));
        let written = with_own_fds(move || {
            fs::create_dir(&dir).expect("makes");
            let began = Instant::now();
            save_numbers(&dir, 0, || began.elapsed() > Duration::from_secs(3))
        });
        let leader = cluster.leader();
        cluster.kill(leader);
        let dir = writer.path(&format!("d{round}"));
        fs::write(dir.join("after"), b"").expect("writes without a leader");
        assert_eq!(count(&other.path(&format!("d{round}"))), written + 2);
        cluster.bring_back(&[leader]);
    }
    assert!(!writer.log_text().contains(LOST), "{}", writer.log_text());
    cluster.verify();
}

#[test]
fn an_unmount_leaves_nothing_behind_and_an_idle_mount_keeps_nothing() {
    let (meta, other) = shared::own_volume();
    let writer = Mount::start_with(&meta, &WRITEBACK);
    fill(&writer.path("d"), 200);
    writer.umount_when_idle();
    assert_eq!(count(&other.path("d")), 200);
    let writer = Mount::start_with(&meta, &WRITEBACK);
    fill(&writer.path("e"), 10);
    let pid = writer.pid().expect("it is served");
    wait_for("what was done to be sent", || {
        std::thread::sleep(Duration::from_millis(500));
        process::signal(pid, libc::SIGKILL);
        Some(())
    });
    assert_eq!(count(&other.path("e")), 10, "without a sync, it is sent within a second");
}

#[test]
fn limits_are_kept_to_the_last_file_and_large_ones_cost_nothing() {
    let (meta, mount) = shared::own_volume();
    let writer = Mount::start_with(&meta, &WRITEBACK);
    for (name, files) in [("small", 50), ("large", 1_000_000)] {
        fs::create_dir(writer.path(name)).expect("makes");
        let limit = ["quota", "set", &meta, &format!("/{name}"), "--inodes", &files.to_string()];
        shared::cluster().holdfast(&limit).ok("quota");
    }
    let make = |dir: &str, number: usize| fs::write(writer.path(&format!("{dir}/f{number}")), b"");
    assert!((0..50).all(|number| make("small", number).is_ok()));
    assert_eq!(make("small", 50).expect_err("it is full").raw_os_error(), Some(libc::ENOSPC));
    assert_eq!(count(&mount.path("small")), 50);
    wait_for("files that are made ahead below a limit", || {
        let before = ahead_count(&writer);
        assert!((0..200).all(|number| make("large", number).is_ok()));
        (ahead_count(&writer) > before + 200).then_some(())
    });
}
