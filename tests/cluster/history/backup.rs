//! Backups: a volume is restored from its bucket alone, in a new cluster; or beside itself, in its own.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::Fault;
use holdfast_tests::files::files_below;
use holdfast_tests::files::write_key;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::shell;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

fn cluster() -> Cluster {
    Cluster::start_as(Shape::without_sync())
}

/// One node is enough where none fails.
pub fn small_cluster() -> Cluster {
    Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() })
}

pub fn restore(cluster: &Cluster, bucket: &Path, args: &[&str]) -> Ended {
    let (meta, bucket) = (cluster.meta("photos"), bucket.to_string_lossy().into_owned());
    cluster.holdfast(&[&["restore", &meta, "--storage", "file", "--no-sync", "--bucket", &bucket], args].concat())
}

#[test]
fn a_volume_comes_back_from_its_bucket_when_all_nodes_are_lost() {
    let old = cluster();
    let meta = old.format("photos");
    let bucket = old.bucket("photos");
    let mount = Mount::start(&meta);
    let big: Vec<u8> = (0..3_000_000_u32).map(|at| (at / 7) as u8).collect();
    fs::create_dir(mount.path("d")).expect("makes");
    fs::write(mount.path("d/big"), &big).expect("writes");
    fs::hard_link(mount.path("d/big"), mount.path("again")).expect("links");
    // Too large to be inline, so that there are objects to keep.
    let [changed, removed] = ["as it was", "still here"].map(|text| text.repeat(10_000));
    fs::write(mount.path("changed"), &changed).expect("writes");
    fs::write(mount.path("removed"), &removed).expect("writes");
    fs::set_permissions(mount.path("removed"), fs::Permissions::from_mode(0o640)).expect("changes");

    let key = process::scratch_dir("key").join("backup.key");
    let key = key.to_string_lossy();
    write_key(&*key, old.holdfast(&["cert", "sealing-key"]).ok("a key").stdout);
    let said = old.holdfast(&["backup", &meta, "--keep", "1", "--key", &key]).ok("backup").stdout;
    assert!(said.contains("1 are kept"), "{said}");
    fs::write(mount.path("changed"), "as it is now, and nobody will know").expect("writes");
    fs::remove_file(mount.path("removed")).expect("removes");
    fs::write(mount.path("later"), "lost").expect("writes");
    // Mounts delete removed data, except what a backup still needs. Wait long enough for a wrong deletion to happen.
    let waiting = || {
        let said = old.holdfast(&["status", &meta]).ok("status").stdout;
        serde_json::from_str::<serde_json::Value>(&said).expect("JSON")["deleted_slices"].as_u64()
    };
    process::wait_for("what was removed to be listed", || waiting().filter(|count| *count >= 2));
    std::thread::sleep(Duration::from_secs(3));
    assert!(waiting() >= Some(2), "data that a backup needs was deleted");
    drop(mount);
    old.ids().into_iter().for_each(|id| old.kill(id));

    let new = cluster();
    let wrong = ["restore", &new.meta("fotos"), "--storage", "file", "--bucket", &bucket.to_string_lossy(), "--yes"];
    new.holdfast(&wrong).refused(1, "no backup of a volume \"fotos\"; it has backups of photos");
    restore(&new, &bucket, &["--key", &key]).refused(2, "--yes");
    restore(&new, &bucket, &["--yes", "--at", "2001-01-01T00:00:00Z"]).refused(1, "oldest backup");
    restore(&new, &bucket, &["--yes"]).refused(2, "encrypted");
    let mut search = Command::new("grep");
    search.args(["-rqa", "removed"]).arg(bucket.join("backup-photos"));
    assert_eq!(process::run(search).code, Some(1), "a name of a file is in the bucket");
    let said = restore(&new, &bucket, &["--yes", "--key", &key]).ok("restore").stdout;
    assert!(said.contains("is back as it was at"), "{said}");
    restore(&new, &bucket, &["--yes", "--key", &key]).refused(1, "add --as photos-restored");

    let meta = new.meta("photos");
    let mount = Mount::start(&meta);
    assert_eq!(fs::read(mount.path("again")).expect("reads"), big);
    assert_eq!(fs::metadata(mount.path("d/big")).expect("is there").nlink(), 2);
    assert!(fs::read_to_string(mount.path("changed")).expect("reads") == changed);
    assert!(fs::read_to_string(mount.path("removed")).expect("reads") == removed);
    assert_eq!(fs::metadata(mount.path("removed")).expect("is there").mode() & 0o777, 0o640);
    assert!(!mount.path("later").exists());
    fs::write(mount.path("changed"), "and it goes on").expect("writes");
    fs::rename(mount.path("again"), mount.path("d/again")).expect("renames");
    new.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
    new.holdfast(&["backup", &meta]).refused(2, "pass --key");
    new.holdfast(&["backup", &meta, "--key", &key]).ok("backup");
    assert_eq!(new.holdfast(&["backup", &meta, "--list"]).ok("list").stdout.lines().count(), 2);
}

/// Makes a backup, and returns its time. The next one gets another time.
pub fn back_up(cluster: &Cluster) -> String {
    let meta = cluster.meta("photos");
    cluster.holdfast(&["backup", &meta]).ok("backup");
    std::thread::sleep(Duration::from_secs(1));
    let listed = cluster.holdfast(&["backup", &meta, "--list"]).ok("list").stdout;
    listed.lines().last().and_then(|line| line.split(' ').next()).expect("a time").to_owned()
}

/// Too large to be inline, so that there are objects to keep.
pub fn write_text(mount: &Mount, name: &str, text: &str) {
    fs::write(mount.path(name), text.repeat(20_000)).expect("writes");
}

pub fn has_text(mount: &Mount, name: &str, text: &str) -> bool {
    fs::read_to_string(mount.path(name)).expect("reads") == text.repeat(20_000)
}

#[test]
fn a_restored_volume_keeps_what_its_older_and_newer_backups_need() {
    let first = small_cluster();
    let mount = Mount::start(&first.format("photos"));
    let bucket = first.bucket("photos");
    write_text(&mount, "early", "early");
    let early = back_up(&first);
    fs::remove_file(mount.path("early")).expect("removes");
    let middle = back_up(&first);
    write_text(&mount, "late", "late");
    let late = back_up(&first);
    drop(mount);
    first.kill(1);

    // The second cluster goes on from the middle. Its mount and gc delete objects, but none that a backup needs.
    let second = small_cluster();
    restore(&second, &bucket, &["--yes", "--at", &middle]).ok("restore");
    let meta = second.meta("photos");
    let mount = Mount::start(&meta);
    write_text(&mount, "other", "other");
    fs::remove_file(mount.path("other")).expect("removes");
    std::thread::sleep(Duration::from_secs(3));
    back_up(&second);
    let said = second.holdfast(&["gc", &meta, "--delete"]).ok("gc").stdout;
    assert!(said.contains("nothing is leaked"), "{said}");
    drop(mount);
    second.kill(1);

    for (time, name) in [(&early, "early"), (&late, "late")] {
        let third = small_cluster();
        restore(&third, &bucket, &["--yes", "--at", time]).ok("restore");
        let mount = Mount::start(&third.meta("photos"));
        assert!(has_text(&mount, name, name), "{name}");
        assert_eq!(fs::read_dir(&mount.dir).expect("lists").count(), 1);
    }

    // Without an object, the volume comes back only if somebody wants the rest of it.
    let objects =
        files_below(&bucket).into_iter().filter(|path| path.components().any(|part| part.as_os_str() == "chunks"));
    objects.for_each(|path| fs::remove_file(path).expect("removes"));
    let fourth = small_cluster();
    restore(&fourth, &bucket, &["--yes", "--at", &late]).refused(1, "files lack objects");
    fourth.holdfast(&["status", &fourth.meta("photos")]).refused(1, "no volume");
    let said = restore(&fourth, &bucket, &["--yes", "--at", &late, "--incomplete"]).ok("restore").stdout;
    assert!(said.contains("files lack objects"), "{said}");
}

#[test]
fn an_earlier_state_comes_back_beside_the_living_volume() {
    let cluster = small_cluster();
    let meta = cluster.format("photos");
    let mount = Mount::start(&meta);
    for name in ["changed", "removed", "kept"] {
        write_text(&mount, name, "before");
    }
    fs::write(mount.path("small"), "before").expect("writes");
    let time = back_up(&cluster);
    write_text(&mount, "changed", "after");
    fs::remove_file(mount.path("removed")).expect("removes");
    back_up(&cluster);

    let restore = |args: &[&str]| cluster.holdfast(&[&["restore", &meta], args].concat());
    restore(&["--at", "22-12-2026", "--as", "old"]).refused(2, "write it as");
    restore(&["--at", "2999-01-01", "--as", "old"]).refused(2, "future");
    restore(&["--as", "photos"]).refused(2, "choose another name");
    restore(&[]).refused(2, "--storage");
    let said = restore(&["--at", &time, "--as", "old"]).ok("restore").stdout;
    assert!(said.starts_with(&format!("restoring \"photos\" as it was at {time}")), "{said}");
    restore(&["--at", &time, "--as", "old"]).refused(1, "choose another name");

    let old = Mount::start(&cluster.meta("old"));
    let is_old = |old: &Mount| ["changed", "removed", "kept"].iter().all(|name| has_text(old, name, "before"));
    assert!(is_old(&old) && fs::read(old.path("small")).expect("reads") == b"before");
    // Each volume deletes what it no longer needs. Both then have all that they need.
    fs::remove_file(mount.path("kept")).expect("removes");
    let deleted = || {
        let said = cluster.holdfast(&["status", &meta]).ok("status").stdout;
        serde_json::from_str::<serde_json::Value>(&said).expect("JSON")["deleted_slices"].as_u64()
    };
    process::wait_for("the data to be listed as deleted", || (deleted() >= Some(3)).then_some(()));
    cluster.holdfast(&["backup", &meta, "--keep", "1"]).ok("backup");
    process::wait_for("the objects to be deleted", || (deleted() == Some(0)).then_some(()));
    for meta in [&meta, &cluster.meta("old")] {
        cluster.holdfast(&["gc", meta, "--delete"]).ok("gc");
        cluster.holdfast(&["fsck", meta, "--deep"]).ok("fsck");
    }
    mount.umount_when_idle();
    let destroy = || cluster.holdfast(&["destroy", &meta, "--confirm", "photos"]).code == Some(0);
    process::wait_for("the session to end", || destroy().then_some(()));
    old.umount_when_idle();
    assert!(is_old(&Mount::start(&cluster.meta("old"))));
}

#[test]
fn a_destroyed_volume_leaves_nothing_and_its_name_is_free() {
    let cluster = cluster();
    let meta = cluster.format("photos");
    let bucket = cluster.bucket("photos");
    let mount = Mount::start(&meta);
    for number in 0..20 {
        fs::write(mount.path(&format!("f{number}")), "x").expect("writes");
    }
    let destroy = |name: &str| cluster.holdfast(&["destroy", &meta, "--confirm", name]);
    cluster.holdfast(&["destroy", &meta]).refused(2, "--confirm photos");
    destroy("photo").refused(1, "not the volume's name");
    destroy("photos").refused(1, "in use");
    assert_eq!(fs::read(mount.path("f7")).expect("reads"), b"x");
    mount.umount_when_idle();
    process::wait_for("the session to end", || (destroy("photos").code == Some(0)).then_some(()));
    cluster.holdfast(&["status", &meta]).refused(1, "no volume");
    // Only the bucket's directory and at most one file may remain.
    let left = files_below(&bucket);
    assert!(left.len() <= 1, "the destroyed volume left {left:?}");
    let again = Mount::start(&cluster.format("photos"));
    assert_eq!(fs::read_dir(&again.dir).expect("lists").count(), 0);
}

#[test]
fn a_backup_that_follows_has_what_came_until_all_nodes_were_lost() {
    let old = cluster();
    let meta = old.format("photos");
    let bucket = old.bucket("photos");
    let mount = Mount::start(&meta);
    fs::write(mount.path("removed"), "before").expect("writes");
    let mut command = process::command("holdfast");
    command.args(["backup", &meta, "--follow"]);
    let mut follower = process::spawn(command).expect("starts");
    let newest = || {
        let listed = old.holdfast(&["backup", &meta, "--list", "--json"]).ok("list").stdout;
        let backups = serde_json::Deserializer::from_str(&listed).into_iter::<serde_json::Value>();
        backups.last().map(|backup| backup.expect("JSON"))
    };
    process::wait_for("the backup", newest);
    // The backup must go on after a change of leader.
    let transferred = || old.holdfast(&["cluster", "transfer-leader", &meta]).code == Some(0);
    process::wait_for("another leader", || transferred().then_some(()));
    for number in 0..100 {
        fs::write(mount.path(&format!("f{number}")), format!("content {number}")).expect("writes");
    }
    fs::write(mount.path("f7"), "changed").expect("writes");
    fs::rename(mount.path("f8"), mount.path("g8")).expect("renames");
    fs::remove_file(mount.path("removed")).expect("removes");
    process::signal(follower.id(), libc::SIGTERM);
    assert!(follower.wait().expect("ends").success());
    let backup = newest().expect("a backup");
    assert!(backup["changes_until"].is_string(), "{backup}");
    drop(mount);
    old.ids().into_iter().for_each(|id| old.kill(id));

    let new = cluster();
    restore(&new, &bucket, &["--yes"]).ok("restore");
    let mount = Mount::start(&new.meta("photos"));
    for number in (0..100).filter(|number| ![7, 8].contains(number)) {
        let content = fs::read_to_string(mount.path(&format!("f{number}"))).expect("reads");
        assert_eq!(content, format!("content {number}"));
    }
    assert_eq!(fs::read(mount.path("f7")).expect("reads"), b"changed");
    assert_eq!(fs::read(mount.path("g8")).expect("reads"), b"content 8");
    assert_eq!(fs::read_dir(&mount.dir).expect("lists").count(), 100);
    new.holdfast(&["fsck", &new.meta("photos"), "--deep"]).ok("fsck");
}

#[test]
fn the_files_can_be_taken_away_without_us() {
    let cluster = cluster();
    let meta = cluster.format("photos");
    let mount = Mount::start(&meta);
    let script = r#"
        mkdir -p d/e; cd d
        head -c 9000000 /dev/urandom >big; printf over | dd of=big bs=1 seek=4194300 conv=notrunc
        truncate -s 20000000 sparse; echo end >>sparse; head -c 100 big >>sparse; truncate -s 20000050 sparse
        ln big e/again; ln -s ../d/big link; mkfifo -m 640 pipe; echo x >$'no\xfftext'
        setfattr -n user.color -v green big; chmod 2750 e; chown 1:2 sparse; touch -d 2001-02-03T04:05:06.789 sparse e"#;
    let mut made = Command::new("bash");
    made.args(shell::script("-euc", script)).current_dir(&mount.dir);
    process::run(made).ok("files");
    let dir = process::scratch_dir("left");
    let dump = dir.join("dump.jsonl").to_string_lossy().into_owned();
    cluster.holdfast(&["dump", &meta, "--output", &dump]).ok("dump");
    let left = dir.join("files");
    let mut leave = Command::new("python3");
    leave.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/leave.py"));
    leave.arg(&dump).arg(cluster.bucket("photos")).arg(&left);
    process::run(leave).ok("leave.py");
    let seen = |dir: &Path| {
        let mut look = Command::new("bash");
        let facts = r"find . ! -name . -printf '%p %y %m %U %G %n %s %l %T@\n' | grep -v ' d ' | sort
            find . -type d ! -name . -printf '%p %m\n' | sort; find . -type f -exec md5sum {} + | sort; getfattr -dR . | sort";
        look.args(shell::script("-euc", facts)).current_dir(dir);
        process::run(look).ok("a look").stdout
    };
    let wanted = seen(&mount.dir);
    assert!(wanted.contains("./d/e/again") && wanted.contains("user.color"), "{wanted}");
    assert_eq!(seen(&left), wanted);
}

#[test]
fn the_first_backup_has_the_objects_of_a_file_that_is_removed_while_it_is_written() {
    let (_server, proxy, meta) = crate::data::writeback_upkeep::volume_on_s3("first");
    let (mount, cluster) = (Mount::start(&meta), holdfast_tests::shared::cluster());
    fs::write(mount.path("f"), "removed").expect("writes");
    // Longer than a mount needs to delete an object.
    proxy.inject("PUT", "/part-", Fault::Slow(Duration::from_secs(5)), 1);
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.holdfast(&["backup", &meta]).ok("backup"));
        process::wait_for("a part", || (proxy.count(&Fault::Slow(Duration::from_secs(5))) > 0).then_some(()));
        fs::remove_file(mount.path("f")).expect("removes");
    });
    cluster.holdfast(&["restore", &meta, "--as", "again"]).ok("restore");
    assert_eq!(fs::read(Mount::start(&cluster.meta("again")).path("f")).expect("reads"), b"removed");
}
