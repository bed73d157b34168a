//! `holdfast import` from each kind of store: its listing, its ranged reads, and its ETags.

use crate::contract::{MORE_THAN_A_PAGE, open_bare};
use crate::google::Google;
use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_tests::faulty_http::{Fault, FaultyHttp, Foreign};
use holdfast_tests::s3::S3Server;
use holdfast_tests::scene::{OpenBucket, Scene};
use holdfast_tests::stores::{StoreConfig, StoreServer};
use std::fs;

/// Puts objects into the store, and the same as files below `source`.
fn put(config: &StoreConfig, scene: &Scene, objects: &[(String, Vec<u8>)]) {
    let store = open_bare(config);
    let put = async |(key, bytes): &(String, Vec<u8>)| {
        let path = scene.dir.join("source").join(key);
        fs::create_dir_all(path.parent().expect("a directory")).and_then(|()| fs::write(path, bytes)).expect("writes");
        store.put(key, Bytes::from(bytes.clone())).await.expect("puts");
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    // WebDAV makes directories on the way, which the first ones must not do at once.
    let (first, rest) = objects.split_at(objects.len().min(8));
    runtime.block_on(stream::iter(first).for_each(put));
    runtime.block_on(stream::iter(rest).for_each_concurrent(16, put));
}

fn noise(len: usize) -> Vec<u8> {
    (0..len).map(|_| rand::random()).collect()
}

fn imports(config: &StoreConfig) {
    let mut scene = Scene::start("--block-size 256K");
    scene.use_store(config);
    scene.mount("");
    let sizes = [("set/large", 700_000), ("set/a b/c+d&e", 3), ("set/empty", 0), ("set/shrinks", 9), ("settled", 1)];
    put(config, &scene, &sizes.map(|(key, len)| (key.to_owned(), noise(len))));
    scene.variables.push(("SET".to_owned(), format!("--storage {} --bucket {}/set", config.kind, config.url)));
    scene.sh("
        holdfast import /all $FROM; diff -r source $A/all
        for top in set cold; do works holdfast import /$top $SET; says '4 new'; done
        diff -r source/set $A/set; holdfast fsck");
    put(config, &scene, &[("set/large".to_owned(), noise(700_001)), ("set/shrinks".to_owned(), Vec::new())]);
    scene.sh("
        unreadable $A/cold/large; unreadable $A/cold/shrinks; fails 1 holdfast fsck; says \"$URL/set/large: it was\"
        works holdfast import /cold $SET; says '0 new, 2 changed'; says '2 unchanged'
        holdfast import /cold --copy; diff -r source/set $A/cold");
    assert!(scene.mounts[0].log_text().contains("set/shrinks, imported as version"), "{}", scene.mounts[0].log_text());
}

#[test]
fn s3_is_a_source() {
    let server = OpenBucket::start();
    imports(&server.config);
}

#[test]
fn google_is_a_source() {
    let google = Google::start();
    imports(&google.config);
}

#[test]
fn azure_is_a_source() {
    let server = StoreServer::azure();
    imports(&server.config);
}

#[test]
fn webdav_is_a_source() {
    let server = StoreServer::webdav();
    imports(&server.config);
}

/// This server ignores If-Match, and its listings have no ETags.
#[test]
fn a_listing_of_several_pages_and_reads_survive_faults_and_another_etag_is_noticed() {
    let (server, mut scene) = (OpenBucket::start(), Scene::start(""));
    let proxy = FaultyHttp::start(server.port, false);
    scene.use_store(&server.config.through(proxy.port));
    for number in 0..MORE_THAN_A_PAGE {
        fs::write(server.dir.join(format!("{number:04}")), format!("{number:04}")).expect("writes");
    }
    proxy.inject("GET", "continuation-token", Fault::CutBody, 1);
    proxy.inject("GET", "/0000", Fault::CutBody, 1);
    proxy.inject("GET", "/0000", Fault::Status(503), 1);
    scene.mount("");
    scene.sh("holdfast import /data $FROM --include '?00?'");
    // Before any read, because the mount may then prefetch the neighbours of a file.
    fs::write(server.dir.join("0007"), "same").expect("writes");
    scene.sh("[ $(cat $A/data/0000 $A/data/1000) = 00001000 ]");
    assert_eq!(proxy.count(&Fault::CutBody), 2);
    scene.sh("unreadable $A/data/0007");
}

#[test]
fn a_closed_folder_of_webdav_stops_nothing_and_loses_no_file() {
    let (server, mut scene) = (StoreServer::webdav(), Scene::start(""));
    put(&server.config, &scene, &["closed/a", "open/b", "open/c"].map(|key| (key.to_owned(), noise(3))));
    let port = server.config.url.split([':', '/']).find_map(|part| part.parse().ok()).expect("a port");
    let proxy = FaultyHttp::start(port, false);
    scene.use_store(&server.config.through(proxy.port));
    scene.sh("holdfast import /data $FROM");
    proxy.inject("PROPFIND", "/closed", Fault::Status(403), u32::MAX);
    proxy.inject("HEAD", "/closed", Fault::Status(404), u32::MAX);
    scene.sh("works holdfast import /some $FROM --exclude closed; says '2 new'");
    assert_eq!(proxy.count(&Fault::Status(403)), 0, "an excluded folder is not listed");
    scene.sh("fails 1 holdfast import /data $FROM --delete; says 'skipped closed/: '; says '2 unchanged, 0 removed'
        works holdfast import /data $FROM --delete --include '?'; says 'closed/ may have objects'; says '0 removed'");
}

#[test]
fn google_is_told_which_project_pays() {
    let (google, mut scene) = (Google::start(), Scene::start(""));
    put(&google.config, &scene, &[("object".to_owned(), noise(3))]);
    google.proxy.set_foreign(&[Foreign::ReadersPay]);
    scene.use_store(&google.config);
    scene.sh("fails 1 holdfast import /data $FROM; works holdfast import /data $FROM --option user_project=mine");
}

#[test]
fn a_public_bucket_is_imported_without_credentials() {
    let (server, mut scene) = (S3Server::open_to_all(), Scene::start(""));
    fs::write(server.bucket_dir().join("object"), "open").expect("writes");
    scene.use_store(&StoreConfig { variables: Vec::new(), ..StoreConfig::s3(&server) });
    scene.sh("holdfast import /data $FROM --option skip_signature=true; holdfast fsck --deep");
}
