//! Quotas of directories, users and groups, as programs on a mount see them.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use holdfast_tests::shared;
use nix::sys::statvfs::statvfs;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::chown;
use std::path::Path;
use std::process::Command;

fn quota(args: &[&str]) -> String {
    shared::cluster().holdfast(&[&["quota"], args].concat()).ok("holdfast quota").stdout
}

/// Writes until nothing fits any more. Returns the bytes that were accepted.
fn fill(path: &Path) -> usize {
    fill_until(path, libc::ENOSPC)
}

fn fill_until(path: &Path, errno: i32) -> usize {
    fill_file(&fs::File::create(path).unwrap(), errno)
}

fn fill_file(mut file: &fs::File, errno: i32) -> usize {
    let mut written = 0;
    let full = loop {
        match std::io::Write::write(&mut file, &[8; 100_000]) {
            Ok(count) => written += count,
            Err(error) => break error,
        }
    };
    assert_eq!(full.raw_os_error(), Some(errno));
    // Data that write(2) has accepted must not be refused later.
    file.sync_all().unwrap();
    written
}

#[test]
fn a_directory_is_filled_to_its_quota_and_df_shows_it() {
    let (meta, mount) = shared::own_volume();
    fs::create_dir(mount.path("team")).unwrap();
    let said = quota(&["set", &meta, "/team", "--capacity", "3MiB", "--inodes", "4"]);
    assert!(said.contains("0 B of 3.0 MiB, 0 of 4 files"), "{said}");
    fs::create_dir(mount.path("team/deep")).unwrap();
    fs::write(mount.path("team/first"), vec![7; 1_000_001]).unwrap();
    assert_eq!(fill(&mount.path("team/deep/second")), (3 << 20) - 1_000_001);
    let found = statvfs(&mount.path("team/deep")).unwrap();
    assert_eq!((found.blocks() * found.fragment_size(), found.blocks_free(), found.files()), (3 << 20, 0, 4));
    assert!(statvfs(&mount.path("")).unwrap().blocks_free() > 1 << 20, "the volume has no limit");
    fs::write(mount.path("elsewhere"), vec![1; 4 << 20]).unwrap();
    fs::write(mount.path("team/fourth"), b"").unwrap();
    assert_eq!(fs::write(mount.path("team/fifth"), b"").unwrap_err().raw_os_error(), Some(libc::ENOSPC));
    fs::remove_file(mount.path("team/first")).unwrap();
    quota(&["set", &meta, "/team", "--capacity", "5MiB"]);
    fs::write(mount.path("team/again"), vec![1; 2 << 20]).expect("there is room again");
}

#[test]
fn a_quota_is_exact_while_commits_are_under_way() {
    let (meta, mount) = shared::own_volume();
    fs::create_dir(mount.path("team")).unwrap();
    quota(&["set", &meta, "/team", "--capacity", "512KiB"]);
    for round in 0..30 {
        let file = fs::File::create(mount.path("team/file")).unwrap();
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| fill_file(&file, libc::ENOSPC));
            // Each close of a copy commits, as in a program that starts others.
            while !writer.is_finished() {
                drop(file.try_clone().unwrap());
            }
            assert_eq!(writer.join().unwrap(), 512 << 10, "round {round}");
        });
    }
}

#[test]
fn files_that_were_there_count_and_trees_are_copied_into_a_quota() {
    let (meta, mount) = shared::own_volume();
    for dir in ["a/b/c", "tree/x"] {
        fs::create_dir_all(mount.path(dir)).unwrap();
        fs::write(mount.path(dir).join("f"), [1; 5000]).unwrap();
    }
    quota(&["set", &meta, "a", "--capacity", "1GiB"]);
    let used = || {
        let listed: Value = serde_json::from_str(&quota(&["list", &meta, "--json"])).unwrap();
        (listed[0]["path"].clone(), listed[0]["used_bytes"].as_u64(), listed[0]["used_inodes"].as_u64())
    };
    assert_eq!(used(), ("/a".into(), Some(5000), Some(3)));
    let moved = fs::rename(mount.path("tree"), mount.path("a/tree"));
    assert_eq!(moved.unwrap_err().raw_os_error(), Some(libc::EXDEV));
    let mv = Command::new("mv").args([mount.path("tree"), mount.path("a/tree")]).status().unwrap();
    assert!(mv.success() && fs::read(mount.path("a/tree/x/f")).unwrap() == [1; 5000]);
    assert_eq!(used(), ("/a".into(), Some(10_000), Some(6)));
    quota(&["remove", &meta, "/a"]);
    assert!(quota(&["list", &meta]).contains("no directory has a quota"));
    fs::rename(mount.path("a/tree"), mount.path("tree")).expect("it can move again");
}

#[test]
fn mistakes_are_named() {
    let (meta, _mount) = shared::own_volume();
    let refused = |args: &[&str], code, hint| {
        shared::cluster().holdfast(&[&["quota", "set", &meta], args].concat()).refused(code, hint);
    };
    refused(&["/none", "--capacity", "1G"], 1, "no such directory");
    refused(&["/", "--capacity", "1G"], 1, "holdfast config");
    refused(&["/none"], 2, "--capacity");
}

#[test]
fn users_and_groups_are_filled_to_their_quotas_also_with_writeback() {
    for (flag, options) in [("--uid", &[][..]), ("--gid", &["--writeback"])] {
        let (meta, other) = shared::own_volume();
        fs::write(other.path("old"), [7; 1001]).unwrap();
        chown(other.path("old"), Some(5), Some(5)).unwrap();
        let said = quota(&["set", &meta, flag, "5", "--capacity", "2MiB", "--inodes", "20"]);
        assert!(said.contains("5: 1001 B of 2.0 MiB, 1 of 20 files"), "{said}");
        let mount = Mount::start_with(&meta, options);
        fs::create_dir(mount.path("d")).unwrap();
        let give = |number: u32| {
            let path = mount.path(&format!("d/{number}"));
            fs::write(&path, b"").unwrap();
            chown(&path, Some(5), Some(5)).map_err(|error| error.raw_os_error())
        };
        (1..20).for_each(|number| give(number).unwrap());
        assert_eq!(give(20), Err(Some(libc::EDQUOT)));
        assert_eq!(fill_until(&mount.path("d/1"), libc::EDQUOT), (2 << 20) - 1001);
        fs::write(mount.path("d/20"), b"others have room").unwrap();
        fs::remove_file(other.path("d/1")).unwrap();
        let told: Value = serde_json::from_str(&quota(&["ls", &meta, "--json"])).unwrap();
        assert_eq!([&told[0][&flag[2..]], &told[0]["used_bytes"], &told[0]["used_inodes"]], [5, 1001, 19]);
        assert!(quota(&["delete", &meta, flag, "5"]).contains("no quota"));
        fs::write(mount.path("d/2"), vec![1; 3 << 20]).unwrap();
    }
    shared::check_invariants();
}

#[test]
fn what_a_mount_has_just_sent_counts_for_its_user() {
    let (meta, _other) = shared::own_volume();
    quota(&["set", &meta, "--uid", "0", "--capacity", "100GiB"]);
    let mount = Mount::start_with(&meta, &["--writeback"]);
    fs::create_dir(mount.path("d")).unwrap();
    (0..100).for_each(|number| fs::write(mount.path(&format!("d/{number}")), b"").unwrap());
    let [first, second] = ["d/first", "d/second"].map(|name| fs::File::create(mount.path(name)).unwrap());
    first.set_len(80 << 30).and_then(|()| first.sync_all()).unwrap();
    assert_eq!(second.set_len(80 << 30).unwrap_err().raw_os_error(), Some(libc::EDQUOT));
}

#[test]
fn a_mount_works_ahead_while_its_user_has_much_room() {
    let (meta, other) = shared::own_volume();
    quota(&["set", &meta, "--uid", "0", "--capacity", "10GiB"]);
    let mount = Mount::start_with(&meta, &["--writeback"]);
    fs::create_dir(mount.path("d")).unwrap();
    (0..100).for_each(|number| fs::write(mount.path(&format!("d/{number}")), b"12345").unwrap());
    assert!(mount.asked_count(&["create"]) < 100, "the cluster has decided about each file");
    let grown = fs::File::create(mount.path("d/huge")).unwrap().set_len(10 << 30);
    assert_eq!(grown.unwrap_err().raw_os_error(), Some(libc::EDQUOT));
    assert_eq!(fs::read_dir(other.path("d")).unwrap().count(), 101);
    assert!(quota(&["get", &meta, "--uid", "0"]).contains("user 0: 500 B of 10.0 GiB, 102 files"));
}

#[test]
fn the_forms_of_juicefs_do_the_same() {
    let (meta, mount) = shared::own_volume();
    fs::create_dir(mount.path("d")).unwrap();
    let set = quota(&["set", &meta, "--path", "/d", "--inodes", "4"]);
    assert_eq!([quota(&["get", &meta, "--path", "/d"]), quota(&["get", &meta, "/d"])], [&*set; 2]);
    assert!(set.contains("0 of 4") && quota(&["ls", &meta]).contains("/d"), "{set}");
    shared::cluster().holdfast(&["quota", "get", &meta, "/d", "--uid", "1"]).refused(2, "only one");
    quota(&["delete", &meta, "--path", "/d"]);
    assert_eq!(quota(&["get", &meta, "/d", "--json"]).trim(), "null");
}

#[test]
fn only_the_nearest_quota_counts() {
    let (meta, mount) = shared::own_volume();
    for dir in ["outer/larger", "outer/smaller"] {
        fs::create_dir_all(mount.path(dir)).unwrap();
    }
    for (dir, capacity) in [("/outer/larger", "2MiB"), ("/outer/smaller", "512KiB"), ("/outer", "1MiB")] {
        quota(&["set", &meta, dir, "--capacity", capacity]);
    }
    assert_eq!(fill(&mount.path("outer/larger/f")), 2 << 20);
    assert_eq!(fill(&mount.path("outer/smaller/f")), 512 << 10);
    assert_eq!(fill(&mount.path("outer/f")), 1 << 20);
}

#[test]
fn a_mount_with_writeback_learns_of_a_new_quota_and_keeps_the_files_that_it_has_accepted() {
    let (meta, other) = shared::own_volume();
    let mount = Mount::start_with(&meta, &["--writeback"]);
    fs::create_dir(mount.path("d")).unwrap();
    let mut count = 0;
    let mut create = || fs::write(mount.path(&format!("d/{count}")), b"").map(|()| count += 1);
    wait_for("the mount to work ahead", || {
        create().unwrap();
        (mount.asked_count(&["ahead"]) > 0).then_some(())
    });

    let uid = nix::unistd::geteuid().to_string();
    quota(&["set", &meta, "--uid", &uid, "--inodes", "1"]);
    let refusal = wait_for("a refusal", || create().err());

    assert_eq!(refusal.raw_os_error(), Some(libc::EDQUOT));
    fs::File::open(mount.path("d")).unwrap().sync_all().unwrap();
    assert_eq!(fs::read_dir(other.path("d")).unwrap().count(), count);
    // The directory counts too.
    let usage = format!(" {} of 1 file or", count + 1);
    wait_for("the usage", || quota(&["get", &meta, "--uid", &uid]).contains(&usage).then_some(()));
}
