//! A backup or a restore that fails halfway leaves the bucket usable, and as it was.

use crate::{play, scene};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::process;
use holdfast_tests::scene::{OpenBucket, Scene};

/// A scene in which $FROM has the flags of a bucket behind the proxy, and $OBJECTS is the directory of that bucket.
fn behind_a_proxy() -> (Scene, FaultyHttp) {
    let mut scene = scene();
    let bucket = OpenBucket::start();
    let proxy = FaultyHttp::start(bucket.port, false);
    scene.use_store(&bucket.config.through(proxy.port));
    scene.variables.push(("OBJECTS".to_owned(), bucket.dir.display().to_string()));
    (scene, proxy)
}

#[test]
fn a_restore_that_is_killed_leaves_the_replica_running() {
    let (scene, proxy) = behind_a_proxy();
    proxy.inject("GET", "part-", Fault::Status(503), u32::MAX);
    let reached = scene.dir.join("reached");
    let script = r#"formatted; holdfast replica add far $FROM; copy; second_cluster
        holdfast restore "holdfast://$SECOND/myvolume" $FROM --yes &
        eventually test -e reached; kill -9 $!
        # The restore's hold keeps the first backup.
        copy --keep 1; test "$(copy --list | wc -l)" = 2"#;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            process::wait_for("a read of the backup", || proxy.seen().into_iter().find_map(|seen| seen.fault));
            std::fs::write(&reached, "").expect("writes");
        });
        play(&scene, script);
    });
}

#[test]
fn a_restore_beside_the_volume_fails_if_a_copy_is_short_or_missing() {
    let (scene, proxy) = behind_a_proxy();
    play(&scene, "holdfast format $FROM --inline-max 0; mounted a; echo text >a/file; holdfast backup");
    let confirmation = "<CopyObjectResult><ETag>\"0\"</ETag></CopyObjectResult>";
    // The first HEAD of a block is for the original, so this makes the copy look shorter.
    for (method, fault) in [("HEAD", Fault::Receipt("content-length", "6")), ("PUT", Fault::Says(200, confirmation))] {
        proxy.inject(method, "/chunks/", fault, 1);
        scene.sh(r#"fails 1 holdfast restore --as drill; says 'has confirmed a copy'
            fails 1 holdfast status "${HOLDFAST_META%/*}/drill"
            test -z "$(find "$OBJECTS" -type f -path '*/drill-*' -o -name 'held-*')""#);
    }
    scene.sh("holdfast restore --as drill");
}

#[test]
fn a_backup_that_fails_deletes_its_objects_and_no_others() {
    let (scene, proxy) = behind_a_proxy();
    let list = r#"find "$OBJECTS" -type f | sort"#;
    scene.sh(&format!("holdfast format $FROM --option retry_deadline_ms=2000; holdfast backup; {list} >before"));
    proxy.inject("PUT", "part-", Fault::Status(500), u32::MAX);
    scene.sh(&format!("fails 1 holdfast backup --keep 1; says part-; {list} | diff before -"));
}
