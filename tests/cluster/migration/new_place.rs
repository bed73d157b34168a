//! The objects of a volume move to another bucket.

use holdfast_tests::files::copy_dir;
use holdfast_tests::mount::Mount;
use holdfast_tests::shared;
use std::fs;

#[test]
fn a_volume_follows_its_objects_once_all_are_there_and_nobody_uses_it() {
    let cluster = shared::cluster();
    let meta = cluster.format("moved");
    let (old, new) = (cluster.bucket("moved"), cluster.bucket("moved-there"));
    let place = new.to_string_lossy();
    let config = |more: &[&str]| cluster.holdfast(&[&["config", &meta, "--bucket", &place], more].concat());

    let mount = Mount::start(&meta);
    fs::write(mount.path("f"), vec![7; 9_000_000]).expect("writes");
    config(&[]).refused(1, "the volume is in use");
    mount.umount_when_idle();
    config(&[]).refused(1, "lack objects");
    let told = cluster.holdfast(&["config", &meta]).ok("config").stdout;
    assert!(!told.contains("moved-there"), "nothing was changed: {told}");

    fs::remove_dir_all(&new).expect("the proof of the store has made it");
    copy_dir(&old, &new);
    config(&["--capacity", "1GiB"]).ok("config --bucket");
    fs::remove_dir_all(&old).expect("removes");
    let again = Mount::start(&meta);
    assert!(fs::read(again.path("f")).expect("reads") == vec![7; 9_000_000]);
    fs::write(again.path("g"), vec![8; 100_000]).expect("writes");
    assert!(!old.exists());
}
