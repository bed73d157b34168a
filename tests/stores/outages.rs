//! The bad days of stores and of the proxies before them. Only the store's own answer about an object is final.

use crate::contract::open;
use bytes::Bytes;
use holdfast_blocks::object::export::{self, Buffers, Mark};
use holdfast_blocks::object::source::Source;
use holdfast_blocks::object::{ObjectError, Priority, Store};
use holdfast_proto::pb;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::s3::S3Server;
use holdfast_tests::scene::Scene;
use holdfast_tests::stores::{StoreConfig, StoreServer};
use std::sync::Arc;
use std::time::Duration;

const KEY: &str = "chunks/0/0/1_0_1";
const BODY: Bytes = Bytes::from_static(b"x");
/// What Traefik answers while it has no route.
const NO_ROUTE: Fault = Fault::Says(404, "404 page not found");

fn behind_a_proxy(config: &StoreConfig, port: u16) -> (FaultyHttp, Store) {
    let proxy = FaultyHttp::start(port, false);
    let store = open(&config.through(proxy.port).storage());
    (proxy, store)
}

async fn outlasts_a_proxy_without_a_route(config: &StoreConfig, port: u16) {
    let (proxy, store) = behind_a_proxy(config, port);
    // With one, the store is back just after the first reply.
    for count in [1, 2, 5] {
        let outage = || proxy.inject("", "", NO_ROUTE, count);
        outage();
        assert_eq!(store.put(KEY, BODY).await, Ok(()));
        outage();
        assert_eq!(store.get(KEY).await, Ok(BODY));
        outage();
        assert_eq!(store.head(KEY).await, Ok(1));
        outage();
        assert_eq!(store.list("chunks").await, Ok(vec![(KEY.to_owned(), 1)]));
        outage();
        assert_eq!(store.delete(KEY).await, Ok(()));
        assert_eq!(store.head(KEY).await, Err(ObjectError::NotFound(KEY.to_owned())));
    }
    // A store whose own 404 is as bare.
    proxy.inject("GET", KEY, NO_ROUTE, u32::MAX);
    assert_eq!(store.get(KEY).await, Err(ObjectError::NotFound(KEY.to_owned())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_404_of_a_proxy_before_s3_is_no_missing_object() {
    let server = S3Server::start();
    outlasts_a_proxy_without_a_route(&StoreConfig::s3(&server), server.port()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_404_of_a_proxy_before_webdav_is_no_missing_object() {
    let server = StoreServer::webdav();
    outlasts_a_proxy_without_a_route(&server.config, server.port).await;
}

async fn takes_no_page_for_a_deletion(config: &StoreConfig, port: u16) {
    let (proxy, store) = behind_a_proxy(config, port);
    let keys = [KEY.to_owned(), format!("{KEY}0")];
    for text in ["<html><body>Back soon</body></html>", "Back soon", ""] {
        for status in [200, 404] {
            assert_eq!(store.put(KEY, BODY).await, Ok(()));
            proxy.inject("POST", "", Fault::Says(status, text), u32::MAX);
            proxy.inject("DELETE", "", Fault::Says(status, text), 4);
            assert_eq!(store.delete_all(&keys).await, Ok(()));
            assert_eq!(store.head(KEY).await, Err(ObjectError::NotFound(KEY.to_owned())), "{status} {text:?}");
            proxy.heal();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_of_a_proxy_is_no_deletion() {
    let server = S3Server::start();
    takes_no_page_for_a_deletion(&StoreConfig::s3(&server), server.port()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_of_a_proxy_before_webdav_is_no_deletion() {
    let server = StoreServer::webdav();
    takes_no_page_for_a_deletion(&server.config, server.port).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_has_worked_is_asked_again_unless_it_answers_about_the_object() {
    let server = S3Server::start();
    let (proxy, store) = behind_a_proxy(&StoreConfig::s3(&server), server.port());
    proxy.inject("PUT", "", Fault::DENIED, 1);
    assert!(matches!(store.put(KEY, BODY).await, Err(ObjectError::Refused(_))), "the keys may be wrong");
    assert_eq!(store.put(KEY, BODY).await, Ok(()));
    let starting = Fault::Says(404, "<Error><Code>NoSuchBucket</Code></Error>");
    for fault in [302, 400, 403, 409, 501].map(Fault::Status).into_iter().chain([starting]) {
        proxy.inject("PUT", "", fault.clone(), 2);
        proxy.inject("GET", "", fault.clone(), 2);
        assert_eq!(store.put(KEY, BODY).await, Ok(()), "{fault:?}");
        assert_eq!(store.get(KEY).await, Ok(BODY), "{fault:?}");
    }
    proxy.inject("PUT", "", Fault::DENIED, 1);
    assert_eq!(store.put(KEY, BODY).await, Ok(()));
    proxy.inject("GET", "", Fault::DENIED, 1);
    assert!(matches!(store.get(KEY).await, Err(ObjectError::Refused(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_store_is_known_by_its_words_whatever_the_status_is() {
    let server = S3Server::start();
    let (proxy, store) = behind_a_proxy(&StoreConfig::s3(&server), server.port());
    assert_eq!(store.put(KEY, BODY).await, Ok(()));
    for fault in [
        Fault::Says(403, "<Error><Code>AccessDenied</Code><Message>Bucket size quota is reached</Message></Error>"),
        Fault::Says(500, "<Error><Code>InternalError</Code><Message>write: no space left on device</Message></Error>"),
        Fault::Says(413, "Upload exceeds quota."),
        Fault::Status(507),
    ] {
        proxy.inject("PUT", "", fault.clone(), 1);
        assert!(store.put(KEY, BODY).await.is_err_and(|error| error.is_full()), "{fault:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loser_of_a_race_for_a_collection_goes_on() {
    let server = StoreServer::webdav();
    let (proxy, store) = behind_a_proxy(&server.config, server.port);
    proxy.inject("MKCOL", "", Fault::Status(403), 1);
    assert_eq!(store.put(KEY, BODY).await, Ok(()));
    assert_eq!(proxy.count(&Fault::Status(403)), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_is_asked_for_again_unless_the_store_itself_refuses() {
    let server = S3Server::start();
    let (proxy, store) = behind_a_proxy(&StoreConfig::s3(&server), server.port());
    assert_eq!(store.put(KEY, BODY).await, Ok(()));
    let starting = Fault::Says(404, "<Error><Code>NoSuchBucket</Code></Error>");
    let maintenance = Fault::Says(200, "<!DOCTYPE html><html><body>Back soon</body></html>");
    for fault in [maintenance, starting].into_iter().chain([302, 400, 403, 501].map(Fault::Status)) {
        proxy.inject("GET", "", fault.clone(), 2);
        assert_eq!(store.list("chunks").await, Ok(vec![(KEY.to_owned(), 1)]), "{fault:?}");
    }
    proxy.inject("GET", "", Fault::DENIED, 1);
    assert!(matches!(store.list("chunks").await, Err(ObjectError::Refused(_))));
}

/// `denied`: how the store itself refuses one object.
async fn export_and_import_outlast_a_proxy(config: &StoreConfig, port: u16, denied: Fault) -> Result<(), ObjectError> {
    let proxy = FaultyHttp::start(port, false);
    let storage = config.through(proxy.port).storage();
    let target = export::open(&storage, &[1; 16], Buffers::new(0)).expect("opens");
    let source = Source::open(&storage, Arc::default()).expect("opens");
    let put = || target.put("file", Arc::new(BODY), Mark::default());
    proxy.inject("", "", Fault::Status(403), 1);
    assert!(matches!(source.list().page().await, Err(ObjectError::Refused(_))), "the settings may be wrong");
    put().await?;
    source.list().page().await?;
    for (fault, count) in [(Fault::Status(403), 1), (Fault::Status(403), 3), (Fault::Status(302), 2), (NO_ROUTE, 2)] {
        let outage = || proxy.inject("", "", fault.clone(), count);
        outage();
        put().await?;
        outage();
        assert!(target.find("file").await?.is_some(), "{fault:?}");
        outage();
        assert_eq!(source.list().page().await?.map(|page| page.len()), Some(1), "{fault:?}");
        outage();
        let entry = source.look(&"file".into()).await?.expect("it is there");
        let origin = pb::Origin { key: entry.key, version: entry.version, size: 1, ..Default::default() };
        outage();
        assert_eq!(source.read(&origin, 0..1, Priority::Demand).await?, BODY);
        outage();
        target.delete("file").await?;
        assert_eq!(target.find("file").await?, None, "{fault:?}");
    }
    put().await?;
    proxy.inject("DELETE", "", Fault::Says(200, "Back soon"), 1);
    let is_deleted = target.delete("file").await.is_ok();
    assert_eq!(target.find("file").await?.is_none(), is_deleted, "the page of a proxy is no deletion");
    proxy.inject("", "/file", denied, u32::MAX);
    assert!(matches!(put().await, Err(ObjectError::Refused(_))));
    let origin = pb::Origin { key: "file".into(), size: 1, ..Default::default() };
    assert!(matches!(source.read(&origin, 0..1, Priority::Demand).await, Err(ObjectError::Refused(_))));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_and_import_outlast_a_proxy_before_s3() {
    let server = S3Server::start();
    assert_eq!(
        export_and_import_outlast_a_proxy(&StoreConfig::s3(&server), server.port(), Fault::DENIED).await,
        Ok(())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_and_import_outlast_a_proxy_before_webdav() {
    let server = StoreServer::webdav();
    assert_eq!(export_and_import_outlast_a_proxy(&server.config, server.port, Fault::Status(403)).await, Ok(()));
}

pub fn scene_behind_a_proxy(server: &S3Server) -> (Scene, FaultyHttp) {
    let proxy = FaultyHttp::start(server.port(), false);
    let mut scene = Scene::start("");
    scene.use_store(&StoreConfig::s3(server).through(proxy.port));
    scene.meta = scene.cluster.meta("remote");
    (scene, proxy)
}

#[test]
fn a_new_mount_outlasts_a_refusal_and_hedges_a_put_that_hangs() {
    let server = S3Server::start();
    let (mut scene, proxy) = scene_behind_a_proxy(&server);
    scene.sh("holdfast format $FROM --inline-max 0");
    scene.mount("");
    proxy.inject("PUT", "", Fault::Status(403), 1);
    proxy.inject("PUT", "", Fault::Slow(Duration::from_secs(3600)), 1);
    scene.sh("echo saved >local; cp local $A/file; grep 'object_hedges_total [1-9]' $A/.stats; holdfast fsck --deep");
}

#[test]
fn an_object_that_the_store_cannot_read_is_named_and_repaired() {
    let server = S3Server::start();
    let (mut scene, proxy) = scene_behind_a_proxy(&server);
    scene.sh("holdfast format $FROM --inline-max 0 --option retry_deadline_ms=2000");
    scene.mount("");
    scene.sh("echo rots >$A/victim; echo is also lost >$A/other
        holdfast replica add far --storage file --bucket far; holdfast backup --replica far");
    proxy.inject("GET", "_0_5", Fault::Status(500), u32::MAX);
    proxy.inject("GET", "_0_13", Fault::DENIED, u32::MAX);
    scene.sh("fails 1 holdfast fsck --deep; says /victim; says /other; says 'the store cannot read it'
        says 'check the store'; if says 'remove the file'; then false; fi");
    proxy.take_seen();
    scene.sh("holdfast fsck --deep --repair >said || true; says 'copied from replica far'");
    assert!(proxy.seen().iter().any(|seen| seen.method == "PUT" && seen.target.ends_with("_0_5")));
    proxy.inject("HEAD", "", Fault::Status(500), u32::MAX);
    scene.sh("fails 1 holdfast fsck --deep; ! says /victim");
}

#[test]
fn format_tries_the_place_of_the_backups() {
    let server = S3Server::start();
    let (scene, proxy) = scene_behind_a_proxy(&server);
    proxy.inject("PUT", "/backup-", Fault::DENIED, u32::MAX);
    scene.sh("works holdfast format $FROM; says 'backups will fail'; says backup-remote/");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_that_the_reply_to_a_batch_does_not_name_is_not_deleted() {
    let server = S3Server::start();
    let (proxy, store) = behind_a_proxy(&StoreConfig::s3(&server), server.port());
    assert_eq!(store.put(KEY, BODY).await, Ok(()));
    let reply = "<DeleteResult><Deleted><Key>other</Key></Deleted></DeleteResult>";
    proxy.inject("POST", "", Fault::Says(200, reply), u32::MAX);
    assert_eq!(store.delete_all(&[KEY.to_owned(), "other".to_owned()]).await, Ok(()));
    assert_eq!(store.head(KEY).await, Err(ObjectError::NotFound(KEY.to_owned())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_of_webdav_that_its_parent_names_is_not_empty_after_a_404() {
    let server = StoreServer::webdav();
    let (proxy, store) = behind_a_proxy(&server.config, server.port);
    assert_eq!(store.put(KEY, BODY).await, Ok(()));
    for folder in ["", "chunks"] {
        proxy.inject("PROPFIND", "/chunks", NO_ROUTE, 2);
        assert_eq!(store.list(folder).await, Ok(vec![(KEY.to_owned(), 1)]));
    }
    proxy.inject("PROPFIND", "/chunks", NO_ROUTE, 2);
    let source = Source::open(&server.config.through(proxy.port).storage(), Arc::default()).expect("opens");
    let mut listing = source.list();
    let mut keys = Vec::new();
    while let Some(entries) = listing.page().await.expect("lists") {
        keys.extend(entries.into_iter().map(|entry| entry.key));
    }
    assert!(keys.iter().any(|key| key.ends_with(KEY.as_bytes())), "{keys:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_of_webdav_is_not_empty_while_its_parent_cannot_be_listed() {
    let server = StoreServer::webdav();
    let (proxy, store) = behind_a_proxy(&server.config, server.port);
    assert_eq!(store.put(KEY, BODY).await, Ok(()));
    for of_parent in [Fault::Status(403), NO_ROUTE] {
        proxy.inject("PROPFIND", "/chunks/0", NO_ROUTE, 4);
        proxy.inject("PROPFIND", "/chunks", of_parent, 4);
        assert_ne!(store.list("chunks/0").await, Ok(vec![]));
        proxy.heal();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reply_to_a_batch_that_names_no_object_is_no_deletion() {
    let server = S3Server::start();
    let (proxy, store) = behind_a_proxy(&StoreConfig::s3(&server), server.port());
    assert_eq!(store.put(KEY, BODY).await, Ok(()));
    proxy.inject("POST", "", Fault::Says(200, "<DeleteResult></DeleteResult>"), 1);
    assert_eq!(store.delete_all(&[KEY.to_owned(), "other".to_owned()]).await, Ok(()));
    assert_eq!(store.head(KEY).await, Err(ObjectError::NotFound(KEY.to_owned())));
}

#[test]
fn format_refuses_a_folder_whose_name_the_url_would_cut() {
    let server = S3Server::start();
    let (scene, _proxy) = scene_behind_a_proxy(&server);
    scene.sh(r"for name in 'a#b' 'a?b' 'a\b'; do
        fails 2 holdfast format --storage s3 --bucket $URL/$name; says 'write %23'
    done");
}
