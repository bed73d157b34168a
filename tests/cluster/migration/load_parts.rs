//! A loaded volume deletes only objects that it can prove to be its own: not by gc, destroy or the removal of files.

use crate::history::untrash::shell;
use crate::migration::load::load;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::files_below;
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn one_node() -> Cluster {
    Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() })
}

fn blocks(bucket: &Path) -> BTreeSet<PathBuf> {
    files_below(bucket).into_iter().filter(|file| file.to_string_lossy().contains("/chunks/")).collect()
}

fn destroy(cluster: &Cluster, volume: &str, more: &[&str]) -> String {
    cluster.holdfast(&[&["destroy", &cluster.meta(volume), "--confirm", volume], more].concat()).ok("destroy").stdout
}

/// Makes a volume, dumps a path of it, changes it further, and lets the cluster forget it. Returns dump and bucket.
fn dumped(cluster: &Cluster, before: &str, path: &str, after: &str) -> (PathBuf, PathBuf) {
    let (meta, dump) = (cluster.format("old"), process::scratch_dir("part").join("dump"));
    let mount = Mount::start(&meta);
    shell(&mount.dir, &format!("mkdir a b; head -c 1M /dev/urandom >a/f; {before}; sync ."));
    cluster.holdfast(&["dump", &meta, "--path", path, "--output", &dump.to_string_lossy()]).ok("dump");
    shell(&mount.dir, after);
    mount.umount_when_idle();
    destroy(cluster, "old", &["--keep-objects"]);
    (dump, cluster.bucket("old"))
}

/// Versions before 0.3 do not say whether a dump is whole.
fn as_released(dump: &Path) {
    let text = fs::read_to_string(dump).expect("reads");
    let (head, rest) = text.split_once('\n').expect("a head");
    let mut head: serde_json::Map<String, Value> = serde_json::from_str(head).expect("JSON");
    head.remove("whole");
    fs::write(dump, format!("{}\n{rest}", Value::Object(head))).expect("writes");
}

/// Writes a file, removes all files, and lets mounts and gc delete what they will.
fn empty(cluster: &Cluster, volume: &str) {
    let meta = cluster.meta(volume);
    let mount = Mount::start(&meta);
    shell(&mount.dir, "head -c 1M /dev/urandom >new; sync new; rm -r ./*");
    process::wait_for("the files to be reclaimed", || {
        let status: Value = serde_json::from_str(&cluster.holdfast(&["status", &meta]).ok("status").stdout).ok()?;
        (status["orphans"] == 0 && status["deleted_slices"] == 0).then_some(())
    });
    mount.umount_when_idle();
    cluster.holdfast(&["gc", &meta, "--delete"]).ok("gc");
}

fn a_part_deletes_nothing(others: &str, is_released: bool) {
    let cluster = one_node();
    let (dump, bucket) = dumped(&cluster, others, "/a", "true");
    if is_released {
        as_released(&dump);
    }
    let before = blocks(&bucket);
    load(&cluster, "part", &dump, &bucket).ok("load");
    empty(&cluster, "part");
    assert_eq!(blocks(&bucket), before, "its own objects are gone, and no other");
    let mount = Mount::start(&cluster.meta("part"));
    shell(&mount.dir, "head -c 1M /dev/urandom >left");
    mount.umount_when_idle();
    assert!(destroy(&cluster, "part", &[]).contains("other files may need"));
    assert_eq!(blocks(&bucket), before);
    assert!(files_below(&bucket).iter().all(|file| !file.to_string_lossy().contains("/loads/")));
}

#[test]
fn the_dump_of_a_directory_leaves_the_objects_of_the_others() {
    a_part_deletes_nothing("head -c 2M /dev/urandom >b/f", false);
}

#[test]
fn a_part_adopts_the_objects_of_other_directories_only_with_its_name() {
    let cluster = one_node();
    let (dump, bucket) = dumped(&cluster, "head -c 2M /dev/urandom >b/f", "/a", "true");
    load(&cluster, "part", &dump, &bucket).ok("load");
    let meta = cluster.meta("part");
    for more in [&[][..], &["--confirm", "other"]] {
        cluster.holdfast(&[&["gc", &meta, "--adopt", "--delete"], more].concat()).refused(1, "add --confirm part");
    }
    assert_eq!(blocks(&bucket).len(), 2);
    cluster.holdfast(&["gc", &meta, "--adopt", "--confirm", "part"]).ok("gc");
}

#[test]
fn an_older_dump_of_a_directory_leaves_what_a_hard_link_needs() {
    a_part_deletes_nothing("ln a/f b/f", true);
}

#[test]
fn an_older_dump_of_a_directory_leaves_what_a_copy_needs() {
    let copy = r#"/usr/bin/python3 -c 'import os; os.copy_file_range(os.open("a/f", 0), os.open("b/f", 65), 1 << 20)'"#;
    a_part_deletes_nothing(copy, true);
}

#[test]
fn an_older_dump_that_names_all_objects_owns_them() {
    let cluster = one_node();
    let (dump, bucket) = dumped(&cluster, "head -c 9M /dev/urandom >b/g; cp b/g a/g; ln a/f b/f", "/", "true");
    as_released(&dump);
    load(&cluster, "whole", &dump, &bucket).ok("load");
    empty(&cluster, "whole");
    assert_eq!(blocks(&bucket).len(), 0);
}

#[test]
fn objects_that_are_newer_than_a_dump_stay_until_they_are_adopted() {
    let cluster = one_node();
    let (dump, bucket) = dumped(&cluster, "true", "/", "head -c 2M /dev/urandom >b/later");
    load(&cluster, "whole", &dump, &bucket).ok("load");
    empty(&cluster, "whole");
    assert_eq!(blocks(&bucket).len(), 1);
    cluster.holdfast(&["backup", &cluster.meta("whole")]).ok("backup");
    destroy(&cluster, "whole", &["--keep-backups"]);
    let place = ["--storage", "file", "--bucket", &bucket.to_string_lossy(), "--yes"];
    cluster.holdfast(&[&["restore", &cluster.meta("whole")], &place[..]].concat()).ok("restore");
    let gc = |more: &[&str]| {
        let said = cluster.holdfast(&[&["gc", &cluster.meta("whole"), "--json"], more].concat()).ok("gc").stdout;
        serde_json::from_str::<Value>(&said).expect("JSON")["of_others"]["objects"].clone()
    };
    assert_eq!([gc(&["--delete"]), gc(&["--adopt"]), gc(&[])], [1, 0, 0]);
    destroy(&cluster, "whole", &[]);
    assert_eq!(blocks(&bucket).len(), 0);
}

#[test]
fn a_directory_of_juicefs_leaves_the_objects_of_the_others() {
    let (cluster, dir) = (one_node(), process::scratch_dir("subdir"));
    shell(&dir, "mkdir -p bucket/jfs/chunks/0/0; cd bucket/jfs/chunks/0/0; echo 123 >1_0_4; echo 456 >2_0_4");
    let file = json!({"attr": {"inode": 4, "type": "regular", "mode": 420, "nlink": 1, "length": 4},
        "chunks": [{"index": 0, "slices": [{"id": 1, "size": 4, "len": 4}]}]});
    let tree = json!({"attr": {"inode": 2, "type": "directory", "mode": 493, "nlink": 2}, "entries": {"f": file}});
    let dump = format!("{{\n\"Setting\": {{\"Name\": \"jfs\", \"BlockSize\": 4096}}, \"FSTree\": {tree}}}");
    fs::write(dir.join("dump"), dump).expect("writes");
    load(&cluster, "part", &dir.join("dump"), &dir.join("bucket")).ok("load");
    empty(&cluster, "part");
    destroy(&cluster, "part", &[]);
    assert_eq!(blocks(&dir.join("bucket")).len(), 2);
}
