//! A volume that JuiceFS made comes here with everything that Holdfast has too, and the rest is named. The archive in
//! `fixtures` has its dumps, its bucket, and what its mount showed.

use crate::migration::load::{load, load_with};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name)
}

/// A directory with `bucket`, `myjfs.json`, `myjfs.bin` and `seen`.
fn unpacked() -> PathBuf {
    let dir = process::scratch_dir("juicefs");
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(fixture("juicefs-1.4.1.tar.gz")).arg("-C").arg(&dir);
    process::run(tar).ok("tar");
    dir
}

fn run(program: &str, args: &[&str]) -> String {
    let mut command = Command::new(program);
    command.args(args);
    process::run(command).ok(program).stdout
}

fn text(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).expect("reads")).into_owned()
}

fn has_the_quota_of_a_user(cluster: &Cluster) {
    let said = cluster.holdfast(&["quota", "get", &cluster.meta("myjfs"), "--uid", "1000"]).ok("quota").stdout;
    assert!(said.contains("of 2.0 GiB"), "{said}");
}

#[test]
fn all_that_juicefs_showed_is_here_and_what_is_different_is_said() {
    let dir = unpacked();
    let (dump, bucket) = (dir.join("myjfs.json"), dir.join("bucket"));
    run("gzip", &[&dump.to_string_lossy()]);
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.meta("myjfs");
    let said = load(&cluster, "myjfs", &dir.join("myjfs.json.gz"), &bucket).ok("load").stdout;
    has_the_quota_of_a_user(&cluster);
    assert!(said.contains("a quota inside of another one counts alone (1)"), "{said}");

    let mount = Mount::start(&meta);
    let seen = run(&fixture("seen.sh").to_string_lossy(), &[&mount.dir.to_string_lossy()]);
    assert_eq!(seen, text(&dir.join("seen")));
    let quotas = cluster.holdfast(&["quota", "list", &meta]).ok("quotas").stdout;
    assert!(quotas.contains("of 1.0 GiB") && quotas.contains("of 10 files"), "{quotas}");

    // Files that were removed before can come back, and those that are removed now as well.
    fs::remove_file(mount.path("team/file")).expect("removes");
    let removed = run("find", &[&mount.path(".trash").to_string_lossy(), "-type", "f"]);
    assert!(["-file", "-replaced", "-other"].iter().all(|name| removed.contains(name)), "{removed}");
    let old = removed.lines().find(|path| path.ends_with("-replaced")).expect("a replaced file");
    fs::rename(old, mount.path("back")).expect("comes back");
    assert_eq!(text(&mount.path("back")), "old\n");
    mount.umount_when_idle();
    cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
    let left = cluster.holdfast(&["gc", &meta]).ok("gc").stdout;
    assert!(left.contains("nothing is leaked"), "{left}");
}

#[test]
fn objects_that_juicefs_has_compressed_are_read_in_place() {
    let dir = process::scratch_dir("juicefs-packed");
    run("tar", &["-xzf", &fixture("juicefs-packed.tar.gz").to_string_lossy(), "-C", &dir.to_string_lossy()]);
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let numbers: String = (1..=30_000).map(|number| format!("{number}\n")).collect();
    for name in ["lz4", "zstd"] {
        load(&cluster, name, &dir.join(format!("{name}.json")), &dir.join("bucket")).ok("load");
        let mount = Mount::start(&cluster.meta(name));
        assert!(text(&mount.path("numbers")) == numbers, "{name}");
        assert_eq!(text(&mount.path("hello")), "hello\n");
        fs::write(mount.path("new"), &numbers).expect("writes");
        let checked = cluster.holdfast(&["fsck", &cluster.meta(name), "--deep"]).ok("fsck").stdout;
        assert!(!checked.contains("missing") && !checked.contains("damaged"), "{checked}");
        fs::remove_file(mount.path("numbers")).expect("removes");
    }
}

#[test]
fn objects_that_juicefs_has_encrypted_are_read_in_place_with_one_new_key() {
    let dir = process::scratch_dir("juicefs-sealed");
    run("tar", &["-xzf", &fixture("juicefs-sealed.tar.gz").to_string_lossy(), "-C", &dir.to_string_lossy()]);
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let numbers: String = (1..=14_000).map(|number| format!("{number}\n")).collect();
    let key = dir.join("key");
    crate::security::encryption::new_key(&key, "");
    let with_key = ["--encrypt-key", &key.to_string_lossy()];
    for (name, other) in [("aes", "chacha"), ("chacha", "aes")] {
        let (meta, dump, bucket) = (cluster.meta(name), dir.join(format!("{name}.json")), dir.join("bucket"));
        let load_by = |rsa: &str, passphrase: &str| {
            let mut command = process::command("holdfast");
            command.args(["load", &meta]).arg(&dump).args(["--yes", "--storage", "file", "--bucket"]).arg(&bucket);
            command.args(with_key).arg("--encrypt-rsa-key").arg(dir.join(format!("{rsa}.pem")));
            command.env("JFS_RSA_PASSPHRASE", passphrase);
            process::run(command)
        };
        load(&cluster, name, &dump, &bucket).refused(2, "--encrypt-rsa-key");
        load_by(name, "").refused(2, "JFS_RSA_PASSPHRASE");
        load_by(other, "fixture").refused(1, "does not open");
        load_by(name, "fixture").ok("load");
        let mount = Mount::start_with(&meta, &with_key);
        assert!(text(&mount.path("numbers")) == numbers && text(&mount.path("hello")) == "hello\n", "{name}");
        fs::write(mount.path("new"), &numbers).expect("writes");
        mount.umount_when_idle();
        assert!(!crate::security::encryption::contains(&bucket, "13998\n13999"));
        mount.try_again(&meta, &[]).refused(1, "the volume is encrypted");
        cluster.holdfast(&["fsck", &meta]).ok("fsck");

        let copy = format!("{name}-copy");
        cluster.holdfast(&["backup", &meta]).ok("backup");
        cluster.holdfast(&["restore", &meta, "--as", &copy, "--yes"]).ok("restore");
        let copy = Mount::start_with(&cluster.meta(&copy), &with_key);
        assert!(text(&copy.path("numbers")) == numbers && text(&copy.path("new")) == numbers, "{name}");
    }
}

#[test]
fn a_binary_dump_makes_the_same_volume() {
    let dir = unpacked();
    run("gzip", &[&dir.join("myjfs.bin").to_string_lossy()]);
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    load(&cluster, "myjfs", &dir.join("myjfs.bin.gz"), &dir.join("bucket")).ok("load");
    has_the_quota_of_a_user(&cluster);
    let mount = Mount::start(&cluster.meta("myjfs"));
    let seen = run(&fixture("seen.sh").to_string_lossy(), &[&mount.dir.to_string_lossy()]);
    assert_eq!(seen, text(&dir.join("seen")));
    mount.umount_when_idle();
    cluster.holdfast(&["fsck", &cluster.meta("myjfs"), "--deep"]).ok("fsck");
}

#[test]
fn a_volume_of_juicefs_whose_objects_are_elsewhere_is_refused() {
    let dir = unpacked();
    let (dump, bucket) = (dir.join("myjfs.json"), dir.join("bucket"));
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.meta("myjfs");
    load(&cluster, "myjfs", &dump, &dir.join("empty")).refused(1, "is this the bucket");
    let cut = dir.join("cut.bin");
    let whole = fs::read(dir.join("myjfs.bin")).expect("reads");
    fs::write(&cut, &whole[..whole.len() / 2]).expect("writes");
    load(&cluster, "myjfs", &cut, &bucket).refused(1, "the dump ends early");

    // As after `juicefs umount` with --writeback: the last file is still on the client's disk.
    let objects = run("find", &[&bucket.to_string_lossy(), "-name", "*_0_2", "-type", "f"]);
    fs::remove_file(objects.lines().next().expect("an object")).expect("removes");
    load(&cluster, "myjfs", &dump, &bucket).refused(1, "juicefs umount --flush");
    cluster.holdfast(&["status", &meta]).refused(1, "no volume");
    load_with(&cluster, "myjfs", &dump, &bucket, &["--incomplete"]).ok("load");
    cluster.holdfast(&["fsck", &meta]).refused(1, "object");
}

#[test]
fn a_trial_can_be_undone() {
    let dir = unpacked();
    let (dump, bucket) = (dir.join("myjfs.json"), dir.join("bucket"));
    let list = || run("find", &[&bucket.join("myjfs/chunks").to_string_lossy(), "-type", "f"]);
    let before = list();
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    load(&cluster, "trial", &dump, &bucket).ok("load");
    // The same directory by another name, as a bucket has several URLs.
    let alias = dir.join("alias");
    std::os::unix::fs::symlink(&bucket, &alias).expect("links");
    load(&cluster, "again", &dump, &bucket).refused(1, "volume \"trial\" has the same objects");
    load(&cluster, "again", &dump, &alias).refused(1, "volume \"trial\" has the same objects");
    let trial = cluster.meta("trial");
    cluster.holdfast(&["destroy", &trial, "--keep-objects", "--confirm", "trial"]).ok("destroy");
    assert_eq!(list(), before);
    load(&cluster, "again", &dump, &alias).ok("load");
    let again = cluster.meta("again");
    cluster.holdfast(&["destroy", &again, "--confirm", "again"]).ok("destroy");
    assert_eq!(list(), before, "JuiceFS may still use them");
    load(&cluster, "again", &dump, &alias).ok("load");
    cluster.holdfast(&["gc", &again, "--adopt"]).ok("gc");
    cluster.holdfast(&["destroy", &again, "--confirm", "again"]).ok("destroy");
    assert_eq!(list(), "");
}

/// A volume with one file, whose slice id has the bits that mark framed and staged slices here. Returns its object.
fn write_volume_with_wide_id(dir: &Path, is_hashed: bool) -> PathBuf {
    const ID: u64 = 0x1_C000_0007;
    let folder = if is_hashed { format!("07/{}", ID / 1_000_000) } else { format!("{}/{}", ID / 1_000_000, ID / 1000) };
    let object = dir.join(format!("bucket/old/chunks/{folder}/{ID}_0_5"));
    fs::create_dir_all(object.parent().expect("a folder")).expect("makes");
    fs::write(&object, "hello").expect("writes");
    let dump = format!(
        r#"{{"Setting": {{"Name": "old", "BlockSize": 4096, "HashPrefix": {is_hashed}}},
        "FSTree": {{"attr": {{"inode": 1, "type": "directory", "mode": 493}}, "entries": {{
        "a%EF": {{"attr": {{"inode": 3, "type": "regular"}}}},
        "file": {{"attr": {{"inode": 2, "type": "regular", "mode": 420, "length": 5, "tier": 1, "flags": 32}},
            "chunks": [{{"slices": [{{"id": {ID}, "size": 5, "len": 5}}]}}]}}}}}}}}"#
    );
    fs::write(dir.join("dump.json"), dump).expect("writes");
    object
}

#[test]
fn slices_with_ids_above_32_bits_are_read_dumped_and_deleted() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    for (name, is_hashed) in [("plain", false), ("hashed", true)] {
        let dir = process::scratch_dir("juicefs-wide");
        let object = write_volume_with_wide_id(&dir, is_hashed);
        let meta = cluster.meta(name);
        let said = load(&cluster, name, &dir.join("dump.json"), &dir.join("bucket")).ok("load").stdout;
        assert!(["storage tiers", "U+FFFD"].iter().all(|note| said.contains(note)), "{said}");
        cluster.holdfast(&["dump", &meta, &dir.join("own").to_string_lossy()]).ok("dump");
        cluster.holdfast(&["destroy", &meta, "--confirm", name, "--keep-objects"]).ok("destroy");
        load(&cluster, name, &dir.join("own"), &dir.join("bucket")).ok("load");
        cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
        let left = cluster.holdfast(&["gc", &meta, "--adopt", "--delete"]).ok("gc").stdout;
        assert!(left.contains("nothing is leaked"), "{left}");
        let mount = Mount::start(&meta);
        assert_eq!(text(&mount.path("file")), "hello");
        assert!(run("lsattr", &[&mount.path("file").to_string_lossy()]).starts_with("s-"));
        fs::remove_file(mount.path("file")).expect("removes");
        process::wait_for("the object to be deleted", || (!object.exists()).then_some(()));
    }
}
