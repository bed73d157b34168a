//! Replies that only the large clouds give. Their status and code decide, and never the name of an object.

use crate::contract::open;
use bytes::Bytes;
use holdfast_blocks::object::export::{self, Buffers, Mark};
use holdfast_blocks::object::{self, ObjectError};
use holdfast_proto::limits::BLOCK_BYTES_MAX;
use holdfast_proto::pb;
use holdfast_tests::faulty_http::{Fault, FaultyHttp, Quirk};
use holdfast_tests::s3::S3Server;
use holdfast_tests::stores::{StoreConfig, StoreServer};
use std::sync::Arc;

const BODY: Bytes = Bytes::from_static(b"x");

fn through_proxy(server: &S3Server) -> (FaultyHttp, pb::Storage) {
    let proxy = FaultyHttp::start(server.port(), false);
    let storage = StoreConfig::s3(server).through(proxy.port).storage();
    (proxy, storage)
}

fn take_methods(proxy: &FaultyHttp) -> Vec<String> {
    proxy.take_seen().into_iter().map(|seen| seen.method).collect()
}

fn keys(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_name_of_an_object_decides_nothing() {
    let server = S3Server::start();
    let (proxy, storage) = through_proxy(&server);
    let store = open(&storage);
    for name in ["KMS.java", "NoSuchBucket", "QuotaExceeded", "InvalidObjectState", "EntityTooLarge", "SlowDown"] {
        assert_eq!(store.get(name).await, Err(ObjectError::NotFound(name.to_owned())));
        proxy.inject("PUT", "", Fault::Status(500), 1);
        assert_eq!(store.put(name, BODY).await, Ok(()));
        proxy.inject("GET", "", Fault::DENIED, 1);
        let error = store.get(name).await.expect_err("denied");
        assert!(!error.is_full() && !error.is_archived() && !error.is_too_large(), "{error}");
        proxy.take_seen();
        assert_eq!(store.delete_all(&[name.to_owned(), "other".to_owned()]).await, Ok(()));
        assert_eq!(take_methods(&proxy), ["POST"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_temporary_refusals_of_wasabi_are_retried() {
    let server = S3Server::start();
    let (proxy, storage) = through_proxy(&server);
    for fault in [
        Fault::Says(400, "<Error><Code>RequestRateLimitExceeded</Code></Error>"),
        Fault::Says(410, "<Error><Code>ConnectionClosed</Code></Error>"),
    ] {
        let refusing = || {
            proxy.inject("", "", fault.clone(), 1);
            open(&storage)
        };
        assert_eq!(refusing().put("a", BODY).await, Ok(()));
        assert_eq!(refusing().get("a").await, Ok(BODY));
        assert_eq!(refusing().delete("a").await, Ok(()));
        assert_eq!(refusing().list("").await, Ok(Vec::new()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_failed_deletes_are_repeated() {
    let server = S3Server::start();
    let (proxy, mut storage) = through_proxy(&server);
    let open = |storage: &pb::Storage| object::open(storage, "v/", Arc::default()).expect("opens");
    let deleted = (0..40).filter(|key| *key != 7).map(|key| format!("<Deleted><Key>v/{key}</Key></Deleted>"));
    let deleted = deleted.collect::<Vec<_>>().concat();
    let failed = "<Error><Key>v/7</Key><Code>InternalError</Code></Error>";
    proxy.inject("POST", "", Fault::Says(200, format!("<DeleteResult>{deleted}{failed}</DeleteResult>").leak()), 1);
    assert_eq!(open(&storage).delete_all(&keys(40)).await, Ok(()));
    assert!(proxy.seen()[1].target.ends_with("/v/7"));
    assert_eq!(take_methods(&proxy), ["POST", "DELETE"]);

    storage.options.insert("disable_bulk_delete".into(), "true".into());
    proxy.inject("DELETE", "/v/25", Fault::Status(429), 3);
    assert_eq!(open(&storage).delete_all(&keys(40)).await, Ok(()));
    assert_eq!(take_methods(&proxy).len(), 43);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_does_not_end_bulk_deletes() {
    let server = S3Server::start();
    let (proxy, storage) = through_proxy(&server);
    let store = open(&storage);
    for fault in [Fault::Status(500), Fault::Reset, Fault::Status(403), Fault::Status(501)] {
        proxy.inject("", "", fault.clone(), 8);
        assert_eq!(store.delete_all(&keys(1)).await, Ok(()));
        proxy.take_seen();
        assert_eq!(store.delete_all(&keys(9)).await, Ok(()));
        assert_eq!(take_methods(&proxy), ["POST"], "{fault:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_property_does_not_end_the_marks_of_an_export() {
    let server = StoreServer::webdav();
    let proxy = FaultyHttp::start(server.port, false);
    let target = export::open(&server.config.through(proxy.port).storage(), &[1; 16], Buffers::new(0)).expect("opens");
    proxy.inject("PROPPATCH", "", Fault::Says(207, "<status>HTTP/1.1 423 Locked</status>"), 1);
    proxy.inject("PROPPATCH", "", Fault::Says(207, "<status>HTTP/1.1 200 OK</status>"), 1);
    assert_eq!(target.put("file", Arc::new(BODY), Mark::default()).await, Ok(()));
    assert!(target.keeps_marks());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_inside_a_batch_of_azure_is_final() {
    let server = StoreServer::azure();
    let proxy = FaultyHttp::start(server.port, false);
    let store = open(&server.config.through(proxy.port).storage());
    let denied = "--b\r\nContent-ID: 0\r\n\r\nHTTP/1.1 403 No\r\n\
                  x-ms-error-code: AuthorizationPermissionMismatch\r\n\r\n\r\n--b--\r\n";
    proxy.inject("POST", "", Fault::Says(202, denied), 1);
    assert!(matches!(store.delete("a").await, Err(ObjectError::Refused(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_in_a_folder_named_chunks_may_be_larger_than_a_block() {
    let server = S3Server::start();
    let (proxy, storage) = through_proxy(&server);
    let store = object::open(&storage, "chunks/backup-chunks/", Arc::default()).expect("opens");
    let len = 2 * BLOCK_BYTES_MAX as usize + 1;
    assert_eq!(store.put("changes", vec![0; len].into()).await, Ok(()));
    proxy.set_quirks(&[Quirk::Chunked]);
    assert_eq!(store.get("changes").await.map(|body| body.len()), Ok(len));
}
