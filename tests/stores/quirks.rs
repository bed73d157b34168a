//! Volumes, imports and exports on servers with each answer that HTTP and WebDAV allow.

use crate::contract::open;
use bytes::Bytes;
use holdfast_blocks::object::export::{self, Buffers, Mark};
use holdfast_blocks::object::source::Source;
use holdfast_blocks::object::{ObjectError, Priority};
use holdfast_proto::pb;
use holdfast_tests::faulty_http::{Fault, FaultyHttp, Quirk};
use holdfast_tests::s3::S3Server;
use holdfast_tests::scene::Scene;
use holdfast_tests::stores::{StoreConfig, StoreServer};
use std::sync::Arc;

const LEN: u64 = 130_000;

fn body(seed: u8) -> Bytes {
    (0..LEN).map(|at| (at % 251) as u8 ^ seed).collect()
}

async fn is_a_volume(storage: &pb::Storage) -> Result<(), ObjectError> {
    let (store, key) = (open(storage), "chunks/1.gz");
    store.put(key, body(0)).await?;
    assert!(store.get(key).await? == body(0));
    assert_eq!((store.head(key).await?, store.list("").await?), (LEN, vec![(key.to_owned(), LEN)]));
    for range in [0..1, 0..LEN, 7..LEN - 7, LEN - 5..LEN + 5] {
        let expected = body(0).slice(range.start as usize..range.end.min(LEN) as usize);
        assert!(store.get_range(key, range.clone()).await? == expected, "{range:?}");
    }
    store.delete(key).await?;
    assert_eq!(store.get(key).await, Err(ObjectError::NotFound(key.into())));
    store.delete(key).await
}

async fn is_a_target_and_a_source(storage: &pb::Storage) -> Result<(), ObjectError> {
    let target = export::open(storage, &[1; 16], Buffers::new(0)).expect("opens");
    let (source, key) = (Source::open(storage, Arc::default()).expect("opens"), "log.gz");
    assert_eq!(target.find(key).await?, None);
    target.put(key, Arc::new(body(1)), Mark::default()).await?;
    assert_eq!(target.find(key).await?.map(|found| (found.size, found.mark)), Some((LEN, Some(Mark::default()))));
    let entry = source.look(&key.into()).await?.expect("it is there");
    assert!(entry.size == LEN && entry.modified.sec > 0, "{entry:?}");
    let origin = pb::Origin { key: entry.key, version: entry.version, size: LEN, ..Default::default() };
    assert!(source.read(&origin, 3..LEN - 3, Priority::Demand).await? == body(1).slice(3..LEN as usize - 3));
    target.put(key, Arc::new(body(2).slice(1..)), Mark::default()).await?;
    assert!(
        matches!(source.read(&origin, 3..9, Priority::Demand).await, Err(ObjectError::NotFound(_))),
        "another version"
    );
    target.delete(key).await.map(drop)
}

/// Each quirk alone, and then all together.
async fn takes(quirks: &[Quirk], proxy: &FaultyHttp, storage: &pb::Storage) {
    for quirks in quirks.chunks(1).chain([quirks]) {
        eprintln!("{quirks:?}");
        proxy.set_quirks(quirks);
        is_a_volume(storage).await.expect("a volume");
        is_a_target_and_a_source(storage).await.expect("export and import");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_bucket_may_have_any_quirk() {
    let server = S3Server::open_to_all();
    let proxy = FaultyHttp::start(server.port(), false);
    let mut storage = StoreConfig::s3(&server).through(proxy.port).storage();
    storage.options.insert("skip_signature".into(), "true".into());
    takes(Quirk::HARMLESS, &proxy, &storage).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webdav_may_have_any_quirk() {
    let server = StoreServer::webdav_with_properties();
    let proxy = FaultyHttp::start(server.port, false);
    // Only Google unpacks objects, and WebDAV's export does not know its header.
    let quirks: Vec<Quirk> = Quirk::HARMLESS.iter().copied().filter(|quirk| *quirk != Quirk::UnpacksGzip).collect();
    takes(&quirks, &proxy, &server.config.through(proxy.port).storage()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_follows_a_redirect_without_its_password_and_never_becomes_a_get() {
    let server = StoreServer::webdav();
    let (proxy, other) = (FaultyHttp::start(server.port, false), FaultyHttp::start(server.port, false));
    let store = open(&server.config.through(proxy.port).storage());
    store.put("a", body(0)).await.expect("puts");
    let path = proxy.seen().pop().expect("a request").target;
    proxy.inject("PUT", "", Fault::Redirect(307, path.clone()), 1);
    store.put("a", body(1)).await.expect("follows");
    proxy.inject("PUT", "", Fault::Redirect(303, path.clone()), 1);
    store.put("a", body(2)).await.expect("is put again");
    assert!(store.get("a").await == Ok(body(2)));
    proxy.inject("PUT", "", Fault::Redirect(307, format!("http://127.0.0.1:{}{path}", other.port)), 1);
    other.inject("PUT", "", Fault::Status(401), 1);
    store.put("a", body(3)).await.expect("the other server wants a password, so the first one is asked again");
    assert!(other.seen().len() == 1 && !other.seen()[0].head.contains("authorization"), "{:?}", other.seen());
    assert!(store.get("a").await == Ok(body(3)));
}

#[test]
fn a_mount_reads_and_fsck_checks_what_was_imported_from_a_server_with_all_quirks() {
    let (server, mut scene) = (S3Server::open_to_all(), Scene::start(""));
    let proxy = FaultyHttp::start(server.port(), false);
    proxy.set_quirks(Quirk::HARMLESS);
    scene.use_store(&StoreConfig::s3(&server).through(proxy.port));
    scene.mount("");
    scene.sh("
        mkdir $A/d; head -c 300000 /dev/urandom >$A/d/noise; seq 1000 | gzip >$A/d/log.gz
        holdfast export /d $FROM --option skip_signature=true
        works holdfast export /d $FROM --option skip_signature=true; says '0 files written'
        holdfast import /in $FROM --option skip_signature=true; diff -r $A/d $A/in; holdfast fsck");
}
