//! The disk of a store is not mounted, and its mount point is empty. Nothing may be written there, because the disk
//! would hide it when it is back.

use holdfast_tests::scene::Scene;
use holdfast_tests::stores::{StoreConfig, StoreServer};

/// `away DIR` empties a directory, and `back DIR` fails unless it is still empty.
const DISK: &str = r#"
away() { mkdir disk; mv "$1"/* disk; }
back() { [ -z "$(ls -A "$1" | tee /dev/stderr)" ]; mv disk/* "$1"; rmdir disk; }
head -c 300000 /dev/urandom >local
"#;

/// The volume's objects are in the directory $TOP.
fn no_command_writes_into_the_mount_point(scene: &Scene) {
    scene.sh(&format!(
        "{DISK} holdfast backup; holdfast dump $HOLDFAST_META dump; away $TOP
        for command in 'config --option requests_max=32' 'backup --list' backup gc usage fsck 'owner --take'; do
            fails 1 holdfast $command
        done
        fails 1 holdfast load ${{HOLDFAST_META%/*}}/copy dump $FROM --yes; says 'is its disk mounted?'
        fails 1 holdfast destroy --confirm ${{HOLDFAST_META##*/}}
        fails 1 holdfast doctor; holdfast upkeep --once || true
        fails 1 holdfast backup --list; says 'is its disk mounted?'
        back $TOP; holdfast config --option requests_max=32; holdfast backup; holdfast fsck"
    ));
}

fn scene_on_webdav(server: &StoreServer) -> Scene {
    let mut scene = Scene::start("");
    scene.use_store(&server.config);
    scene.meta = scene.cluster.meta("remote");
    scene.variables.push(("TOP".to_owned(), server.dir.join("files/share").display().to_string()));
    scene.sh("holdfast format $FROM");
    scene
}

#[test]
fn no_command_writes_into_the_mount_point_of_a_directory() {
    let mut scene = Scene::start("");
    let bucket = scene.cluster.bucket("vol");
    scene.use_store(&StoreConfig::directory(&bucket));
    scene.variables.push(("TOP".to_owned(), bucket.display().to_string()));
    no_command_writes_into_the_mount_point(&scene);
}

#[test]
fn no_command_writes_into_the_mount_point_of_webdav() {
    let server = StoreServer::webdav();
    no_command_writes_into_the_mount_point(&scene_on_webdav(&server));
}

#[test]
fn mounts_wait_for_the_disk_of_webdav() {
    let server = StoreServer::webdav();
    let mut scene = scene_on_webdav(&server);
    scene.mount("");
    scene.mount("");
    scene.sh(&format!(
        "{DISK} cp local $A/old; away $TOP
        cp local $A/new & writer=$!
        cmp local $B/old & reader=$!
        sleep 2; kill -0 $writer; kill -0 $reader
        back $TOP; wait $writer; wait $reader; cmp local $B/new; holdfast fsck --deep"
    ));
}

#[test]
fn a_replica_is_not_added_again_in_its_mount_point() {
    Scene::start("").sh(&format!(
        "{DISK} add() {{ holdfast replica add $1 --storage file --bucket far; }}
        add far; away far
        for name in far other; do fails 1 add $name; says 'is its disk mounted?'; done
        back far; add far"
    ));
}

#[test]
fn restore_does_not_skip_a_backup_whose_directory_is_a_link() {
    Scene::start("").sh("holdfast backup; sleep 1; holdfast backup
        newest=$(ls -d $BUCKET/backup-vol/* | tail -1); mv $newest moved; ln -s $PWD/moved $newest
        fails 1 holdfast restore --as copy; says 'is a symbolic link'");
}
