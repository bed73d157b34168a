//! A folder with a space and an umlaut. New volumes have it literally, and older ones keep its percent-encoded form.

use crate::outages::scene_behind_a_proxy;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::s3::S3Server;
use holdfast_tests::scene::Scene;

/// Sets the flags for the folder, and the directories of its two spellings.
const NAMES: &str = r#"there=(--storage s3 --bucket "$URL/Büro daten")
    literal="$OBJECTS/Büro daten"; encoded=$OBJECTS/B%25C3%25BCro%2520daten"#;

fn start(server: &S3Server) -> (Scene, FaultyHttp) {
    let (mut scene, proxy) = scene_behind_a_proxy(server);
    scene.variables.push(("OBJECTS".to_owned(), server.bucket_dir().display().to_string()));
    (scene, proxy)
}

fn sh(scene: &Scene, script: &str) {
    scene.sh(&format!("{NAMES}\n{script}"));
}

/// Runs each command that is given the bucket's URL again.
fn is_found_by_its_typed_url(scene: &mut Scene) {
    scene.mount("");
    scene.sh("echo kept >$A/file");
    scene.mounts.remove(0).umount_when_idle();
    let script = r#"holdfast config "${there[@]}"; holdfast backup; holdfast dump $HOLDFAST_META dumped
        holdfast backup --list "${there[@]}" | grep .
        holdfast destroy --keep-objects --confirm remote; holdfast restore "${there[@]}" --yes; holdfast fsck --deep
        holdfast destroy --keep-objects --confirm remote; holdfast load $HOLDFAST_META dumped "${there[@]}" --yes"#;
    sh(scene, script);
    scene.mount("");
    scene.sh("grep kept $A/file");
}

#[test]
fn a_new_volume_has_its_objects_in_the_folder_that_was_named() {
    let server = S3Server::start();
    let (mut scene, _proxy) = start(&server);
    sh(&scene, r#"holdfast format "${there[@]}" --inline-max 0"#);
    is_found_by_its_typed_url(&mut scene);
    sh(&scene, r#"ls "$literal"/remote-*/chunks "$literal/backup-remote"; test ! -e $encoded"#);
}

#[test]
fn a_volume_in_the_encoded_folder_stays_there_and_a_copy_in_the_other_needs_a_choice() {
    let server = S3Server::start();
    let (mut scene, proxy) = start(&server);
    // With this policy, the volume gets the settings that version 0.5 gave it.
    proxy.inject("PUT", "/B%C3%BCro%20daten/", Fault::DENIED, u32::MAX);
    sh(&scene, r#"works holdfast format "${there[@]}" --inline-max 0; says B%25C3%25BCro%2520daten"#);
    proxy.heal();
    is_found_by_its_typed_url(&mut scene);
    let script = r#"ls $encoded/remote-*/chunks; test ! -e "$literal"; cp -r $encoded "$literal"
        fails 2 holdfast backup --list "${there[@]}"; says 'two folders'
        holdfast backup --list --storage s3 --bucket "$(cut -d\' -f2 said)" | grep .; rm -r "$literal"
        holdfast backup --list --storage s3 --bucket "$(cut -d\' -f4 said)" | grep ."#;
    sh(&scene, script);
}

#[test]
fn a_replica_keeps_its_folder_when_it_is_added_again_and_restores() {
    let server = S3Server::start();
    let (mut scene, _proxy) = start(&server);
    scene.sh("holdfast format $FROM --inline-max 0");
    scene.mount("");
    let script = r#"echo kept >$A/file; holdfast replica add far "${there[@]}"; holdfast replica add far "${there[@]}"
        holdfast backup --replica far; holdfast restore "${there[@]}" --as drill
        ls "$literal"/{remote,drill}-*/chunks; test ! -e $encoded"#;
    sh(&scene, script);
}
