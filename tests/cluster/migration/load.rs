//! A volume comes from a dump: of another cluster, and of JuiceFS. The data stays where it is.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::shell;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

pub fn load(cluster: &Cluster, volume: &str, dump: &Path, bucket: &Path) -> Ended {
    load_with(cluster, volume, dump, bucket, &[])
}

pub fn load_with(cluster: &Cluster, volume: &str, dump: &Path, bucket: &Path, more: &[&str]) -> Ended {
    let (meta, dump, bucket) = (cluster.meta(volume), dump.to_string_lossy(), bucket.to_string_lossy());
    let args = ["load", &meta, &dump, "--storage", "file", "--no-sync", "--bucket", &bucket, "--yes"];
    cluster.holdfast(&[&args, more].concat())
}

/// Names, attributes and contents of all files below a directory.
pub fn seen(dir: &Path) -> String {
    let mut look = Command::new("bash");
    let facts = r"find . ! -name . -printf '%p %y %m %U %G %n %s %l %T@\n' | grep -v ' d ' | sort
        find . -type d -printf '%p %m %n\n' | sort; find . -type f -exec md5sum {} + | sort; getfattr -dR . | sort";
    look.args(shell::script("-euc", facts)).current_dir(dir);
    process::run(look).ok("a look").stdout
}

#[test]
fn a_dump_becomes_a_volume_of_another_cluster() {
    let old = Cluster::start_as(Shape::without_sync());
    let meta = old.format("photos");
    let mount = Mount::start(&meta);
    let script = r#"
        mkdir -p d/e; cd d
        head -c 9000000 /dev/urandom >big; printf over | dd of=big bs=1 seek=4194300 conv=notrunc
        truncate -s 20000000 sparse; echo end >>sparse; cp --reflink=auto big copy; printf x >>copy
        ln big e/again; ln big ../third; ln -s ../d/big link; mkfifo -m 640 pipe; echo x >$'no\xfftext'
        setfattr -n user.color -v green big; chmod 2750 e; chown 1:2 sparse; touch -d 2001-02-03T04:05:06.789 sparse e"#;
    let mut made = Command::new("bash");
    made.args(shell::script("-euc", script)).current_dir(&mount.dir);
    process::run(made).ok("files");
    let wanted = seen(&mount.dir);
    mount.umount_when_idle();
    old.holdfast(&["config", &meta, "--trash-days", "3"]).ok("config");
    let dump = process::scratch_dir("dumped").join("photos.jsonl.zst");
    old.holdfast(&["dump", &meta, "--compress", "--output", &dump.to_string_lossy()]).ok("dump");
    let part = dump.with_file_name("part.jsonl");
    old.holdfast(&["dump", &meta, "--path", "/d/e", "--output", &part.to_string_lossy()]).ok("dump of a directory");
    old.holdfast(&["dump", &meta, "--path", "/d/none"]).refused(1, "no directory");
    let bucket = old.bucket("photos");
    load(&old, "twin", &dump, &bucket).refused(1, "volume \"photos\" has the same objects");
    old.ids().into_iter().for_each(|id| old.kill(id));

    let new = Cluster::start_as(Shape::without_sync());
    load(&new, "pictures", &dump, &bucket).ok("load");
    load(&new, "pictures", &dump, &bucket).refused(1, "exists");
    let mount = Mount::start(&new.meta("pictures"));
    assert_eq!(seen(&mount.dir), wanted);
    // The copy shares its objects, and keeps them.
    let copy = fs::read(mount.path("d/copy")).expect("reads");
    ["d/big", "d/e/again", "third"].iter().for_each(|name| fs::remove_file(mount.path(name)).expect("removes"));
    fs::write(mount.path("d/new"), "goes on").expect("writes");
    assert!(fs::read(mount.path("d/copy")).expect("reads") == copy);
    mount.umount_when_idle();
    new.holdfast(&["fsck", &new.meta("pictures"), "--deep"]).ok("fsck");

    // Two volumes with the same objects would delete each other's.
    load(&new, "part", &part, &bucket).refused(1, "volume \"pictures\" has the same objects");
    new.holdfast(&["destroy", &new.meta("pictures"), "--keep-objects", "--confirm", "pictures"]).ok("destroy");
    load(&new, "part", &part, &bucket).ok("load of a directory");
    let part = Mount::start_with(&new.meta("part"), &["-o", "ro"]);
    assert_eq!(fs::read_dir(&part.dir).expect("lists").count(), 1);
    assert!(part.path(".trash").exists(), "it keeps removed files, as its settings say");
    assert!(fs::read(part.path("again")).expect("reads").len() == 9_000_000);

    let text = process::scratch_dir("broken").join("dump");
    fs::write(&text, "{\"format\":1,\"block_size\":4194304,\"prefix\":\"x/\"}\n").expect("writes");
    load(&new, "half", &text, &bucket).refused(1, "has no end");
    new.holdfast(&["status", &new.meta("half")]).refused(1, "no volume");
}

/// Writes a slice as JuiceFS stores it, and returns its entry in a dump.
fn store_slice(bucket: &Path, id: u64, content: &[u8], pos: usize) -> Value {
    const BLOCK: usize = 1 << 20;
    for (index, block) in content.chunks(BLOCK).enumerate() {
        let dir = bucket.join(format!("myjfs/chunks/{}/{}", id / 1_000_000, id / 1000));
        fs::create_dir_all(&dir).expect("makes");
        fs::write(dir.join(format!("{id}_{index}_{}", block.len())), block).expect("writes");
    }
    json!({"id": id, "size": content.len(), "len": content.len(), "pos": pos})
}

#[test]
fn a_volume_of_juicefs_goes_on_with_its_objects() {
    let dir = process::scratch_dir("juicefs");
    let bucket = dir.join("bucket");
    let big: Vec<u8> = (0..3_500_000_u32).map(|at| (at / 9) as u8).collect();
    let slices = [store_slice(&bucket, 1_234_567, &big, 0), store_slice(&bucket, 7, b"over", 1_048_574)];
    let attr = |inode: u64, kind: &str, length: usize, nlink: u32| {
        json!({"inode": inode, "type": kind, "mode": 0o644, "uid": 3, "gid": 4, "atime": 5, "mtime": 1_700_000_000,
            "ctime": 7, "mtimensec": 9, "nlink": nlink, "length": length})
    };
    let chunks = json!([{"index": 0, "slices": slices}]);
    let file = json!({"attr": attr(10, "regular", big.len(), 2), "chunks": chunks,
        "xattrs": [{"name": "user.from", "value": "juicefs"}]});
    // A copy: another file with the same slice.
    let copy = json!({"attr": attr(11, "regular", 100, 1),
        "chunks": [{"index": 0, "slices": [{"id": 1_234_567, "size": big.len(), "off": 50, "len": 100}]}]});
    let mut sub = attr(12, "directory", 0, 2);
    sub["mode"] = json!(0o755);
    let link = json!({"attr": attr(13, "symlink", 0, 1), "symlink": "../big%25"});
    let mut root = sub.clone();
    root["inode"] = json!(1);
    let setting = json!({"Name": "myjfs", "UUID": "x", "Storage": "file", "BlockSize": 1024, "TrashDays": 0});
    let sub = json!({"attr": sub, "entries": {"again": file, "link": link}});
    let tree = json!({"attr": root, "entries": {"big%25": file, "copy": copy, "sub": sub}});
    let path = dir.join("myjfs.json");
    // The settings come first, as JuiceFS writes them.
    let dump = format!(
        "{{\n  \"Setting\": {setting:#},\n  \"Counters\": {{\"usedInodes\": 5}},\n  \"FSTree\": {tree:#}\n}}\n"
    );
    fs::write(&path, dump).expect("writes");

    let cluster = Cluster::start_as(Shape::without_sync());
    load(&cluster, "myjfs", &path, &bucket).ok("load");
    let mount = Mount::start(&cluster.meta("myjfs"));
    let mut wanted = big.clone();
    wanted[1_048_574..1_048_578].copy_from_slice(b"over");
    assert!(fs::read(mount.path("sub/link")).expect("reads") == wanted);
    assert_eq!(fs::read(mount.path("copy")).expect("reads"), big[50..150]);
    let facts = seen(&mount.dir);
    assert!(facts.contains("./sub/again f 644 3 4 2 3500000  1700000000.0000000090"), "{facts}");
    assert!(facts.contains("user.from=\"juicefs\""), "{facts}");

    // Adopted objects go when no file needs them, and not before.
    cluster.holdfast(&["gc", &cluster.meta("myjfs"), "--adopt"]).ok("gc");
    let object = bucket.join("myjfs/chunks/1/1234/1234567_0_1048576");
    fs::write(mount.path("new"), "of Holdfast").expect("writes");
    fs::remove_file(mount.path("big%")).expect("removes");
    fs::remove_file(mount.path("sub/again")).expect("removes");
    process::wait_for("the covering slice to go", || (!bucket.join("myjfs/chunks/0/0/7_0_4").exists()).then_some(()));
    assert!(object.exists());
    fs::remove_file(mount.path("copy")).expect("removes");
    process::wait_for("the shared slice to go", || (!object.exists()).then_some(()));
    mount.umount_when_idle();
    cluster.holdfast(&["fsck", &cluster.meta("myjfs"), "--deep"]).ok("fsck");
}

#[test]
fn leaving_copies_what_it_can_and_lists_the_rest() {
    let dir = process::scratch_dir("leaving");
    fs::write(dir.join("whole"), "whole").expect("writes");
    fs::write(dir.join("cut"), "cu").expect("writes");
    let inode = |ino: u64, kind: &str| {
        json!({"ino": ino, "kind": kind, "mode": "0644", "uid": 0, "gid": 0, "rdev": 0, "size": 5,
            "atime": [5, 0], "mtime": [5, 0]})
    };
    let piece =
        |ino: u64, object: &str| json!({"ino": ino, "order": 0, "offset": 0, "len": 5, "object": object, "from": 0});
    let mut lines = vec![inode(1, "directory")];
    for (ino, kind, name) in [(2, "file", "lost"), (3, "file", "cut"), (4, "socket", "socket"), (5, "file", "whole")] {
        lines.extend([inode(ino, kind), json!({"ino": ino, "parent": 1, "name": name})]);
    }
    lines.extend([piece(2, "missing"), piece(3, "cut"), piece(5, "whole")]);
    // Linux has attributes of users only on files and directories.
    lines.push(json!({"ino": 4, "xattr": "user.color", "value_base64": "eA=="}));
    lines.push(json!({"end": true}));
    let text: Vec<String> = lines.iter().map(Value::to_string).collect();
    fs::write(dir.join("dump"), text.join("\n")).expect("writes");

    let mut leave = Command::new("python3");
    leave.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/leave.py")).args(["dump", ".", "files"]);
    leave.current_dir(&dir);
    let Ended { code, stderr: said, .. } = process::run(leave);
    assert_eq!(code, Some(1), "{said}");
    for problem in ["3 problems", "lost: bytes 0 to 4", "cut: bytes 2 to 4", "socket: attribute user.color"] {
        assert!(said.contains(problem), "{said}");
    }
    let read = |name: &str| fs::read(dir.join("files").join(name)).expect("reads");
    assert_eq!([read("lost"), read("cut"), read("whole")], [&b"\0\0\0\0\0"[..], b"cu\0\0\0", b"whole"]);
    let socket = fs::symlink_metadata(dir.join("files/socket")).expect("a socket");
    assert!(std::os::unix::fs::FileTypeExt::is_socket(&socket.file_type()));
}
