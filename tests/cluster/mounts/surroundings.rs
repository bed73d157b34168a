//! What the programs around a mount rely on: fresh attributes of directories, `df`, and mounts that stay.
//! tests/suites/kernels.sh has the cases that need an older kernel or an automounter.

use crate::snapshots::tree_clones::bash;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::{self, Mount};
use holdfast_tests::{process, shared};
use nix::mount::{MntFlags, umount2};
use nix::sys::stat::{fstat, stat};
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// Commits must be faster than a tick of the kernel, or no cache could show.
#[test]
fn a_directory_that_no_lookup_leads_to_shows_changes_at_once() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let writer = Mount::start(&meta);
    for (number, flags) in [&[][..], &["--no-leases"], &["-o", "root_squash"]].into_iter().enumerate() {
        let name = format!("d{number}");
        fs::create_dir(writer.path(&name)).expect("makes");
        let reader = Mount::start_with(&meta, flags);
        let held = File::open(reader.path(&name)).expect("opens");
        for mode in [0o755, 0o775].repeat(20) {
            stat(&reader.path(&name)).expect("is there");
            writer.set_mode(&name, mode);
            assert_eq!(fstat(&held).expect("is there").st_mode & 0o777, mode, "a descriptor, {flags:?}");
            stat(&reader.dir).expect("is there");
            writer.set_mode("", mode);
            assert_eq!(stat(&reader.dir).expect("is there").st_mode & 0o777, mode, "the root, {flags:?}");
        }
    }
}

fn on_old_kernel(plain: Command) -> Command {
    let mut command = Command::new("setarch");
    command.arg("--uname-2.6").arg(plain.get_program()).args(plain.get_args());
    process::copy_env(&plain, &mut command);
    command
}

#[test]
fn a_kernel_that_would_give_wrong_bytes_is_refused() {
    let (meta, mount) = shared::own_volume();
    mount.umount().ok("umount");
    let refused = mount.try_again_as(&meta, &[], on_old_kernel);
    assert!(refused.code == Some(1) && refused.stderr.contains("--unsafe-kernel"), "{}", refused.stderr);
    assert!(!mount::is_mounted(&mount.dir));
    mount.try_again_as(&meta, &["-o", "unsafe-kernel"], on_old_kernel).ok("accepted");
}

#[test]
fn a_log_is_private_also_if_an_old_one_was_not() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let name = format!("private-log-{}", std::process::id());
    let meta = cluster.format(&name);
    let log = format!("/var/log/holdfast-{name}.log");
    let dir = process::scratch_dir("log");
    for flags in [&[][..], &[], &["--log", &log]] {
        cluster.holdfast(&[&["mount", &meta, dir.to_str().unwrap(), "-d"], flags].concat()).ok("mount");
        cluster.holdfast(&["umount", dir.to_str().unwrap()]).ok("umount");
        assert_eq!(stat(log.as_str()).unwrap().st_mode & 0o777, 0o600);
        fs::set_permissions(&log, fs::Permissions::from_mode(0o644)).unwrap();
    }
    fs::remove_file(log).unwrap();
}

#[test]
fn a_squashed_root_is_refused_also_where_its_lookups_must_succeed() {
    let (meta, admin) = shared::own_volume();
    bash(&admin, "umask 0; mkdir -p ann/dir public; touch ann/file ann/dir/file; ln -s .. ann/link; chmod 700 ann")
        .ok("a home");
    let squashed = Mount::start_as(&meta, &["-o", "root_squash", "--unsafe-kernel"], on_old_kernel);
    for call in [
        "cat ann/file",
        "cat ann/dir/file",
        "cat ann/absent",
        "stat ann/dir",
        "stat -f ann/dir",
        "ls ann/link/",
        "cd ann/dir",
        "touch ann/file",
        "touch ann/dir/new",
        "truncate -s 1 ann/file",
        "link ann/file public/file",
        "setfattr -n user.a ann/file",
        "unlink ann/file",
    ] {
        let said = bash(&squashed, call).stderr;
        assert!(said.contains("Permission denied"), "{call}: {said}");
    }
    // This leaves a refusal that is never delivered.
    fs::remove_file(squashed.path("ann/file")).expect_err("is refused");
    admin.set_mode("ann", 0o755);
    fs::read(squashed.path("ann/file")).expect("is allowed now");
}

#[test]
fn a_detached_mount_that_is_stopped_leaves_the_next_one_alone() {
    let (meta, mount) = shared::own_volume();
    let first = mount.keeper_pid();
    let busy = File::open(&mount.dir).expect("opens");
    umount2(&mount.dir, MntFlags::MNT_DETACH).expect("detaches");
    mount.try_again(&meta, &[]).ok("the next mount");
    process::signal(first, libc::SIGTERM);
    process::wait_for("the signal", || mount.log_text().contains("unmounting").then_some(()));
    drop(busy);
    process::wait_for("the end of the first mount", || mount.log_text().contains("clean=true").then_some(()));
    assert!(mount::is_mounted(&mount.dir));
}

#[test]
fn df_shows_a_user_the_quota_that_leaves_her_the_least_room() {
    let (meta, mount) = shared::own_volume();
    bash(&mount, "mkdir -m 2777 team; chgrp 50 team; truncate -s 1M own; chown 4001 own").ok("files");
    let cluster = shared::cluster();
    cluster.holdfast(&["config", &meta, "--capacity", "64MiB", "--inodes", "1000"]).ok("config");
    cluster.holdfast(&["quota", "set", &meta, "--uid", "4001", "--capacity", "8MiB", "--inodes", "9"]).ok("quota");
    cluster.holdfast(&["quota", "set", &meta, "--gid", "50", "--capacity", "4MiB"]).ok("quota");
    // Blocks of 4 KiB in all and free, and inodes in all.
    let df = |uid: u32, dir: &str| {
        let line = format!("setpriv --reuid {uid} --regid {uid} --clear-groups stat -f -c '%b %a %c' {dir}");
        bash(&mount, &line).ok("statfs").stdout
    };
    assert_eq!(df(4001, "."), "2048 1792 9\n");
    assert_eq!(df(4001, "team"), "1024 1024 9\n");
    assert_eq!(df(4002, "."), "16384 16128 1000\n");
    assert_eq!(df(0, "team"), "16384 16128 1000\n");
}

#[test]
fn removing_a_file_makes_room_at_once_and_the_trash_keeps_it_until_the_room_is_used() {
    for (volume, flags) in [("evicts", &[][..]), ("evicts-ahead", &["--writeback"])] {
        let meta = shared::cluster().format(volume);
        shared::cluster().holdfast(&["config", &meta, "--capacity", "1MiB", "--trash-days", "7"]).ok("config");
        let mount = Mount::start_with(&meta, flags);
        let kept = || bash(&mount, "shopt -s nullglob; set -- .trash/*/*; echo $#").ok("lists").stdout;
        bash(&mount, "truncate -s 256K a b c; rm a b; sync .").ok("files");
        assert_eq!(statvfs(&mount.dir).expect("statfs").blocks_available(), 768 / 4);
        assert_eq!(kept(), "2\n");
        bash(&mount, "head -c 512K /dev/zero >new; sync new").ok("takes the room of one removed file");
        process::wait_for("the eviction", || (kept() == "1\n").then_some(()));
        bash(&mount, "truncate -s 257K more").refused(1, "No space left");
    }
    shared::check_invariants();
}

#[test]
fn removing_an_absent_acl_succeeds() {
    let (_, mount) = shared::own_volume();
    bash(&mount, "mkdir d; setfattr -x system.posix_acl_access d; setfattr -x system.posix_acl_default d").ok("ACLs");
    bash(&mount, "setfattr -x user.absent d").refused(1, "No such attribute");
}
