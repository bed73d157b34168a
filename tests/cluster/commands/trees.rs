//! Commands that take a whole tree: what `rmr` removes, and what `summary` counts.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended, with_own_fds};
use holdfast_tests::shared;
use serde_json::Value;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Read;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;

pub fn holdfast(args: &[&str], user: u32) -> Ended {
    let mut command = process::command("holdfast");
    command.args(args);
    if user != 0 {
        command.uid(user).gid(user);
    }
    process::run(command)
}

/// 30 directories in three levels, with 20 files in each.
fn grow(mount: &Mount, name: &str) {
    for number in 0..30 {
        let dir = mount.path(&format!("{name}/{}/{}", number % 3, number));
        fs::create_dir_all(&dir).expect("makes");
        (0..20).for_each(|file| fs::write(dir.join(file.to_string()), vec![7; 100 * file]).expect("writes"));
    }
}

#[test]
fn a_tree_is_counted_and_removed_as_one_thing() {
    let (meta, other) = shared::own_volume();
    let mount = Mount::start(&meta);
    grow(&mount, "t");
    let path = mount.path("t").to_string_lossy().into_owned();
    let told: Value =
        serde_json::from_str(&holdfast(&["summary", "--json", &path], 0).ok("summary").stdout).expect("JSON");
    assert_eq!((&told["files"], &told["dirs"], &told["bytes"]), (&600.into(), &34.into(), &570_000.into()));
    assert_eq!(told["entries"].as_array().map(Vec::len), Some(3));
    let info = holdfast(&["info", "-r", "--json", &path], 0).ok("info").stdout;
    assert!(info.contains("\"files\": 600"), "{info}");

    // Others see each step, a file in use stays, and what somebody adds meanwhile goes too.
    let open = mount.path("t/0/0/5");
    let (said, left) = with_own_fds(move || {
        let mut file = File::open(open).expect("opens");
        let said = holdfast(&["rmr", &path], 0).ok("rmr").stdout;
        let mut left = Vec::new();
        file.read_to_end(&mut left).expect("reads");
        (said, left)
    });
    assert!(said.contains("634 files and directories"), "{said}");
    assert_eq!(left.len(), 500);
    assert!(!mount.path("t").exists() && !other.path("t").exists());
    fs::create_dir(mount.path("t")).expect("the name is free");
    shared::check_invariants();
}

#[test]
fn summary_gives_the_same_from_totals_as_from_listings_and_lists_less() {
    let (meta, _) = shared::own_volume();
    let (writer, mount) =
        (Mount::start_with(&meta, &["--writeback"]), Mount::start_with(&meta, &["-o", "allow_other"]));
    grow(&writer, "t");
    let summary = |path: &str, depth: &str, user| holdfast(&["summary", "--json", "-d", depth, path], user);
    let sums = |depth| {
        let told: Value =
            serde_json::from_str(&summary(&mount.path("t").to_string_lossy(), depth, 0).ok("summary").stdout)
                .expect("JSON");
        ["files", "dirs", "bytes", "used_bytes"].map(|key| told[key].as_u64().expect("a number"))
    };
    // The other mount may not have sent all of it yet.
    assert_eq!(sums("0")[..3], [600, 34, 570_000]);
    File::create(writer.path("t/0/0/sparse")).and_then(|file| file.set_len(1 << 30)).expect("makes");
    std::os::unix::fs::symlink("sparse", writer.path("t/0/0/link")).expect("links");
    writer.umount_when_idle();

    let from_totals = sums("0");
    assert_eq!(from_totals, sums("9"));
    let log = process::scratch_dir("summary").join("access.log");
    let logged = Mount::start_with(&meta, &["--access-log", &log.to_string_lossy()]);
    summary(&logged.path("t").to_string_lossy(), "0", 0).ok("summary");
    logged.umount_when_idle();
    let requests = fs::read_to_string(log).expect("reads");
    assert!(requests.contains("ioctl") && !requests.contains("readdir"), "{requests}");
    fs::hard_link(mount.path("t/0/0/7"), mount.path("t/1/1/again")).expect("links");
    assert_eq!(sums("0"), [from_totals[0] + 1, from_totals[1], from_totals[2], from_totals[3]]);

    ["", "t", "t/2"].into_iter().for_each(|dir| mount.set_mode(dir, 0o755));
    mount.set_mode("t/2/2", 0o700);
    let said = summary(&mount.path("t/2").to_string_lossy(), "0", 1000);
    assert!(said.code == Some(1) && said.stderr.contains("t/2/2"), "{said:?}");
    shared::check_invariants();
}

#[test]
fn summary_lists_only_the_directories_that_it_shows() {
    let (meta, _) = shared::own_volume();
    let writer = Mount::start(&meta);
    for number in 1..=30 {
        fs::create_dir_all(writer.path(&format!("t/{number}"))).expect("makes");
        fs::write(writer.path(&format!("t/{number}/file")), vec![7; number]).expect("writes");
    }
    writer.umount_when_idle();
    let mount = Mount::start(&meta);
    let summary = |entries| -> Value {
        let said = holdfast(&["summary", "--json", "-e", entries, &mount.path("t").to_string_lossy()], 0);
        serde_json::from_str(&said.ok("summary").stdout).expect("JSON")
    };
    let listings = || mount.request_count("readdir") + mount.request_count("readdirplus");
    let (largest, listed) = (summary("2"), listings());
    assert!((3..15).contains(&listed), "{listed} listings");
    let mut all = summary("30");
    all["entries"].as_array_mut().expect("entries").truncate(2);
    assert_eq!((&largest, &largest["bytes"]), (&all, &465.into()));
}

#[test]
fn json_has_names_that_are_no_text() {
    let (_, mount) = shared::own_volume();
    let dir = mount.dir.join(OsStr::from_bytes(b"\xff"));
    fs::create_dir(&dir).expect("makes");
    for name in ["summary", "info"] {
        let mut command = process::command("holdfast");
        command.args([name, "--json"]).arg(&dir);
        assert!(process::run(command).ok(name).stdout.contains('\u{fffd}'));
    }
}

#[test]
fn rmr_removes_no_more_than_its_caller_may() {
    let (meta, _) = shared::own_volume();
    let mount = Mount::start_with(&meta, &["-o", "allow_other"]);
    grow(&mount, "mine");
    let (mine, locked) = (mount.path("mine"), mount.path("mine/1/1"));
    for dir in [&mount.dir, &mine, &mine.join("0"), &mine.join("1"), &mine.join("2")] {
        fs::set_permissions(dir, PermissionsExt::from_mode(0o777)).expect("changes");
    }
    // Another test may have changed the umask of the process.
    fs::set_permissions(&locked, PermissionsExt::from_mode(0o755)).expect("changes");
    chown(&locked, Some(0), Some(0)).expect("changes");
    let said = holdfast(&["rmr", &locked.to_string_lossy()], 1000);
    assert!(said.code == Some(1) && said.stderr.contains("ermission denied"), "{said:?}");
    assert_eq!(fs::read_dir(&locked).expect("lists").count(), 20);
    // As with rm -r, an empty directory goes without any right to it.
    fs::create_dir(mine.join("empty")).expect("makes");
    mount.set_mode("mine/empty", 0o700);
    holdfast(&["rmr", &mine.join("empty").to_string_lossy()], 1000).ok("rmr");
    assert!(!mine.join("empty").exists());
    let said = holdfast(&["rmr", "/proc/version"], 0);
    assert!(said.code == Some(1) && said.stderr.contains("not on a holdfast mount"), "{said:?}");
}

/// Containers often have no more than this.
#[test]
fn rmr_removes_nothing_through_a_read_only_bind_mount() {
    let (meta, _) = shared::own_volume();
    let mount = Mount::start(&meta);
    grow(&mount, "t");
    let bound = tempfile::tempdir().expect("a directory");
    let run = |program: &str, args: &[&str]| {
        let mut command = std::process::Command::new(program);
        command.args(args);
        process::run(command).ok(program);
    };
    let (from, to) = (mount.dir.to_string_lossy(), bound.path().to_string_lossy());
    run("mount", &["--bind", &from, &to]);
    run("mount", &["-o", "remount,bind,ro", &to]);
    let said = holdfast(&["rmr", &format!("{to}/t")], 0);
    run("umount", &[&to]);
    said.refused(1, "Read-only file system");
    assert_eq!(fs::read_dir(mount.path("t")).expect("lists").count(), 3);
}

#[test]
fn space_is_freed_after_an_rmr_that_has_failed_half_way() {
    let (meta, _) = shared::own_volume();
    let mount = Mount::start_with(&meta, &["-o", "allow_other"]);
    grow(&mount, "t");
    let mut chmod = std::process::Command::new("chmod");
    chmod.args(["-R", "1777"]).arg(&mount.dir);
    process::run(chmod).ok("chmod");
    let path = mount.path("t").to_string_lossy().into_owned();
    // The first refusal comes while other removals are under way.
    holdfast(&["rmr", &path], 1000).refused(1, "not permitted");
    assert!(holdfast(&["rmr", &path], 0).ok("rmr").stdout.contains("634 files and directories"));
    let status = || shared::cluster().holdfast(&["status", &meta]).ok("status").stdout;
    process::wait_for("removed files to be freed", || status().contains("\"orphans\": 0").then_some(()));
}

#[test]
fn two_mounts_remove_one_tree_at_once() {
    let (meta, one) = shared::own_volume();
    let other = Mount::start(&meta);
    grow(&one, "t");
    let paths = [&one, &other].map(|mount| mount.path("t").to_string_lossy().into_owned());
    for rmr in paths.map(|path| std::thread::spawn(move || holdfast(&["rmr", &path], 0))) {
        let ended = rmr.join().expect("ends");
        // One may begin when the other has ended.
        assert!(ended.code == Some(0) || ended.stderr.contains("No such file"), "{ended:?}");
    }
    assert!(!one.path("t").exists() && !other.path("t").exists());
}

#[test]
fn rmr_takes_a_large_directory_that_was_made_ahead_and_each_name_is_audited() {
    let env = vec![("HOLDFAST_METAD_AUDIT_FILES".to_owned(), "true".to_owned())];
    let cluster = Cluster::start_as(Shape { node_count: 1, env, ..Shape::without_sync() });
    let mount = Mount::start_with(&cluster.format("v"), &["--writeback"]);
    fs::create_dir(mount.path("t")).expect("makes");
    (0..300).for_each(|number| fs::write(mount.path(&format!("t/{number}")), "text").expect("writes"));
    fs::hard_link(mount.path("t/7"), mount.path("kept")).expect("links");
    let said = holdfast(&["rmr", &mount.path("t").to_string_lossy()], 0).ok("rmr").stdout;
    assert!(said.contains("301 files and directories"), "{said}");
    assert_eq!(fs::metadata(mount.path("kept")).expect("is there").nlink(), 1);
    let lines = || cluster.node(1).log().matches("did=\"unlink ").count();
    process::wait_for("a line for each name", || (lines() == 300).then_some(()));
}

/// The chain is deeper than the cluster's totals reach, and its path is longer than PATH_MAX.
#[test]
fn the_lookups_of_a_walk_grow_with_the_number_of_entries() {
    const DEPTH: u64 = 300;
    let (_meta, mount) = shared::own_volume();
    let mut dir = File::open(&mount.dir).expect("opens");
    for _ in 0..DEPTH {
        let below = format!("/proc/self/fd/{}/one-level-further", dir.as_raw_fd());
        fs::create_dir(&below).expect("makes");
        dir = File::open(below).expect("opens");
    }
    fs::write(format!("/proc/self/fd/{}/file", dir.as_raw_fd()), vec![7; 100 << 10]).expect("writes");
    drop(dir);
    for (command, result) in [("summary", "100.0 KiB"), ("compact", "of 1 file "), ("warmup", "1 file:")] {
        let before = mount.request_count("lookup");
        let said = holdfast(&[command, &mount.dir.to_string_lossy()], 0).ok(command).stdout;
        let lookups = mount.request_count("lookup") - before;
        assert!(said.contains(result) && lookups < 8 * DEPTH, "{command}: {lookups} lookups, {said}");
    }
}
