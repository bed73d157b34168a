//! Buckets that other tools wrote.

use super::bucket_scene;
use holdfast_tests::faulty_http::{Fault, Foreign};

#[test]
fn markers_become_directories_in_a_listing_of_any_order() {
    let (scene, proxy) = bucket_scene();
    proxy.set_foreign(&[Foreign::Unsorted]);
    scene.sh(r#"
        mkdir -p $OBJECTS/t/day=1; echo rows >$OBJECTS/t/day=1/part; touch $OBJECTS/{,t,t/,t/day=1,t/day=2}'_$folder$'
        works holdfast import /data $FROM; says '1 new'
        [ "$(cd $A/data; find . -printf '%p%y\n' | LC_ALL=C sort | xargs)" = \
            './t/day=1/partf ./t/day=1d ./t/day=2d ./td .d' ]"#);

    // The server cannot hold `a` beside `a/b`. An import reads the first, the last and two middle objects with bytes.
    let read = ["1", "2", "3", "4"].map(|key| (key, 1));
    let keys = [read[0], ("early", 0), ("full", 1), read[1], ("late/b", 1), read[2], ("late", 0), ("early/b", 1)];
    let object = |(key, size)| format!("<Contents><Key>{key}</Key><Size>{size}</Size><ETag>e</ETag></Contents>");
    let objects: String = keys.into_iter().chain([("full/b", 1), read[3]]).map(object).collect();
    proxy.inject(
        "GET",
        "list-type",
        Fault::Says(200, format!("<ListBucketResult>{objects}</ListBucketResult>").leak()),
        2,
    );
    proxy.inject("GET", "/bucket/", Fault::Receipt("etag", "e"), u32::MAX);
    scene.sh(r#"
        mkdir $OBJECTS/{early,late,full}; printf x | tee $OBJECTS/{1,2,3,4} $OBJECTS/{early,late,full}/b
        for counts in '7 new' '7 unchanged'; do
            fails 1 holdfast import /second $FROM; says "$counts"; says '1 skipped'; says 'full: a directory has'
            [ $(cat $A/second/{early,late,full}/b) = xxx ]
        done"#);
}

#[test]
fn modes_owners_times_and_links_are_kept_also_after_an_import_without_them() {
    let (scene, proxy) = bucket_scene();
    proxy.set_foreign(&[Foreign::Headers("/s3fs-dir", "x-ms-meta-hdi_isfolder: true\r\n")]);
    scene.sh("mkdir $OBJECTS/d
        (cd $OBJECTS/d; echo 1 | tee s3fs rclone; printf s3fs >s3fs-link; touch gcsfuse s3fs-dir)
        holdfast import /later $FROM; printf s3fs >$OBJECTS/d/r.rclonelink");
    proxy.set_foreign(&[
        Foreign::Headers("/s3fs", "x-amz-meta-mode: 35264\r\nx-amz-meta-uid: 15\r\nx-amz-meta-gid: 16\r\n"),
        Foreign::Headers("/s3fs-link", "x-amz-meta-mode: 41471\r\nx-amz-meta-uid: 15\r\n"),
        Foreign::Headers("/s3fs-dir", "x-amz-meta-mode: 16832\r\nx-amz-meta-uid: 17\r\n"),
        Foreign::Headers("/rclone", "x-amz-meta-mode: 100640\r\nx-amz-meta-mtime: 1500000000.25\r\n"),
        Foreign::Headers("/gcsfuse", "x-goog-meta-gcsfuse_symlink_target: ../far\r\n"),
    ]);
    scene.sh(r#"
        works holdfast import /later $FROM --metadata --dry-run; says '1 new, 4 changed'; [ ! -L $A/later/d/gcsfuse ]
        for top in new later; do
            holdfast import /$top $FROM
            [ "$(cd $A/$top/d; stat -c %a:%u:%g . s3fs s3fs-dir rclone | xargs)" = \
                '755:0:0 700:15:16 700:17:0 640:0:0' ]
            [ "$(cd $A/$top/d; readlink s3fs-link r gcsfuse | xargs)" = 's3fs s3fs ../far' -a -d $A/$top/d/s3fs-dir ]
        done
        [ $(stat -c %.2Y $A/new/d/rclone) = 1500000000.25 -a $(stat -c %u $A/new/d/s3fs-link) = 15 ]
        chmod 600 $A/new/d/rclone; works holdfast import /new $FROM --metadata --delete
        says '0 new, 0 changed (0 B together), 5 unchanged, 0 removed, 0 kept'; holdfast fsck"#);
}

#[test]
fn a_bucket_whose_readers_pay_is_imported_with_an_option() {
    let (scene, proxy) = bucket_scene();
    proxy.set_foreign(&[Foreign::ReadersPay]);
    scene.sh("echo rows >$OBJECTS/scene; fails 1 holdfast import /data $FROM; says AccessDenied
        holdfast import /data $FROM --option request_payer=true; cmp {$OBJECTS,$A/data}/scene
        works holdfast import /data $FROM --option request_payer=false; says 'keeps the options'");
}
