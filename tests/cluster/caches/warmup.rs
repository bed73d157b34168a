//! `holdfast warmup` reports what the cache has at its end, follows links, and exits with 0 only if all is cached.

use crate::caches::cache_room::fill;
use crate::caches::disk_cache::{cached, json, mount_with};
use crate::security::encryption::size_of;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::shared;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

fn warmup(paths: &[&Path]) -> Ended {
    let mut command = process::command("holdfast");
    command.args(["warmup", "--json"]).args(paths);
    process::run(command)
}

fn cached_bytes(ended: &Ended) -> u64 {
    serde_json::from_str::<Value>(&ended.stdout).expect("JSON")["cached_bytes"].as_u64().expect("a number")
}

#[test]
fn files_that_do_not_fit_are_not_reported_as_cached() {
    let ((meta, writer), cache) = (shared::own_volume(), process::scratch_dir("cache"));
    fill(&writer, "d", 16);
    let on_disk = mount_with(&meta, &cache, &["--cache-size", "5MiB"]);
    let in_memory = Mount::start_with(&meta, &["--cache-size", "5MiB"]);
    for mount in [&on_disk, &in_memory] {
        let said = cached_bytes(&warmup(&[&mount.path("d")]).refused(1, "has not kept"));
        assert!((1 << 20..=5 << 20).contains(&said), "{said}");
        assert_eq!(cached(&mount.path("d"), "--check"), (said, 16 << 20));
    }
    fs::remove_dir_all(&cache).expect("removes");
    assert_eq!(cached(&on_disk.path("d"), "--check").0, 0, "the memory does not count");
}

#[test]
fn files_that_fit_replace_those_that_were_read_often() {
    let ((meta, writer), cache) = (shared::own_volume(), process::scratch_dir("cache"));
    ["old", "new"].iter().for_each(|dir| fill(&writer, dir, 8));
    let mount = mount_with(&meta, &cache, &["--cache-size", "10MiB"]);
    cached(&mount.path("old"), "--threads=2");
    let yesterday =
        fs::FileTimes::new().set_accessed(std::time::SystemTime::now() - std::time::Duration::from_hours(24));
    for file in holdfast_tests::files::files_below(&cache) {
        fs::File::open(file).and_then(|file| file.set_times(yesterday)).expect("sets the time");
    }
    cached(&mount.path("new"), "--threads=16");
    mount.umount_when_idle();
    assert_eq!(cached(&mount_with(&meta, &cache, &[]).path("new"), "--check"), (8 << 20, 8 << 20));
}

#[test]
fn links_are_followed_once_and_those_that_lead_elsewhere_are_counted() {
    let ((meta, writer), dir) = (shared::own_volume(), process::scratch_dir("cache"));
    ["blobs", "more", "unused"].iter().for_each(|name| fill(&writer, name, 2));
    fs::create_dir(writer.path("snapshot")).expect("makes");
    let followed = ["../blobs/0", "../blobs/0", "../more/1", "../more"];
    for (number, target) in followed.into_iter().chain(["missing", "..", "/proc/version", "7"]).enumerate() {
        symlink(target, writer.path(&format!("snapshot/{number}"))).expect("links");
    }
    symlink("../snapshot", writer.path("more/back")).expect("links");
    let mount = mount_with(&meta, &dir.join("cache"), &[]);
    let told = json(&["warmup", "--json"], &mount.path("snapshot"));
    assert_eq!([&told["files"], &told["cached_bytes"], &told["skipped_links"]], [3, 3 << 20, 4], "{told}");
    assert!((3 << 20..4 << 20).contains(&size_of(&dir)));
    assert_eq!(cached(&mount.dir, "--check"), (3 << 20, 6 << 20), "each file counts once");

    let local = process::scratch_dir("links");
    warmup(&[&local]).refused(1, "not on a holdfast mount");
    symlink(mount.path("unused/0"), local.join("link")).expect("links");
    assert_eq!(cached_bytes(&warmup(&[&local]).ok("warmup")), 1 << 20);
}

#[test]
fn files_that_lie_beside_the_named_ones_are_not_fetched() {
    let ((meta, writer), cache) = (shared::own_volume(), process::scratch_dir("cache"));
    fill(&writer, "d", 10);
    let mount = mount_with(&meta, &cache, &[]);
    (0..7).for_each(|number| drop(warmup(&[&mount.path(&format!("d/{number}"))]).ok("warmup")));
    assert_eq!(cached(&mount.path("d"), "--check"), (7 << 20, 10 << 20));
}

#[test]
fn each_path_that_fails_is_named_once() {
    let (_, mount) = shared::own_volume();
    fill(&mount, "d", 1);
    let ended = warmup(&[&mount.path("one"), &mount.path("d"), Path::new("/proc/version"), &mount.path("two")]);
    assert_eq!((ended.code, cached_bytes(&ended), ended.stderr.lines().count()), (Some(1), 1 << 20, 3));
    assert!(["/one", "/two", "/proc/version"].iter().all(|path| ended.stderr.contains(path)), "{}", ended.stderr);
}

/// A command that visits each hole of this file would need days.
#[test]
fn no_command_takes_time_for_holes() {
    let mut scene = holdfast_tests::scene::Scene::start("");
    scene.mount("");
    scene.mount("");
    scene.sh(r#"
        head -c 1M /dev/urandom >data; places='0 37 4000003'; mkdir $A/d; truncate -s 8T $A/d/image
        put() { dd if=data of=$1 bs=1M seek=$2 conv=notrunc,fsync; }
        for at in $places; do put $A/d/image $at; done
        works holdfast warmup $B/d; says '3.0 MiB of 3.0 MiB'; holdfast warmup --evict $B/d
        holdfast info $B/d/image; holdfast compact $A/d; holdfast fsck --deep; holdfast clone $A/d $A/e
        put $A/e/image 7000000; holdfast diff $A/d $A/e >said || true; says image
        send() { works holdfast export /d --storage file --bucket $PWD/out; }
        send; put out/image 6000000; send; cmp -n 1M -i 6000000M:0 out/image /dev/zero
        for at in $places; do cmp -n 1M -i ${at}M:0 out/image data; done"#);
}
