//! What every object store must do, tested on a directory and on real servers for S3, Azure Blob and WebDAV (google.rs
//! adds Google). Also: a file through the whole data path, and clear errors when settings are wrong.

use bytes::Bytes;
use futures::future::join_all;
use holdfast_blocks::keys;
use holdfast_blocks::object::{self, ObjectError, Store};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::DataConfig;
use holdfast_data::testing::{self, FileCalls, MemoryMeta};
use holdfast_proto::pb;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::process;
use holdfast_tests::s3::{S3Server, SECRET_KEY};
use holdfast_tests::stores::{ACCOUNT_KEY, DAV_PASSWORD, StoreConfig, StoreServer};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const PREFIX: &str = "volume-01234567/";
/// Of the volumes for which stores are proved.
pub const BLOCK_BYTES: u32 = 1 << 20;

/// Opens the whole bucket, with the objects of all volumes.
pub fn open_bare(config: &StoreConfig) -> Store {
    object::open(&config.storage(), "", std::sync::Arc::default()).expect("the settings are right")
}

/// On WebDAV, the volume's folder exists afterwards, unless the settings are wrong.
pub fn open(storage: &pb::Storage) -> Store {
    let open = || object::open(storage, PREFIX, std::sync::Arc::default()).expect("the settings are right");
    if storage.kind == "webdav" {
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let prepare = || drop(runtime().block_on(async { open().prepare().await }));
        std::thread::scope(|scope| scope.spawn(prepare).join().expect("prepares"));
    }
    open()
}

/// A store that hedges nothing, because a hedge needs a second request in flight. The slower copy of a hedged put may
/// undo a later delete or overwrite of its block.
fn open_unhedged(config: &StoreConfig) -> Store {
    let mut storage = config.storage();
    storage.options.insert("requests_max".into(), "1".into());
    open(&storage)
}

/// A key like that of a block, but outside the folder whose puts are hedged.
fn unhedged_key(block_key: &str) -> String {
    format!("many/{block_key}")
}

async fn keeps_the_contract(store: &Store) {
    let key = "chunks/0/1/1234_0_100000";
    let body = Bytes::from((0..100_000_u32).map(|n| (n % 251) as u8).collect::<Vec<u8>>());
    assert_eq!(store.get(key).await, Err(ObjectError::NotFound(key.into())));
    assert_eq!(store.head(key).await, Err(ObjectError::NotFound(key.into())));
    assert!(matches!(store.get_range(key, 0..10).await, Err(ObjectError::NotFound(_))));
    assert_eq!(store.delete(key).await, Ok(()));
    assert_eq!(store.list("chunks").await, Ok(vec![]));

    store.put(key, body.clone()).await.expect("put");
    store.put(key, body.clone()).await.expect("put the same again");
    assert_eq!(store.get(key).await, Ok(body.clone()));
    assert_eq!(store.head(key).await, Ok(100_000));
    assert_eq!(store.get_range(key, 99_990..100_000).await, Ok(body.slice(99_990..)));
    assert_eq!(store.get_range(key, 0..1).await, Ok(body.slice(..1)));
    assert_eq!(store.get_range(key, 99_999..100_400).await, Ok(body.slice(99_999..)), "there is no more");
    store.put("chunks/0/2/5_0_1", Bytes::from_static(b"x")).await.expect("put");

    let both = vec![(key.to_string(), 100_000), ("chunks/0/2/5_0_1".to_string(), 1)];
    assert_eq!(listed(store, "").await, both);
    assert_eq!(listed(store, "chunks").await, both);
    assert_eq!(listed(store, "chunks/0/2").await, both[1..]);
    assert_eq!(listed(store, "chun").await, [], "a prefix must end at a slash");

    // A put replaces the whole object, as a retry after a torn first attempt needs it.
    store.put("chunks/0/2/5_0_1", Bytes::from_static(b"longer than before")).await.expect("put over");
    assert_eq!(store.get("chunks/0/2/5_0_1").await, Ok(Bytes::from_static(b"longer than before")));
    store.put("chunks/0/2/5_0_1", Bytes::new()).await.expect("put nothing");
    assert_eq!(store.get("chunks/0/2/5_0_1").await, Ok(Bytes::new()));
    assert_eq!(store.head("chunks/0/2/5_0_1").await, Ok(0));

    let copy = "chunks/0/3/1234_0_100000";
    store.copy(key, copy).await.expect("copy");
    store.copy(key, copy).await.expect("copy again");
    store.delete(key).await.expect("delete");
    store.delete(key).await.expect("delete again");
    assert_eq!(store.get(copy).await, Ok(body), "a copy must stay without its original");
    store.delete(copy).await.expect("delete the copy");
    assert_eq!(store.copy(key, copy).await, Err(ObjectError::NotFound(key.into())));
    assert!(matches!(store.get(key).await, Err(ObjectError::NotFound(_))));
    store.delete("chunks/0/2/5_0_1").await.expect("delete");
    object::prove(store, BLOCK_BYTES).await.expect("prove");
    assert_eq!(listed(store, "").await, [], "the proof must leave no objects");
}

async fn listed(store: &Store, prefix: &str) -> Vec<(String, u64)> {
    let mut list = store.list(prefix).await.expect("list");
    list.sort();
    list
}

/// More objects than S3 and Google list in one page of 1000. (Azure's pages have 5000, too many for a test.)
pub const MORE_THAN_A_PAGE: u64 = 1050;

/// Puts, reads and deletes full blocks and many small objects in parallel.
async fn keeps_many(store: &Store, count: u64) {
    let block = |n: u64| Bytes::from(vec![n as u8 + 1; 4 << 20]);
    let blocks = (0..8_u64).map(|n| async move {
        let key = unhedged_key(&keys::block_key(n, 0, 4 << 20));
        store.put(&key, block(n)).await.expect("put a block");
        assert!(store.get(&key).await.expect("get a block") == block(n), "block {n}");
        store.delete(&key).await.expect("delete a block");
    });
    join_all(blocks).await;

    let small = |n: u64| (unhedged_key(&keys::block_key(n * 77, 1, 5)), Bytes::from(format!("{n:05}")));
    let expected: BTreeMap<String, u64> = (0..count).map(|n| (small(n).0, 5)).collect();
    let puts = (0..count).map(small).map(|(key, body)| async move { store.put(&key, body).await.expect("put") });
    join_all(puts).await;
    let found = store.list("many").await.expect("list");
    assert_eq!(found.len(), expected.len(), "each object must be listed once");
    assert!(found.into_iter().collect::<BTreeMap<_, _>>() == expected);
    let rest = (0..count).map(small).map(|(key, body)| async move {
        assert_eq!(store.get(&key).await, Ok(body));
        store.delete(&key).await.expect("delete");
    });
    join_all(rest).await;
    assert_eq!(listed(store, "").await, []);
}

async fn keeps_a_file(store: Store) {
    let meta = Arc::new(MemoryMeta::new());
    let data =
        testing::data(meta.clone().into(), store.clone(), DataConfig { block_bytes: 1 << 20, ..DataConfig::default() });
    let body = Bytes::from((0..5_000_000_u32).map(|n| ((n * 7) >> 3) as u8).collect::<Vec<u8>>());
    let file = data.open(&meta.create(Ino::new(1)));
    data.write(&file, 1000, body.clone()).await.expect("write");
    data.flush(&file).await.expect("flush");
    data.release(file).await;
    let listed = store.list("chunks").await.expect("list");
    // Each block has the checksums of its 64 KiB parts behind it.
    let sums_bytes = 4 * 77;
    assert_eq!((listed.len(), listed.iter().map(|(_, size)| size).sum::<u64>()), (5, 5_000_000 + sums_bytes));

    let other =
        testing::data(meta.clone().into(), store.clone(), DataConfig { block_bytes: 1 << 20, ..DataConfig::default() });
    let file = other.open(&meta.attr(Ino::new(1)).expect("attr"));
    let read = other.read(&file, 0, 6_000_000).await.expect("read").concat();
    assert!(read[..1000].iter().all(|byte| *byte == 0) && read[1000..] == body[..]);
    meta.remove(Ino::new(1));
    assert_eq!(other.reclaim().await, Ok(1));
    assert_eq!(store.list("").await, Ok(vec![]));
}

/// Runs all the tests above on an empty store.
pub async fn keeps_all(config: &StoreConfig, count: u64) {
    let store = open(&config.storage());
    object::prove(&store, BLOCK_BYTES).await.expect("the store must work");
    let unhedged = open_unhedged(config);
    keeps_the_contract(&unhedged).await;
    keeps_many(&store, count).await;
    keeps_a_file(unhedged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_keeps_the_contract() {
    let directory = tempfile::tempdir().expect("tempdir");
    keeps_all(&StoreConfig::directory(&directory.path().join("bucket")), 300).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s3_keeps_the_contract() {
    let server = S3Server::start();
    keeps_all(&StoreConfig::s3(&server), MORE_THAN_A_PAGE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn azure_keeps_the_contract() {
    let server = StoreServer::azure();
    keeps_all(&server.config, 300).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webdav_keeps_the_contract() {
    let server = StoreServer::webdav();
    // WebDAV lists everything in one page, and this server handles only a hundred requests a second.
    keeps_all(&server.config, 200).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_hedged_put_can_arrive_after_the_delete_of_its_object() {
    let server = StoreServer::azure();
    let proxy = FaultyHttp::start(server.port, false);
    let config = server.config.through(proxy.port);
    let store = open(&config.storage());
    let block = keys::block_key(1, 0, 1);
    let put_and_delete = async |store: &Store, key: &str| {
        store.put(key, Bytes::from_static(b"x")).await.expect("put");
        store.delete(key).await.expect("delete");
    };

    // A hedge is due after two seconds.
    proxy.inject("PUT", "", Fault::Slow(Duration::from_millis(2500)), 2);
    let unhedged = open_unhedged(&config);
    let other = unhedged_key(&block);
    tokio::join!(put_and_delete(&unhedged, &block), put_and_delete(&store, &other));
    assert_eq!(proxy.seen().iter().filter(|seen| seen.method == "PUT").count(), 2);

    proxy.inject("PUT", "", Fault::Held, 1);
    put_and_delete(&store, &block).await;
    assert_eq!(listed(&store, "").await, []);
    proxy.heal();
    let arrival = async {
        while store.head(&block).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(90), arrival).await.expect("the slower copy arrives");
    assert_eq!(listed(&store, "").await, [(block, 1)]);
}

/// Proves a store with wrong settings. The error must be one line that says what to check, without any secret.
async fn refused(mut storage: pb::Storage, step: &str, says: &str) {
    storage.options.insert("retry_deadline_ms".into(), "500".into());
    let error = object::prove(&open(&storage), BLOCK_BYTES).await.expect_err("these settings are wrong");
    let text = error.to_string();
    process::report(&text);
    assert!(matches!(error, ClientError::Object(_)) && text.contains(step) && text.contains(says), "{text}");
    assert!(text.contains("check: ") && !text.contains('\n'), "{text}");
    for secret in
        [SECRET_KEY, ACCOUNT_KEY, DAV_PASSWORD].into_iter().chain(storage.secrets.values().map(String::as_str))
    {
        assert!(!text.contains(secret), "{text}");
    }
}

fn with_secret(config: &StoreConfig, name: &str, value: &str) -> pb::Storage {
    let mut storage = config.storage();
    storage.secrets.insert(name.into(), value.into());
    storage
}

fn at(config: &StoreConfig, from: &str, to: &str) -> pb::Storage {
    let url = config.url.replace(from, to);
    assert_ne!(url, config.url);
    pb::Storage { url, ..config.storage() }
}

#[tokio::test]
async fn a_proof_on_s3_names_what_is_wrong_and_shows_no_secret() {
    let server = S3Server::start();
    let config = StoreConfig::s3(&server);
    refused(with_secret(&config, "secret_access_key", "wrong-secret"), "step put", "credentials").await;
    refused(with_secret(&config, "access_key_id", "NOBODY"), "step put", "credentials").await;
    // This server creates missing buckets. So the proxy answers like Amazon.
    let proxy = FaultyHttp::start(server.port(), false);
    let no_bucket = "<Error><Code>NoSuchBucket</Code><Message>The specified bucket does not exist</Message></Error>";
    proxy.inject("PUT", "", Fault::Says(404, no_bucket), 1);
    refused(config.through(proxy.port).storage(), "step put", "NoSuchBucket").await;
    assert_eq!(
        proxy.seen().iter().filter(|seen| seen.method == "PUT").count(),
        1,
        "a refused request must not be retried"
    );
    refused(config.through(9).storage(), "step put", "bucket URL").await;
}

#[tokio::test]
async fn a_proof_on_azure_names_what_is_wrong_and_shows_no_secret() {
    let server = StoreServer::azure();
    let wrong_key = "d3Jvbmctd3Jvbmctd3Jvbmctd3Jvbmc=";
    refused(with_secret(&server.config, "account_key", wrong_key), "step put", "credentials").await;
    refused(at(&server.config, "/container", "/nowhere"), "step put", "ContainerNotFound").await;
    refused(server.config.through(9).storage(), "step put", "bucket URL").await;
}

#[tokio::test]
async fn a_proof_on_webdav_names_what_is_wrong_and_shows_no_secret() {
    let server = StoreServer::webdav();
    refused(with_secret(&server.config, "password", "wrong-password"), "step put", "credentials").await;
    refused(at(&server.config, "/share", "/nowhere"), "step put", "bucket URL").await;
    refused(server.config.through(9).storage(), "step put", "bucket URL").await;
}

#[tokio::test]
async fn a_bucket_that_vanishes_fails_at_once_and_works_again_when_it_is_back() {
    let directory = tempfile::tempdir().expect("tempdir");
    let bucket = directory.path().join("bucket");
    let store = open(&StoreConfig::directory(&bucket).storage());
    object::prove(&store, BLOCK_BYTES).await.expect("prove");
    let meta = Arc::new(MemoryMeta::new());
    let data = testing::data(meta.clone().into(), store, DataConfig { cache_bytes_max: 0, ..DataConfig::default() });
    let file = data.open(&meta.create(Ino::new(1)));
    data.write(&file, 0, Bytes::from_static(b"before")).await.expect("write");
    data.flush(&file).await.expect("flush");

    let away = directory.path().join("away");
    std::fs::rename(&bucket, &away).expect("take the bucket away");
    assert!(matches!(data.read(&file, 0, 10).await, Err(ClientError::Object(_))));
    data.write(&file, 6, Bytes::from_static(b" after")).await.expect("taken into memory");
    assert!(matches!(data.flush(&file).await, Err(ClientError::Object(_))));
    assert!(!bucket.exists(), "the missing bucket must not be created again");

    std::fs::rename(&away, &bucket).expect("bring it back");
    data.flush(&file).await.expect("flush");
    assert_eq!(data.read(&file, 0, 100).await.expect("read").concat(), b"before after");
}
