//! A mount answers by itself what nobody else can have changed, and never shows what is no longer true.

use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared, shell};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const FILES: usize = 50;

/// How many questions about names and attributes a mount has asked the cluster.
fn asked_count(mount: &Mount) -> u64 {
    mount.asked_count(&["lookup", "getattr", "open", "readdir"])
}

/// Two mounts of one volume, with empty files in the directory "d".
fn two_mounts_with_files() -> (Mount, Mount) {
    shared::replicated_cluster();
    let (meta, writer) = shared::own_volume();
    let reader = Mount::start(&meta);
    fs::create_dir(writer.path("d")).expect("makes");
    (0..FILES).for_each(|number| fs::write(writer.path(&format!("d/f{number}")), b"").expect("writes"));
    (writer, reader)
}

fn stat_all(mount: &Mount) {
    for number in 0..FILES {
        fs::metadata(mount.path(&format!("d/f{number}"))).expect("is there");
    }
}

fn run(mount: &Mount, line: &str) -> String {
    let done = Command::new("sh").args(shell::script("-c", line)).current_dir(&mount.dir).output().expect("runs");
    assert!(done.status.success(), "{done:?}");
    String::from_utf8(done.stdout).expect("text")
}

/// Repeats a pass over all files until it asks little. On a busy machine a promise may run out now and then.
fn becomes_warm(mount: &Mount, pass: impl Fn()) {
    let asked = || asked_count(mount) + mount.asked_count(&["get_xattr", "list_xattr"]);
    process::wait_for("a pass that asks little", || {
        let before = asked();
        pass();
        (asked() < before + FILES as u64 / 2).then_some(())
    });
}

#[test]
fn hard_links_and_acls_are_cached_and_their_changes_are_seen_at_once() {
    let (writer, reader) = two_mounts_with_files();
    run(&writer, "cp -rl d links && setfacl -m u:4001:rw d/* && setfattr -n user.tag -v old d/*");
    becomes_warm(&reader, || drop(run(&reader, "getfattr -d -m - d/*")));
    run(&writer, "setfacl -m u:4002:r links/f1 && setfattr -n user.tag -v new links/f2 && rm links/f3");
    run(&reader, "getfacl -n d/f1 | grep 4002 && getfattr -d d/f2 | grep new && test $(stat -c %h d/f3) = 1");
    run(&reader, "chmod g= links/f4 && getfacl -n d/f4 | grep mask::---");
}

#[test]
fn a_log_or_a_lock_file_of_another_mount_leaves_its_neighbours_cached() {
    let (writer, reader) = two_mounts_with_files();
    for change in ["echo line >>d/log", "touch d/lock && rm d/lock"] {
        becomes_warm(&reader, || {
            // The leader waits for no idle client, so the writer's budget lasts also on a busy machine.
            std::thread::sleep(Duration::from_millis(300));
            run(&writer, change);
            stat_all(&reader);
        });
    }
    assert_eq!(listed(&reader), listed(&writer));
}

#[test]
fn what_nobody_changes_is_asked_once_and_changes_are_seen_at_once() {
    let (writer, reader) = two_mounts_with_files();
    becomes_warm(&reader, || stat_all(&reader));
    for round in 1..=60_usize {
        let name = format!("d/f{}", round % FILES);
        fs::write(writer.path(&name), vec![1; round]).expect("writes");
        assert_eq!(fs::metadata(reader.path(&name)).expect("is there").len(), round as u64);
        fs::rename(writer.path(&name), writer.path("d/moved")).expect("renames");
        assert!(fs::metadata(reader.path(&name)).is_err() && fs::metadata(reader.path("d/moved")).is_ok());
        fs::rename(reader.path("d/moved"), reader.path(&name)).expect("renames");
        assert!(fs::metadata(writer.path(&name)).is_ok() && fs::metadata(writer.path("d/moved")).is_err());
    }
}

/// Samba asks so for each file of a listing.
#[test]
fn empty_lists_of_extended_attributes_are_not_asked_for() {
    let (writer, reader) = two_mounts_with_files();
    process::wait_for("a look at all files that asks little", || {
        let before = reader.asked_count(&["list_xattr"]);
        assert_eq!(run(&reader, "getfattr d/*"), "");
        (reader.asked_count(&["list_xattr"]) < before + FILES as u64 / 2).then_some(())
    });
    run(&writer, "setfattr -n user.new d/f7");
    assert_eq!(run(&reader, "getfattr d/*"), "# file: d/f7\nuser.new\n\n");
}

#[test]
fn names_are_not_asked_for_where_this_mount_makes_them() {
    shared::replicated_cluster();
    let (_, mount) = shared::own_volume();
    process::wait_for("a new directory that is filled without questions", || {
        let before = asked_count(&mount);
        fs::create_dir(mount.path("d")).expect("makes");
        (0..FILES).for_each(|number| fs::write(mount.path(&format!("d/f{number}")), b"").expect("writes"));
        let is_absent = |number| fs::metadata(mount.path(&format!("d/none{number}"))).is_err();
        assert!((0..FILES).all(is_absent));
        let asked = asked_count(&mount) - before;
        fs::remove_dir_all(mount.path("d")).expect("removes");
        (asked < FILES as u64 / 2).then_some(())
    });
}

#[test]
fn a_mount_that_is_stopped_holds_up_nobody_and_is_right_afterwards() {
    let (writer, reader) = two_mounts_with_files();
    for round in 0..5 {
        stat_all(&reader);
        let pid = reader.pid().expect("it is served");
        process::signal(pid, libc::SIGSTOP);
        fs::write(writer.path("d/f0"), vec![1; round + 1]).expect("writes");
        fs::write(writer.path(&format!("d/new{round}")), b"").expect("writes");
        process::signal(pid, libc::SIGCONT);
        assert_eq!(fs::metadata(reader.path("d/f0")).expect("is there").len(), round as u64 + 1);
        fs::metadata(reader.path(&format!("d/new{round}"))).expect("is there");
    }
}

#[test]
fn directories_of_a_path_are_not_looked_up_at_each_call() {
    shared::replicated_cluster();
    let (_, mount) = shared::own_volume();
    fs::create_dir_all(mount.path("a/b/c")).expect("makes");
    fs::write(mount.path("a/b/c/f"), b"").expect("writes");
    process::wait_for("calls that ask the mount only for the file", || {
        let before = mount.request_count("lookup");
        assert!((0..1_000).all(|_| fs::metadata(mount.path("a/b/c/f")).is_ok()));
        (mount.request_count("lookup") < before + 2_000).then_some(())
    });
}

#[test]
fn a_listing_that_nobody_changes_asks_the_cluster_nothing_and_the_mount_little() {
    let (_, mount) = two_mounts_with_files();
    process::wait_for("a listing with attributes that asks little", || {
        let (asked, requests) = (asked_count(&mount), mount.request_count("lookup"));
        assert_eq!(listed(&mount).len(), FILES);
        let is_quiet = asked_count(&mount) == asked && mount.request_count("lookup") < requests + FILES as u64 / 2;
        is_quiet.then_some(())
    });
}

/// Name, size, mode and links of each file in "d".
fn listed(mount: &Mount) -> BTreeMap<String, (u64, u32, u64)> {
    let entries = fs::read_dir(mount.path("d")).expect("opens").map(|entry| entry.expect("is read"));
    let told = entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?)));
    told.map(|(name, meta)| (name, (meta.len(), meta.mode(), meta.nlink()))).collect()
}

#[test]
fn a_directory_that_is_listed_all_the_time_shows_changes_of_its_files_at_once() {
    let (writer, reader) = two_mounts_with_files();
    fs::create_dir(writer.path("other")).expect("makes");
    for round in 0..10_u32 {
        // After a change by somebody else, the kernel caches no names for a second.
        std::thread::sleep(Duration::from_millis(1_100));
        let file = format!("d/f{round}");
        let meta = || fs::metadata(reader.path(&file)).expect("is there");
        while_in_use(
            || drop(listed(&reader)),
            || match round % 5 {
                0 => {
                    fs::write(writer.path(&file), b"new").expect("writes");
                    assert_eq!(meta().len(), 3);
                }
                1 => {
                    writer.set_mode(&file, 0o604);
                    assert_eq!(meta().mode() & 0o777, 0o604);
                }
                2 => {
                    fs::rename(writer.path(&file), writer.path("d/moved")).expect("renames");
                    assert!(fs::metadata(reader.path(&file)).is_err());
                    fs::rename(writer.path("d/moved"), writer.path(&file)).expect("renames");
                    meta();
                }
                3 => {
                    // A lease of "d" no longer covers the file.
                    fs::hard_link(writer.path(&file), writer.path(&format!("other/{round}"))).expect("links");
                    assert_eq!(meta().nlink(), 2);
                    writer.set_mode(&format!("other/{round}"), 0o604);
                    assert_eq!(meta().mode() & 0o777, 0o604);
                }
                _ => {
                    fs::remove_file(writer.path(&file)).expect("removes");
                    assert!(fs::metadata(reader.path(&file)).is_err());
                }
            },
        );
        assert_eq!(listed(&reader), listed(&writer));
    }
}

#[test]
fn a_path_in_constant_use_shows_changes_of_its_directories_at_once() {
    shared::replicated_cluster();
    let (meta, writer) = shared::own_volume();
    let reader = Mount::start(&meta);
    for round in 0..12_u32 {
        let path = |below: &str| format!("a{round}/{below}");
        fs::create_dir_all(writer.path(&path("b/c"))).expect("makes");
        // After a change by somebody else, the kernel caches no names for a second.
        std::thread::sleep(Duration::from_millis(1_100));
        let paths = [path("b/c"), path("moved/c")];
        while_in_use(
            || paths.iter().for_each(|path| drop(fs::metadata(reader.path(path)))),
            || {
                if round % 2 == 0 {
                    writer.set_mode(&path("b/c"), 0o700 | round);
                    assert_eq!(reader.mode(&path("b/c")), 0o700 | round);
                } else {
                    fs::rename(writer.path(&path("b")), writer.path(&path("moved"))).expect("renames");
                    assert!(fs::metadata(reader.path(&path("b"))).is_err());
                    fs::metadata(reader.path(&path("moved/c"))).expect("is there");
                }
            },
        );
    }
}

/// Runs `change` while threads `look` all the time. There are more threads than cores, so some wait for a core when an
/// answer comes.
fn while_in_use(look: impl Fn() + Sync, change: impl FnOnce() + Send) {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    look();
                }
            });
        }
        let changed = scope.spawn(move || {
            std::thread::sleep(Duration::from_millis(50));
            change();
        });
        let changed = changed.join();
        is_over.store(true, Ordering::Relaxed);
        changed.expect("the change is seen");
    });
}
