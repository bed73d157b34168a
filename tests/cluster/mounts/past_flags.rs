//! The flags with which a mount finds a past moment in a bucket, without a cluster.

use crate::mounts::flags::{run, run_in};
use holdfast_tests::faulty_http::FaultyHttp;
use holdfast_tests::scene::{OpenBucket, Scene};

#[test]
fn uuid_chooses_among_volumes_of_one_name_and_backup_key_opens_the_backup() {
    run(r#"uuid() { sed -n 's/.*"UUID": "\(.*\)".*/\1/p' $B/.config; }
        echo first >$B/f; first=$(uuid); holdfast umount $B; holdfast backup --backup-key key
        holdfast destroy --keep-objects --confirm vol
        holdfast format --storage file --no-sync --bucket $BUCKET; holdfast mount $B -d --log other.log
        echo second >$B/f; second=$(uuid); holdfast backup --backup-key key
        past() { HOLDFAST_META=vol up --at latest --storage file --bucket $BUCKET "$@"; }
        fails 1 past --backup-key key; says --uuid
        fails 1 past --uuid "$first"; says --backup-key
        past --uuid "$first" --backup-key key; grep first $A/f; down
        past --uuid "$second" --backup-key key; grep second $A/f"#);
}

fn scene_with_s3() -> Scene {
    let mut scene = Scene::start("");
    scene.use_store(&OpenBucket::start().config);
    scene
}

#[test]
fn imported_files_of_another_store_are_read_only_with_trust_sources() {
    run_in(
        scene_with_s3(),
        r#"mkdir $B/out; seq 9000 | tee expected >$B/out/object; holdfast export /out $FROM
        holdfast import /imported $FROM; holdfast backup
        past() { HOLDFAST_META=vol up --at latest --storage file --bucket $BUCKET "$@"; }
        past; unreadable $A/imported/object; down
        past --trust-sources; cmp expected $A/imported/object"#,
    );
}

#[test]
fn the_bucket_of_a_past_moment_is_reached_with_the_credentials_and_options_that_are_named() {
    run_in(
        scene_with_s3(),
        r#"export HOLDFAST_META=${HOLDFAST_META%/*}/far
        holdfast format $FROM; up; seq 90000 | tee expected >$A/f; down; holdfast backup
        past() { HOLDFAST_META=far up --at latest $FROM "$@"; }
        is_read() { past "$@"; cmp expected $A/f; down; }
        is_read
        fails 1 past --option skip_signature=true
        umask 077; env | grep '^AWS_.*ACCESS_KEY' >keys
        printf '[default]\naws_access_key_id=%s\naws_secret_access_key=%s\n' \
          "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >profile
        AWS_SECRET_ACCESS_KEY=wrong is_read --credentials-file keys
        unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
        AWS_SHARED_CREDENTIALS_FILE=$PWD/profile is_read --machine-credentials"#,
    );
}

#[test]
fn requests_for_a_past_moment_are_signed_for_the_region_that_is_named() {
    let bucket = OpenBucket::start();
    let proxy = FaultyHttp::start(bucket.port, false);
    let mut scene = Scene::start("");
    scene.use_store(&bucket.config.through(proxy.port));
    run_in(scene, "HOLDFAST_META=vol fails 1 up --at latest $FROM --region eu-west-3");
    let seen = proxy.seen();
    assert!(!seen.is_empty());
    assert!(seen.iter().all(|request| request.head.contains("/eu-west-3/s3/")));
}
