//! A restore gives a state that has existed, with the settings and grants of its volume, and damages no other state.

use crate::history::backup::{has_text, restore, small_cluster, write_text};
use crate::security::{grants, tls};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::files::{copy_dir, files_below};
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shell};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

pub fn status(cluster: &Cluster) -> Value {
    serde_json::from_str(&cluster.holdfast(&["status", &cluster.meta("photos")]).ok("status").stdout).expect("JSON")
}

/// The objects of the volume's bucket that have this in their name, sorted.
fn objects(cluster: &Cluster, part: &str) -> Vec<PathBuf> {
    let (bucket, has_part) = (cluster.bucket("photos"), |name: &Path| name.to_string_lossy().contains(part));
    let mut found = files_below(&bucket);
    found.retain(|path| path.strip_prefix(&bucket).is_ok_and(has_part));
    found.sort();
    found
}

/// Does something, and waits for one more object of a kind.
fn followed(cluster: &Cluster, kind: &str, change: impl FnOnce()) {
    let before = objects(cluster, kind).len();
    change();
    process::wait_for(kind, || (objects(cluster, kind).len() > before).then_some(()));
}

fn follow(cluster: &Cluster, flags: &[String]) -> Child {
    let mut command = process::command("holdfast");
    command.args(["backup", &cluster.meta("photos"), "--follow"]).args(flags);
    let follower = process::spawn(command).expect("starts");
    process::wait_for("the backup", || objects(cluster, "/whole.json").pop());
    follower
}

fn stop(mut follower: Child) {
    process::signal(follower.id(), libc::SIGTERM);
    assert!(follower.wait().expect("ends").success());
}

fn shell(dir: &Path, script: &str) -> String {
    let mut command = Command::new("bash");
    command.args(shell::script("-euc", script)).current_dir(dir);
    process::run(command).ok(script).stdout
}

#[test]
fn a_backup_outlives_its_volume_and_a_gap_in_its_changes_is_named() {
    let cluster = small_cluster();
    let meta = cluster.format("photos");
    let (mount, follower) = (Mount::start(&meta), follow(&cluster, &[]));
    for name in ["a", "b", "c"] {
        followed(&cluster, "/changes-", || fs::create_dir(mount.path(name)).expect("makes"));
    }
    mount.umount_when_idle();
    let destroy = || cluster.holdfast(&["destroy", &meta, "--confirm", "photos", "--keep-objects"]).code == Some(0);
    process::wait_for("the session to end", || destroy().then_some(()));
    stop(follower);
    let names = |volume| shell(&Mount::start(&cluster.meta(volume)).dir, "echo *");
    restore(&cluster, &cluster.bucket("photos"), &["--yes"]).ok("restore");
    assert_eq!(names("photos"), "a b c\n");

    fs::remove_file(&objects(&cluster, "/changes-")[1]).expect("removes");
    assert!(cluster.holdfast(&["backup", &meta, "--list"]).ok("list").stderr.contains("is missing"));
    let refused = cluster.holdfast(&["restore", &meta, "--as", "old"]);
    let time = refused.stderr.split_whitespace().last().expect("advice").to_owned();
    refused.refused(1, "changes-*-00000001_* of the backup");
    cluster.holdfast(&["restore", &meta, "--as", "old", "--at", &time]).ok("restore as advised");
    cluster.holdfast(&["restore", &meta, "--as", "rest", "--incomplete"]).ok("restore");
    assert_eq!([names("old"), names("rest")], ["a\n", "a\n"]);
}

#[test]
fn the_newest_settings_and_grants_come_back_in_a_new_cluster() {
    let (dir, cluster, meta) = grants::cluster(&["stolen", "operator"]);
    let run = |line: &str| tls::holdfast(&dir, Some("admin"), &line.split(' ').collect::<Vec<_>>());
    let admin = |line: String| run(&line).ok(&line).stdout;
    fs::create_dir(grants::mount(&dir, &meta, "admin", "subdir=/").path("reports")).expect("makes");
    admin(format!("access grant {meta} fired"));
    let follower = follow(&cluster, &crate::security::access::tls_flags(&dir, "admin"));
    followed(&cluster, "/settings-", || drop(admin(format!("access revoke {meta} fired"))));
    admin(format!("config {meta} --keep-changes 1d --upload-limit 50M --capacity 1GiB --option verify_puts=true"));
    admin(format!("access grant {meta} client --read-only --subdir /reports"));
    admin(format!("access grant {meta} auditor --read-only --all-volumes"));
    admin(format!("access enforce {meta} --yes"));
    admin(format!("cert revoke {meta} {}", dir.join("stolen.pem").display()));
    stop(follower);
    let set = || [admin(format!("config {meta}")), admin(format!("access list {meta}"))];
    let before = set();

    cluster.kill(1);
    cluster.wipe(1);
    cluster.start_node(1);
    tls::leader(&dir, &meta);
    let bucket = cluster.bucket("photos");
    let said = admin(format!("restore {meta} --storage file --bucket {} --yes", bucket.display()));
    assert!(said.contains("grants are enforced again"), "{said}");
    assert_eq!(set(), before);
    assert!(admin(format!("cert list {meta}")).contains("client/stolen"));
    let refused = fs::write(grants::mount(&dir, &meta, "client", "subdir=/").path("f"), "x").expect_err("read-only");
    assert_eq!(refused.raw_os_error(), Some(libc::EROFS));
    admin(format!("access grant {meta} operator --admin"));
    tls::holdfast(&dir, Some("operator"), &["restore", &meta, "--as", "second"]).ok("an administrator by a grant");

    let plain = small_cluster();
    restore(&plain, &bucket, &["--as", "open"]).refused(1, "the volume had enforced grants");
    restore(&plain, &bucket, &["--as", "open", "--without-grants"]).ok("restore");
    objects(&cluster, "/settings-").into_iter().for_each(|path| fs::write(path, "damaged").expect("writes"));
    let damaged = restore(&plain, &bucket, &["--as", "damaged"]);
    assert!(damaged.code == Some(1) && damaged.stderr.contains("grants cannot be read"), "{damaged:?}");
    objects(&cluster, "/settings-").into_iter().for_each(|path| fs::remove_file(path).expect("removes"));
    let warned = restore(&plain, &bucket, &["--as", "older"]).ok("a backup as version 0.4 made it").stderr;
    assert!(warned.contains("grants and their enforcement"), "{warned}");
}

#[test]
fn two_restores_of_one_backup_share_no_object_name() {
    let first = small_cluster();
    first.holdfast(&["backup", &first.format("photos")]).ok("backup");
    for text in ["one", "two"] {
        let cluster = small_cluster();
        restore(&cluster, &first.bucket("photos"), &["--yes"]).ok("restore");
        assert!(status(&cluster)["backed_up"].is_null(), "a restore is no backup");
        write_text(&Mount::start(&cluster.meta("photos")), "f", &text.repeat(2));
    }
    assert_eq!(objects(&first, "/chunks/").len(), 2);
}

#[test]
fn the_status_has_no_backup_that_has_failed_or_was_left_behind() {
    let cluster = small_cluster();
    let meta = cluster.format("photos");
    let (old, new) = (cluster.bucket("photos"), cluster.bucket("moved"));
    let has_backup = || status(&cluster)["backed_up"].is_string();
    let mount = Mount::start(&meta);
    write_text(&mount, "f", "moved");
    mount.umount_when_idle();
    copy_dir(&old, &new);
    shell(&old, "touch backup-photos");
    cluster.holdfast(&["backup", &meta]).refused(1, "backup-photos");
    assert!(!has_backup());
    shell(&old, "rm -r backup-photos");
    cluster.holdfast(&["backup", &meta]).ok("backup");
    assert!(has_backup());

    let said = cluster.holdfast(&["config", &meta, "--bucket", &new.to_string_lossy()]).ok("moves").stderr;
    assert!(said.contains("needs a backup in its new bucket") && !has_backup(), "{said}");
    cluster.holdfast(&["backup", &meta]).ok("backup");
    assert!(has_backup());
    cluster.holdfast(&["restore", &meta, "--as", "old"]).ok("restore");
    assert!(has_text(&Mount::start(&cluster.meta("old")), "f", "moved"));
}

#[test]
fn one_path_comes_back_with_its_own_objects_alone() {
    let cluster = small_cluster();
    let meta = cluster.format("photos");
    cluster.holdfast(&["config", &meta, "--trash-days", "1"]).ok("config");
    let mount = Mount::start(&meta);
    let script = r"mkdir -p e a/d other; mv e a/d; head -c 200000 /dev/urandom >other/one; cp other/one a/beside; cd a/d
        head -c 9000000 /dev/urandom >big; printf over | dd of=big bs=1 seek=4194302 conv=notrunc status=none
        fallocate --punch-hole -o 100 -l 5000 big; cp big copy; cp big ../outside; truncate -s 70000000 sparse
        echo end >>sparse; ln big e/again; ln big ../../linked; ln -s big link; mkfifo pipe; echo x >$'no\xfftext'
        setfattr -n user.color -v green big; chmod 2750 e ..; chown 1:2 sparse";
    shell(&mount.dir, script);
    cluster.holdfast(&["quota", "set", &meta, "--path", "/other", "--inodes", "99"]).ok("quota");
    let facts = r"stat -c %a a; cd a/d; find . -printf '%p %y %m %U %G %s %l %T@\n' | sort
        find . -type f ! -name sparse -exec cksum {} + | sort; tail -c 4 sparse; getfattr -dR . | sort";
    let before = shell(&mount.dir, facts);
    cluster.holdfast(&["backup", &meta]).ok("backup");
    fs::remove_dir_all(mount.path("a")).expect("removes");

    let restore = |name: &str, path: &str| cluster.holdfast(&["restore", &meta, "--as", name, "--path", path]);
    cluster.holdfast(&["restore", &meta, "--path", "/a"]).refused(2, "add --as");
    for missing in ["/d", "/a/d/big/x", "/a/.."] {
        restore("tree", missing).refused(1, "the volume had no");
    }
    restore("tree", "a/d/").ok("a directory");
    let tree = Mount::start(&cluster.meta("tree"));
    assert_eq!(shell(&tree.dir, facts), before);
    assert_eq!(shell(&tree.dir, "echo * */*; stat -c %h a/d/big; rm a/d/copy"), "a a/d\n2\n");
    cluster.holdfast(&["fsck", &cluster.meta("tree"), "--deep"]).ok("fsck");
    restore("single", "/other/one").ok("a file");
    assert_eq!(objects(&cluster, "single-").iter().filter(|path| path.iter().any(|part| part == "chunks")).count(), 1);
    assert_eq!(shell(&Mount::start(&cluster.meta("single")).dir, "cksum */*"), shell(&mount.dir, "cksum other/one"));
}
