//! A cloned virtual machine names its blocks as the original does. A mount never replaces the other one's block.

use holdfast_tests::faulty_http::Quirk;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::scene::{OpenBucket, Scene};

/// `next` names the object of the next block, if that has the size of the last one.
const FUNCTIONS: &str = r#"
save() { head -c 300000 /dev/urandom >$1; dd if=$1 of=$A/$1 bs=1M conv=fsync; }
last() { find $BUCKET -path '*/chunks/*' -name '*_0_300000' | sort -V | tail -n 1; }
next() { local name; name=$(basename $(last)); echo $(dirname $(last))/$((${name%%_*} + 1))_0_300000; }
"#;

fn behind_http(flags: &str) -> (Scene, FaultyHttp) {
    let (mut scene, mut bucket) = (Scene::start(""), OpenBucket::start());
    let proxy = FaultyHttp::start(bucket.port, false);
    bucket.config.url = bucket.config.url.replace(&format!(":{}/", bucket.port), &format!(":{}/", proxy.port));
    scene.use_store(&bucket.config);
    scene.variables.push(("BUCKET".to_owned(), bucket.dir.display().to_string()));
    scene.meta = scene.cluster.meta("far");
    scene.sh(&format!("holdfast format $FROM {flags}"));
    (scene, proxy)
}

#[test]
fn a_block_of_another_writer_stays_and_the_write_that_loses_fails() {
    let (far, _proxy) = behind_http("");
    for mut scene in [Scene::start(""), far] {
        scene.mount("");
        scene.mount("");
        scene.sh(&format!(
            r#"{FUNCTIONS} save first; original=$(last); taken=$(next); cp $original $taken
            fails 1 save second; says 'Input/output error'; test "$(stat -c %s $B/second)" = 0
            rm $A/second; cmp $original $taken"#
        ));
    }
}

#[test]
fn the_remains_of_a_put_that_was_cut_off_are_replaced() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.sh(&format!("{FUNCTIONS} save first; cut=$(next); echo half >$cut; save second; holdfast fsck --deep"));
}

#[test]
fn a_put_takes_one_request_and_its_retry_succeeds() {
    let (mut scene, proxy) = behind_http("--encrypt-key key");
    scene.mount("--encrypt-key $DIR/key");
    proxy.take_seen();
    scene.sh(&format!("{FUNCTIONS} save first"));
    let seen: Vec<_> = proxy.take_seen().into_iter().filter(|seen| seen.target.ends_with("_0_300000")).collect();
    assert!(matches!(&seen[..], [put] if put.head.to_lowercase().contains("if-none-match: *")), "{seen:?}");
    proxy.inject("PUT", "_0_300000", Fault::ReplyLost, 1);
    scene.sh(&format!("{FUNCTIONS} save second"));
    assert_eq!(proxy.count(&Fault::ReplyLost), 1);
    proxy.inject("PUT", "_0_300000", Fault::Receipt("x-amz-checksum-crc32c", "AAAAAA=="), 1);
    scene.sh(&format!("{FUNCTIONS} save third; HOLDFAST_ENCRYPT_KEY=key holdfast fsck --deep"));
}

#[test]
fn a_store_that_refuses_conditions_gets_plain_puts() {
    let (mut scene, proxy) = behind_http("");
    proxy.set_quirks(&[Quirk::RefusesConditions]);
    scene.mount("");
    scene.sh(&format!("{FUNCTIONS} for name in 1 2 3; do save $name; done"));
    proxy.take_seen();
    scene.sh(&format!("{FUNCTIONS} save last; holdfast fsck --deep"));
    assert!(proxy.seen().iter().all(|seen| !seen.head.to_lowercase().contains("if-none-match")));
}
