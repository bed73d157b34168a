//! `format` records the options for fast uploads, but only where they lose no check.

use crate::outages::scene_behind_a_proxy;
use holdfast_blocks::object::tuning;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::s3::S3Server;
use holdfast_tests::scene::Scene;
use holdfast_tests::stores::{StoreConfig, StoreServer};
use std::time::Duration;

const UNSIGNED: &str = "x-amz-content-sha256: UNSIGNED-PAYLOAD";
const HANGS: Fault = Fault::Slow(Duration::from_secs(3600));

/// The headers of all puts of blocks.
fn block_puts(proxy: &FaultyHttp) -> Vec<String> {
    let puts = proxy.seen().into_iter().filter(|seen| seen.method == "PUT" && seen.target.contains("/chunks/"));
    puts.map(|put| put.head).collect()
}

#[test]
fn a_new_volume_hashes_no_body_and_the_store_still_refuses_a_damaged_one() {
    let server = S3Server::start();
    let (mut scene, proxy) = scene_behind_a_proxy(&server);
    scene.sh("holdfast format $FROM --inline-max 0");
    scene.mount("");
    proxy.inject("PUT", "/chunks/", Fault::FlipRequest, 2);
    scene.sh("echo saved >$A/file; holdfast fsck --deep");
    let puts = block_puts(&proxy);
    assert!(puts.len() > 2, "{puts:#?}");
    assert!(puts.iter().all(|put| put.contains(UNSIGNED) && put.contains("x-amz-checksum-crc64nvme")), "{puts:#?}");
}

#[test]
fn a_volume_keeps_signing_until_its_operator_follows_objbench() {
    let server = S3Server::start();
    let (mut scene, proxy) = scene_behind_a_proxy(&server);
    scene.sh("holdfast format $FROM --inline-max 0 --option unsigned_payload=false
        holdfast config --option unsigned_payload=; holdfast config $FROM");
    scene.mount("");
    scene.sh("echo signed >$A/first
        works holdfast objbench $FROM --skip-functional-tests --block-size 64K --big-object-size 64K --small-objects 1
        holdfast config $(grep -o -- '--option [a-z0-9_=]*' said)");
    scene.mount("");
    scene.sh("echo unsigned >$B/second");
    let mut are_unsigned: Vec<bool> = block_puts(&proxy).iter().map(|put| put.contains(UNSIGNED)).collect();
    are_unsigned.dedup();
    assert_eq!(are_unsigned, [false, true]);
}

#[test]
fn a_volume_that_moves_to_a_store_without_checksums_signs_again() {
    let server = S3Server::start();
    let (scene, proxy) = scene_behind_a_proxy(&server);
    scene.sh("holdfast format $FROM; holdfast config $FROM/a; works holdfast status --json; says crc64nvme");
    proxy.inject("PUT", "/b/", Fault::Status(400), 1);
    scene.sh("holdfast config $FROM/b; works holdfast status --json; test $(grep -c unsigned_payload said) = 0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bodies_stay_signed_if_only_that_is_checked_or_the_store_does_not_tell() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let storage = StoreConfig::s3(&server).through(proxy.port).storage();
    for (store, replies, is_unsigned) in [
        ("refuses the header", vec![Fault::Status(400)], false),
        ("fails by chance", vec![Fault::Swallow, Fault::Status(503)], false),
        ("checks only the signature", vec![Fault::Swallow; 2], false),
        ("checks nothing", vec![Fault::Swallow; 3], true),
        ("checks the CRC", vec![], true),
    ] {
        replies.into_iter().for_each(|reply| proxy.inject("PUT", "", reply, 1));
        let found = tuning::probe(&storage, "v/").await;
        assert_eq!(found.contains(&("unsigned_payload", "true")), is_unsigned, "a store that {store}");
    }
}

#[test]
fn puts_to_webdav_are_hedged_only_if_they_are_known_to_be_atomic() {
    let server = StoreServer::webdav();
    let proxy = FaultyHttp::start(server.port, false);
    let mut scene = Scene::start("");
    scene.use_store(&server.config.through(proxy.port));
    scene.meta = scene.cluster.meta("remote");
    // As if Apache were only the proxy.
    proxy.inject("OPTIONS", "", Fault::Receipt("server", "Apache/2.4.62"), 1);
    scene.sh("holdfast format $FROM --inline-max 0");
    scene.mount("");
    proxy.inject("PUT", "/chunks/", Fault::Slow(Duration::from_secs(3)), 1);
    scene.sh("echo late >$A/first; fails 1 grep 'object_hedges_total [1-9]' $A/.stats
        holdfast config --option atomic_puts=true");
    scene.mount("");
    proxy.inject("PUT", "/chunks/", HANGS, 1);
    scene.sh("echo hedged >$B/second; grep 'object_hedges_total [1-9]' $B/.stats; grep hedged $A/second");
}
