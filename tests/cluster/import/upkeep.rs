//! Imported files in backups and dumps, and under every command that deletes.

use super::scene;
use holdfast_tests::faulty_http::FaultyHttp;
use holdfast_tests::process::wait_for;
use holdfast_tests::scene::{OpenBucket, Scene};
use std::fs;

/// A scene whose source is an S3 bucket with the files of `source`, behind a proxy that has seen nothing yet.
fn scene_on_s3(format_flags: &str) -> (Scene, FaultyHttp) {
    let (server, mut scene) = (OpenBucket::start(), scene(format_flags));
    let proxy = FaultyHttp::start(server.port, false);
    scene.use_store(&server.config.through(proxy.port));
    scene.variables.push(("OBJECTS".to_owned(), server.dir.display().to_string()));
    scene.sh("rmdir source/hollow; cp -r source/. $OBJECTS");
    (scene, proxy)
}

#[test]
fn no_command_changes_a_source_whose_server_sees_only_listings_and_reads() {
    let (mut scene, proxy) = scene_on_s3("--trash-days 1 --inline-max 0");
    scene.sh("holdfast import /data $FROM");
    let is_get_of_object = |method: &str, target: &str| method == "GET" && !target.contains("list-type=2");
    let reads: Vec<_> = proxy.seen().into_iter().filter(|seen| is_get_of_object(&seen.method, &seen.target)).collect();
    let is_small = |head: &str| ["1-3", "1-16"].iter().any(|range| head.contains(&format!("range: bytes={range}\r")));
    assert!(!reads.is_empty() && reads.iter().all(|read| is_small(&read.head)), "{reads:?}");
    scene.mount("");
    scene.sh(r#"
        for name in a b c; do holdfast import /$name $FROM; done; cp source/large expected
        for at in $(seq 10 2 90); do
            for file in expected $A/a/large; do printf x | dd of=$file bs=4096 seek=$at conv=notrunc 2>/dev/null; done
        done
        # Compaction joins the small pieces, and leaves the large rest where it is.
        truncate -s 900000 expected $A/a/large; holdfast compact $A/a $A; cmp expected $A/a/large
        works holdfast info $A/a/large; says "from byte 368641 of $URL/large"
        [ $(grep -c '^  chunk' said) -lt 20 ]

        holdfast clone --read-only $A/data $A/snapshot; holdfast import /c --copy
        : >$A/b/large; mv $A/b/empty $A/b/dir/one; rm -r $A/b $A/c; holdfast rmr $A/data $A/snapshot $A/a
        holdfast config --trash-days 0"#);
    wait_for("the last imported piece to go", || {
        scene.sh("holdfast status").stdout.contains("\"imported_bytes\": 0,").then_some(())
    });
    scene.sh("holdfast import /data $FROM; holdfast gc --delete; holdfast fsck --repair --deep");
    scene.mounts.clear();
    scene.sh("holdfast destroy --confirm vol; diff -r source $OBJECTS");
    let seen = proxy.seen();
    assert!(seen.iter().all(|seen| ["GET", "HEAD"].contains(&&*seen.method)), "{seen:?}");
    let reads: Vec<_> = seen.iter().filter(|seen| is_get_of_object(&seen.method, &seen.target)).collect();
    assert!(!reads.is_empty() && reads.iter().all(|read| read.head.contains("if-match: \"")), "{reads:?}");
}

#[test]
fn backups_and_dumps_keep_imported_files_and_no_credentials() {
    let (mut scene, _proxy) = scene_on_s3("");
    scene.mount("");
    scene.sh(r#"
        holdfast import /data $FROM; cp -r source expected
        for top in expected $A/data; do printf written | dd of=$top/large bs=1 seek=300000 conv=notrunc; done
        holdfast backup; holdfast dump --output dump; holdfast restore --as beside
        works holdfast fsck ${HOLDFAST_META%/*}/beside
        fails 1 grep -r $AWS_SECRET_ACCESS_KEY dump $BUCKET"#);
    for make in ["load dump", "restore"] {
        scene.mounts.clear();
        scene.sh(&format!(
            "holdfast destroy --confirm vol --keep-objects
            works holdfast {make} --storage file --bucket $BUCKET --no-sync --yes; says 'import --update-credentials'"
        ));
        scene.mount("");
        scene.sh(r#"
            works holdfast status; says '"lacks_credentials": true'; says '"imported_bytes": 1000001'
            says 'version 0.3 on'
            unreadable $A/data/large; fails 1 holdfast fsck; says 'has no credentials'
            AWS_SECRET_ACCESS_KEY=wrong fails 1 holdfast import --update-credentials $FROM; says 'nothing was changed'
            holdfast import --update-credentials $FROM; diff -r expected $A/data
            unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
            works holdfast import /data $FROM; says '3 unchanged, 0 removed, 1 kept'"#);
    }
}

#[test]
fn a_source_that_overlaps_the_objects_of_a_volume_is_refused() {
    let (server, mut scene) = (OpenBucket::start(), scene(""));
    scene.use_store(&server.config);
    let other_name = FaultyHttp::start(server.port, false);
    scene.variables.push(("ALIAS".to_owned(), server.config.through(other_name.port).url));
    scene.variables.push(("OBJECTS".to_owned(), server.dir.display().to_string()));
    fs::create_dir(server.dir.join("beside")).expect("makes");
    fs::write(server.dir.join("beside/object"), b"x").expect("writes");
    scene.sh(r#"
        ln -s $BUCKET alias
        for place in $BUCKET $BUCKET/.. $BUCKET/vol-* alias; do
            fails 1 holdfast import /data --storage file --bucket $place
            says 'overlaps the objects of the volume "vol"'
        done
        export HOLDFAST_META=${HOLDFAST_META%/*}/second
        holdfast format --storage s3 --bucket $URL/volumes; cp -r $OBJECTS/beside $OBJECTS/volumes
        fails 1 holdfast import /data --storage file --bucket $BUCKET; says 'the volume "vol"'
        for place in $URL $URL/volumes $ALIAS $ALIAS/volumes; do
            fails 1 holdfast import /data --storage s3 --bucket $place; says 'the volume "second"'
        done
        works holdfast status; says '"sources": []'; says '"used_inodes": 0'
        works holdfast import /data --storage s3 --bucket $URL/beside; says '1 new'"#);
}

#[test]
fn restore_load_and_leaving_say_which_imported_files_lack_their_objects() {
    let mut scene = scene("");
    let leave = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/leave.py");
    scene.variables.push(("LEAVE".to_owned(), leave.to_owned()));
    scene.sh(r#"
        holdfast import /data $FROM; works holdfast backup; says "no backup keeps the imported objects of $URL"
        holdfast dump --output dump; python3 $LEAVE dump $BUCKET files; diff -r source files/data
        works holdfast restore --as whole; says 'is back'

        cp -r source copy; echo ONE >source/dir/one; rm source/large
        fails 1 python3 $LEAVE dump $BUCKET lacking; says 'dir/one: it has changed'; says 'large: No such file'
        python3 $LEAVE dump $BUCKET again $URL=copy; diff -r copy again/data
        fails 1 holdfast restore --as lacking; says 'but 2 imported files cannot be read'; says 'fsck lacking'
        if says 'is back'; then exit 1; fi
        works holdfast restore --as accepted --incomplete; says '2 imported files cannot be read'
        holdfast destroy --confirm vol --keep-objects
        fails 1 holdfast load dump --storage file --bucket $BUCKET --no-sync --yes; says '2 imported files cannot'"#);
}

#[test]
fn the_remedies_of_fsck_work_with_a_trash_and_a_snapshot() {
    let mut scene = scene("--trash-days 1");
    scene.mount("");
    scene.sh(r#"
        holdfast import /data $FROM; holdfast clone --read-only $A/data $A/snapshot
        echo changed >source/dir/one; rm source/large
        fails 1 holdfast fsck; says 'run `holdfast import` again'
        holdfast import /data $FROM --delete
        fails 1 holdfast fsck; says /snapshot/large; says 'or its snapshot'; holdfast rmr $A/snapshot"#);
    let fsck = "holdfast fsck 2>&1 || true";
    let said = wait_for("the snapshot to go", || Some(scene.sh(fsck).stdout).filter(|said| said.contains("sound: ")));
    assert!(said.contains("2 imported files in the trash cannot be read"), "{said}");
    scene.sh("holdfast backup; works holdfast restore --as beside; says 'is back'");
}
