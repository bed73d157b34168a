//! The leader empties the trash of a volume completely, whichever leader dies meanwhile. Files that are still open
//! stay. While the trash is full, fsck and gc must find nothing wrong.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::files::object_count;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, spawn_with_own_fds};
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

/// More than one log entry can remove: that is 512.
const FILES: usize = 1300;
const WITH_DATA: usize = 10;

fn status(cluster: &Cluster, meta: &str) -> Value {
    let text = cluster.holdfast(&["status", meta]).ok("holdfast status").stdout;
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn fill(mount: &Mount) {
    let makers: Vec<_> = (0..4)
        .map(|part| {
            let dir = mount.path(&format!("tree{part}"));
            spawn_with_own_fds(move || {
                fs::create_dir(&dir).unwrap();
                for n in (part..FILES).step_by(4) {
                    fs::write(dir.join(format!("f{n}")), vec![part as u8; if n < WITH_DATA { 100_000 } else { 0 }])
                        .unwrap();
                }
                fs::remove_dir_all(&dir).unwrap();
            })
        })
        .collect();
    makers.into_iter().for_each(|maker| maker.join().unwrap());
}

/// Opens a file and removes it. When told to, reads it and returns whether the content is intact.
fn reader(path: PathBuf, ready: Sender<()>, go: Receiver<()>) -> JoinHandle<bool> {
    spawn_with_own_fds(move || {
        fs::write(&path, vec![9; 200_000]).unwrap();
        let file = File::open(&path).unwrap();
        fs::remove_file(&path).unwrap();
        ready.send(()).unwrap();
        go.recv().unwrap();
        let mut found = vec![0; 200_000];
        file.read_exact_at(&mut found, 0).unwrap();
        found == vec![9; 200_000]
    })
}

#[test]
fn a_full_trash_is_sound_and_is_emptied_to_the_last_object_while_leaders_die() {
    let cluster = Cluster::start();
    let (meta, bucket) = (cluster.meta("keeper"), cluster.bucket("keeper"));
    fs::create_dir_all(&bucket).unwrap();
    let args = ["format", &meta, "--storage", "file", "--bucket", bucket.to_str().unwrap(), "--no-sync"];
    cluster.holdfast(&[&args[..], &["--trash-days", "2"]].concat()).ok("holdfast format");
    let mount = Mount::start(&meta);
    let ((ready, is_ready), (tell, told)) = (channel(), channel());
    let reader = reader(mount.path("open"), ready, told);
    is_ready.recv().unwrap();
    fill(&mount);
    let full = status(&cluster, &meta);
    let all = FILES as u64 + 4 + 1;
    assert_eq!((&full["trash_days"], &full["used_inodes"]), (&Value::from(2), &Value::from(all)), "{full}");
    cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck of a full trash");
    let gc = cluster.holdfast(&["gc", &meta, "--json"]).ok("gc of a full trash").stdout;
    let gc: Value = serde_json::from_str(&gc).expect("gc says JSON");
    assert_eq!(gc["leaked"]["objects"], 0, "{gc}");
    assert_eq!(status(&cluster, &meta)["used_inodes"], all);

    cluster.holdfast(&["config", &meta, "--trash-days", "0"]).ok("holdfast config");
    for at_most in [all - 1, all / 2] {
        let used = || status(&cluster, &meta)["used_inodes"].as_u64().expect("a number");
        let left = process::wait_for("the trash to be emptied", || Some(used()).filter(|left| *left <= at_most));
        let leader = cluster.leader();
        cluster.kill(leader);
        process::report(&format!("leader {leader} killed with {left} of {all} left in the trash"));
        cluster.bring_back(&[leader]);
    }
    process::wait_for("the trash to be empty", || (status(&cluster, &meta)["used_inodes"] == 0).then_some(()));
    assert_eq!(fs::read_dir(mount.path(".trash")).unwrap().count(), 0);
    tell.send(()).unwrap();
    assert!(reader.join().unwrap(), "a removed file that is still open has lost its content");
    process::wait_for("all objects to go", || (object_count(&bucket) == 0).then_some(()));
    let is_empty = |status: Value| ["used_bytes", "orphans", "deleted_slices"].iter().all(|what| status[*what] == 0);
    process::wait_for("metadata to forget them", || is_empty(status(&cluster, &meta)).then_some(()));
}

#[test]
fn a_file_that_is_called_as_the_trash_is_never_taken_for_it() {
    let cluster = Cluster::start();
    let meta = cluster.format("own");
    let mount = Mount::start(&meta);
    fs::write(mount.path(".trash"), b"mine").unwrap();
    let refused = cluster.holdfast(&["config", &meta, "--trash-days", "7"]);
    refused.refused(1, "rename it first");
    assert_eq!(status(&cluster, &meta)["trash_days"], 0);
    cluster.holdfast(&["config", &meta, "--trash-days", "9999"]).refused(2, "--trash-days");
    assert_eq!(fs::read(mount.path(".trash")).unwrap(), b"mine");
    fs::rename(mount.path(".trash"), mount.path("mine")).unwrap();
    cluster.holdfast(&["config", &meta, "--trash-days", "7"]).ok("holdfast config");
    fs::remove_file(mount.path("mine")).unwrap();
    assert_eq!(fs::read_dir(mount.path(".trash")).unwrap().count(), 1);
}

#[test]
fn untrash_brings_back_a_whole_tree() {
    let cluster = Cluster::start();
    let meta = cluster.format("own");
    cluster.holdfast(&["config", &meta, "--trash-days", "7"]).ok("holdfast config");
    let mount = Mount::start(&meta);
    let photos = mount.path("photos");
    let untrash = |path: &Path, more: &[&str]| {
        let mut command = process::command("holdfast");
        command.arg("untrash").arg(path).args(more);
        process::run(command)
    };
    fs::create_dir_all(photos.join("a/b/empty")).unwrap();
    for version in ["old", "new"] {
        fs::write(photos.join("a/draft"), version).unwrap();
        fs::rename(photos.join("a/draft"), photos.join("a/saved")).unwrap();
    }
    fs::write(photos.join("a/b/deep"), vec![3; 200_000]).unwrap();
    std::os::unix::fs::symlink("a/saved", photos.join("link")).unwrap();
    fs::remove_dir_all(&photos).unwrap();

    untrash(&photos.join("a"), &[]).refused(1, "its directory is not there either");
    untrash(&mount.path("phot"), &[]).refused(1, "it is not in the trash");
    assert_eq!(untrash(&photos, &[]).ok("untrash").stdout, "7 files and directories are back\n");
    assert_eq!(fs::read_to_string(photos.join("link")).unwrap(), "new");
    assert_eq!(fs::read(photos.join("a/b/deep")).unwrap(), vec![3; 200_000]);
    assert!(photos.join("a/b/empty").is_dir());

    // What was removed from a directory that is still there. Nothing is replaced.
    fs::remove_dir_all(photos.join("a/b")).unwrap();
    fs::write(photos.join("a/b"), "mine").unwrap();
    untrash(&photos.join("a"), &[]).refused(1, "whose name is free");
    untrash(&photos.join("a/b"), &[]).refused(1, "something of that name is there");
    let to = mount.path("b-as-it-was");
    untrash(&photos.join("a/b"), &["--to", &to.to_string_lossy()]).ok("untrash --to");
    assert_eq!(fs::read(to.join("deep")).unwrap(), vec![3; 200_000]);
    assert_eq!(fs::read_to_string(photos.join("a/b")).unwrap(), "mine");
    untrash(&photos, &["--if-exists"]).ok("nothing more to bring back");

    // The mounted directory itself.
    fs::remove_dir_all(&to).unwrap();
    untrash(&mount.dir, &[]).ok("untrash");
    assert_eq!(fs::read(to.join("deep")).unwrap(), vec![3; 200_000]);
}
