//! The metadata cache stays warm, and stays right. These tests count queries. On a busy machine a promise runs out now
//! and then, so each repeats its pass until one is cheap.

use holdfast_tests::files::write_alone;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::{crowd, shared};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

/// The queries for a stat of each of these files.
fn queries(mount: &Mount, files: &[String]) -> u64 {
    let sent = || mount.asked_count(&["lookup", "getattr", "readdir", "guess", "get_xattr"]);
    let before = sent();
    assert!(files.iter().all(|file| mount.path(file).exists()));
    sent() - before
}

fn make_dir(meta: &str, mount: &Mount, dir: &str, files_count: usize) -> Vec<String> {
    fs::create_dir_all(mount.path(dir)).expect("makes");
    crowd::make(meta, fs::metadata(mount.path(dir)).expect("is there").ino(), 0..files_count);
    (0..files_count).map(|number| format!("{dir}/{}", crowd::name(number))).collect()
}

fn flicker(mount: &Mount, name: &str) {
    fs::write(mount.path(name), b"").and_then(|()| fs::remove_file(mount.path(name))).expect("comes and goes");
}

#[test]
fn a_large_directory_stays_warm() {
    let (meta, writer) = shared::own_volume();
    let files = make_dir(&meta, &writer, "large", 9_000);
    let reader = Mount::start(&meta);
    assert_eq!(fs::read_dir(reader.path("large")).expect("opens").count(), files.len());
    wait_for("a warm pass", || (queries(&reader, &files) <= 200).then_some(()));
}

#[test]
fn a_tree_beyond_the_budget_stays_warm_in_part_and_shows_each_change() {
    let (meta, writer) = shared::own_volume();
    let files = writer.make_files_apart(150, 0o600);
    let reader = Mount::start_as(&meta, &["--read-ahead", "0"], |mut command| {
        command.env("HOLDFAST_TEST_META_CACHE_BYTES", "200000");
        command
    });
    let cold = queries(&reader, &files);
    let warm = wait_for("a cheaper pass", || Some(queries(&reader, &files)).filter(|warm| *warm < cold * 3 / 4));
    assert!(warm > 50, "{warm} queries: the whole tree fits");
    for file in &files {
        writer.set_mode(file, 0o640);
        assert_eq!(reader.mode(file), 0o640);
    }
}

#[test]
fn renames_in_a_shared_directory_leave_other_directories_warm() {
    let (meta, other) = shared::own_volume();
    let files = make_dir(&meta, &other, "code", 100);
    fs::create_dir(other.path("spool")).expect("makes");
    // The kernel does not look the source up again, so the mount renames a name that a recall has made unknown.
    let mount = Mount::start_with(&meta, &["--read-ahead", "0", "--entry-cache", "600"]);
    let round = |_| {
        write_alone(mount.path("spool/new"), Vec::new());
        other.set_mode("spool/new", 0o600);
        flicker(&other, "spool/theirs");
        fs::rename(mount.path("spool/new"), mount.path("spool/ours")).expect("renames");
        queries(&mount, &files)
    };
    wait_for("warm passes", || ((0..5).map(round).sum::<u64>() < 50).then_some(()));
}

/// Runs `work` while a file of this name comes and goes.
fn while_busy(mount: &Mount, name: &str, work: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            flicker(mount, name);
            std::thread::sleep(Duration::from_millis(1));
        }
    });
}

#[test]
fn paths_through_a_busy_directory_stay_warm_and_show_each_change() {
    const NOBODY: u32 = 65_534;
    let (meta, writer) = shared::own_volume();
    let files = make_dir(&meta, &writer, "www/lib", 10);
    let many: Vec<String> = files.iter().cycle().take(300).cloned().collect();
    let reader = Mount::start_with(&meta, &["-o", "allow_other"]);
    let walk = || files.iter().all(|file| reader.path(file).exists());
    let changed_at = |mount: &Mount| fs::metadata(mount.path("www")).and_then(|dir| dir.modified()).expect("is there");
    // Rust asks with statx(2) for the time of birth, and date(1) with a plain stat(2).
    let date = |mount: &Mount| {
        let mut date = Command::new("date");
        date.args(["+%s%N", "-r"]).arg(mount.path("www"));
        process::run(date).ok("date").stdout
    };
    let nobody_gets_through = || {
        let mut test = Command::new("test");
        test.arg("-e").arg(reader.path(&files[0])).uid(NOBODY).status().expect("runs").success()
    };
    // Each permission check of the busy directory is a query, and no lookup is.
    let queries_max = 375;
    while_busy(&writer, "www/session", || {
        wait_for("warm passes", || (0..5).all(|_| queries(&reader, &many) <= queries_max).then_some(()));
        for changer in [&writer, &reader].repeat(3) {
            assert!(walk());
            flicker(&writer, "www/other");
            assert!(date(&writer) <= date(&reader) && changed_at(&writer) <= changed_at(&reader));
            assert!(walk() && nobody_gets_through());
            changer.set_mode("www", 0o700);
            assert!(!nobody_gets_through());
            changer.set_mode("www", 0o755);
            assert!(walk());
            fs::rename(changer.path("www/lib"), changer.path("www/old")).expect("renames");
            assert!(!walk());
            fs::rename(changer.path("www/old"), changer.path("www/lib")).expect("renames");
            // A recalled lease is not granted for a while.
            std::thread::sleep(Duration::from_millis(600));
        }
    });
}
