//! Objects that cannot be read are named, and stop nothing else.

use super::bucket_scene;
use holdfast_tests::faulty_http::{Fault, Foreign};

#[test]
fn an_import_fails_where_no_read_works_and_not_where_one_does() {
    let (scene, proxy) = bucket_scene();
    scene.sh("for n in $(seq 10 19); do echo $n >$OBJECTS/denied$n; done");
    proxy.inject("GET", "/denied", Fault::DENIED, u32::MAX);
    scene.sh(r#"
        fails 1 holdfast import /data $FROM; says 'none of 10 objects'; says 403; [ ! -e $A/data ]
        holdfast status | grep -F '"sources": []'"#);
    scene.sh("echo good >$OBJECTS/good
        fails 1 holdfast import /data $FROM; says 'skipped denied10: it cannot be read'; cmp {$OBJECTS,$A/data}/good
        works holdfast fsck --deep");
    proxy.inject("GET", "/good", Fault::DENIED, u32::MAX);
    scene.sh("works holdfast fsck; fails 1 holdfast fsck --deep; says '1 object missing or damaged'");
}

#[test]
fn archived_objects_are_named_and_all_others_are_imported_and_copied() {
    let (scene, proxy) = bucket_scene();
    scene.sh("for n in $(seq 20); do echo $n | tee $OBJECTS/{cold,warm}$n; done; holdfast import /data $FROM");
    proxy.set_foreign(&[Foreign::Archives]);
    scene.sh(r#"
        echo rows >$OBJECTS/thawed
        fails 1 holdfast import /data $FROM; says '1 new'; says '20 skipped'; says '1 object is restored'
        fails 1 holdfast fsck; says 'cold7: it is archived'; says '20 objects missing'
        fails 1 holdfast import / --copy; says '51 B were not copied'
        mv $OBJECTS/{warm*,thawed} .; for name in warm* thawed; do cmp $name $A/data/$name; done"#);
    proxy.set_foreign(&[]);
    scene.sh("works holdfast import / --copy; says 'no file depends on'");
}

#[test]
fn an_object_without_an_answer_stops_neither_import_nor_fsck_and_nor_does_a_source() {
    let (scene, proxy) = bucket_scene();
    scene.sh("mkdir other; echo 1 | tee $OBJECTS/{broken,good,gone,gone-broken} other/file
        holdfast import /data $FROM --option retry_deadline_ms=6000
        holdfast import /other --storage file --bucket other; rm $OBJECTS/gone*");
    // The pause that it asks for uses up the deadline in two attempts.
    proxy.inject("HEAD", "/broken", Fault::Busy(503, 9), u32::MAX);
    proxy.inject("HEAD", "gone-broken", Fault::DENIED, u32::MAX);
    scene.sh("fails 1 holdfast fsck; says '/broken: '; says '/gone: it was imported, and is gone'; says '3 objects'");
    proxy.heal();
    proxy.inject("HEAD", "gone-broken", Fault::DENIED, u32::MAX);
    scene.sh("fails 1 holdfast import /data $FROM --delete; says '1 removed'; says '1 skipped'; rm other/file");
    proxy.heal();
    proxy.inject("HEAD", "", Fault::Busy(503, 9), u32::MAX);
    proxy.inject("GET", "", Fault::DENIED, u32::MAX);
    scene.sh("fails 1 holdfast fsck; says \"$URL does not answer\"; says 'other/file: it was imported, and is gone'");
}
