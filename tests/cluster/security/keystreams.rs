//! Small data of an encrypted volume never meets a keystream twice, however often the volume is restored or loaded.

use crate::migration::load::load_with;
use crate::security::encryption::{format, new_key};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;

const TEXT: &str = "the same bytes in each file, so that equal keystreams show";

fn one_node() -> Cluster {
    Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() })
}

/// Reads the older files, and writes a new one. Returns the dump, and its encrypted bytes of the new file.
fn go_on(cluster: &Cluster, key: &str, older: &[&str], new: &str) -> (String, String) {
    let meta = cluster.meta("sealed");
    let mount = Mount::start_with(&meta, &["--encrypt-key", key]);
    older.iter().for_each(|name| assert_eq!(fs::read_to_string(mount.path(name)).expect("reads"), TEXT));
    fs::write(mount.path(new), TEXT).expect("writes");
    mount.umount_when_idle();
    let dump = cluster.holdfast(&["dump", &meta]).ok("dump").stdout;
    let lines: Vec<Value> = dump.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let ino = &lines.iter().find(|line| line["name"] == new).expect("a name")["ino"];
    let data = lines.iter().filter(|line| line["ino"] == *ino).find_map(|line| line["data_base64"].as_str());
    let data = data.expect("the file is inline").to_owned();
    (dump, data)
}

#[test]
fn volumes_from_one_backup_or_dump_share_no_keystream() {
    let (first, dir) = (one_node(), process::scratch_dir("keystreams"));
    let (key, dump, bucket) = (dir.join("key"), dir.join("dump"), first.bucket("sealed"));
    new_key(&key, "");
    let key = key.to_string_lossy();
    let meta = format(&first, "sealed", &["--encrypt-key", &key]);
    let mut encrypted = vec![go_on(&first, &key, &[], "first").1];
    first.holdfast(&["backup", &meta]).ok("backup");
    for _ in 0..2 {
        let cluster = one_node();
        let place = ["--storage", "file", "--bucket", &bucket.to_string_lossy(), "--yes", "--encrypt-key", &key];
        cluster.holdfast(&[&["restore", &cluster.meta("sealed")], &place[..]].concat()).ok("restore");
        let (text, data) = go_on(&cluster, &key, &["first"], "restored");
        fs::write(&dump, text).expect("writes");
        encrypted.push(data);
    }
    for _ in 0..2 {
        let cluster = one_node();
        load_with(&cluster, "sealed", &dump, &bucket, &["--encrypt-key", &key]).ok("load");
        encrypted.push(go_on(&cluster, &key, &["first", "restored"], "loaded").1);
        go_on(&cluster, &key, &["loaded"], "last");
    }
    assert_eq!(encrypted.iter().collect::<BTreeSet<_>>().len(), encrypted.len(), "{encrypted:#?}");
}
