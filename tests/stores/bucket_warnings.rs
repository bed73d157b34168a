//! Stores that work differently from most: with a limit for bodies, listings of one level, or the bucket in the host
//! name. Stores that keep what is deleted, or delete what is needed, are noticed.

use crate::contract::{keeps_all, open};
use crate::mounts::objects;
use bytes::Bytes;
use holdfast_blocks::keys;
use holdfast_tests::faulty_http::{Fault, FaultyHttp, Manner};
use holdfast_tests::mount::Mount;
use holdfast_tests::s3::{BUCKET, S3Server};
use holdfast_tests::scene::Scene;
use holdfast_tests::shared;
use holdfast_tests::stores::{StoreConfig, StoreServer};
use std::fs;

#[test]
fn a_proxy_that_refuses_whole_blocks_is_told_before_anything_is_made() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start_like(server.port(), Manner { body_max: Some(1 << 20), ..Manner::default() });
    let config = StoreConfig::s3(&server).through(proxy.port);
    let meta = shared::cluster().meta("limited-bodies");
    config.format(&meta, &[]).refused(1, "client_max_body_size");
    config.format(&meta, &["--block-size", "512KiB"]).ok("format with the smaller blocks that were advised");
    assert_eq!(objects(&config), [""; 0], "the proof must leave no objects");
}

#[test]
fn backups_work_behind_a_proxy_that_takes_only_blocks() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start_like(server.port(), Manner { body_max: Some(100_000), ..Manner::default() });
    let mut scene = Scene::start("");
    scene.use_store(&StoreConfig::s3(&server).through(proxy.port));
    scene.variables.push(("OBJECTS".to_owned(), server.bucket_dir().display().to_string()));
    scene.meta = scene.cluster.meta("limited");
    scene.sh("works holdfast format $FROM --block-size 64KiB; says segments");
    scene.mount("");
    // Attributes are always in the metadata. The first ones go into a part, and the later ones into changes.
    scene.sh(r#"mark() { touch $A/$1; setfattr -n user.noise -v 0s$(head -c 60000 /dev/urandom | base64 -w0) $A/$1; }
        has() { compgen -G "$OBJECTS/backup-limited/*/$1"; }
        for number in $(seq 12); do mark $number; done
        holdfast backup --follow --key key & trap "kill $! || true" EXIT
        until has whole.json; do kill -0 $!; sleep 0.1; done
        until has 'segment-*-changes-*'; do kill -0 $!; mark 11; mark 12; sleep 0.1; done
        kill $!; wait; holdfast restore --key key --as again
        rm $(has 'segment-9-*-part-*'); works holdfast backup --list; says 'is missing'"#);
    scene.meta = scene.cluster.meta("again");
    scene.mount("");
    scene.sh(
        "cmp <(getfattr --only-values -n user.noise $A/{1..10}) <(getfattr --only-values -n user.noise $B/{1..10})",
    );
}

/// A server that lists one level at a time, and a collection with signs that URLs use for other things.
fn one_level(server: &StoreServer) -> StoreConfig {
    fs::create_dir_all(server.dir.join("files/share/~team/a@b c")).expect("the collection");
    let proxy = FaultyHttp::start_like(server.port, Manner { one_level: true, ..Manner::default() });
    let config = server.config.through(proxy.port);
    StoreConfig { url: format!("{}/~team/a@b%20c", config.url), ..config }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webdav_that_lists_one_level_keeps_the_contract() {
    let server = StoreServer::webdav();
    keeps_all(&one_level(&server), 60).await;
}

#[test]
fn backups_and_the_end_of_a_volume_work_where_webdav_lists_one_level() {
    let server = StoreServer::webdav();
    let (config, cluster) = (one_level(&server), shared::cluster());
    let meta = cluster.meta("one-level");
    config.format(&meta, &["--inline-max", "0"]).ok("format");
    let mount = Mount::start(&meta);
    fs::write(mount.path("f"), b"kept").expect("writes");
    mount.umount_when_idle();
    cluster.holdfast(&["backup", &meta]).ok("backup");
    let listed = cluster.holdfast(&["backup", &meta, "--list"]).ok("list of backups").stdout;
    assert_eq!(listed.lines().count(), 1, "{listed}");
    cluster.holdfast(&["restore", &meta, "--as", "one-level-again"]).ok("restore");
    for name in ["one-level", "one-level-again"] {
        cluster.holdfast(&["destroy", &cluster.meta(name), "--confirm", name]).ok("destroy");
    }
    let left = objects(&config);
    assert!(left.iter().all(|name| name.starts_with("backup-")), "{left:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn azure_deletes_many_objects_with_one_request() {
    let server = StoreServer::azure();
    let proxy = FaultyHttp::start(server.port, false);
    let store = open(&server.config.through(proxy.port).storage());
    let keys: Vec<String> = (0..20).map(|n| keys::block_key(n, 0, 1)).collect();
    // The last one is missing, which is no error.
    for key in &keys[..19] {
        store.put(key, Bytes::from_static(b"x")).await.expect("put");
    }
    store.delete_all(&keys).await.expect("delete");
    assert_eq!(store.list("").await, Ok(vec![]));
    let seen = proxy.seen();
    let count = |method: &str| seen.iter().filter(|seen| seen.method == method).count();
    assert_eq!((count("POST"), count("DELETE")), (1, 0));
}

#[test]
fn a_store_that_wants_the_bucket_in_the_host_name_gets_it_there() {
    let server = S3Server::open_to_all();
    let manner = Manner { drop_authorization: true, bucket_in_host: Some(BUCKET), ..Manner::default() };
    let proxy = FaultyHttp::start_like(server.port(), manner);
    // No such host exists, so all requests go through the proxy.
    let mut config =
        StoreConfig { url: format!("http://oss.holdfast.test/{BUCKET}/some/path"), ..StoreConfig::s3(&server) };
    config.variables.push(("http_proxy", format!("http://127.0.0.1:{}", proxy.port)));
    let meta = shared::cluster().meta("bucket-in-host");
    config.format(&meta, &[]).refused(1, "SecondLevelDomainForbidden");
    config.format(&meta, &["--option", "virtual_hosted=true"]).ok("format");
    let puts: Vec<String> =
        proxy.seen().into_iter().filter(|seen| seen.method == "PUT").map(|seen| seen.target).collect();
    let last = puts.iter().rfind(|target| !target.contains("/backup-")).expect("a put");
    assert!(last.starts_with(&format!("http://{BUCKET}.oss.holdfast.test/some/path/bucket-in-host-")), "{last}");
}

#[test]
fn a_bucket_that_keeps_or_removes_objects_by_itself_is_told() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let config = StoreConfig::s3(&server).through(proxy.port);
    let format = |name: &str| config.format(&shared::cluster().meta(name), &[]).ok("format").stderr;
    assert!(!format("no-versions").contains("warning"));
    proxy.inject("DELETE", "", Fault::Receipt("x-amz-delete-marker", "true"), u32::MAX);
    let said = format("versions");
    assert!(said.contains("warning") && said.contains("versions"), "{said}");
    proxy.heal();
    let rule = "expiry-date=\"Fri, 25 Dec 2026 00:00:00 GMT\", rule-id=\"old\"";
    proxy.inject("PUT", "", Fault::Receipt("x-amz-expiration", rule), u32::MAX);
    let meta = shared::cluster().meta("expires");
    config.format(&meta, &[]).refused(1, "lifecycle");
    let said = config.format(&meta, &["--ignore-lifecycle-rules"]).ok("format").stderr;
    assert!(said.contains("warning") && said.contains("lifecycle"), "{said}");
}

#[test]
fn encryption_and_storage_class_are_asked_for_with_each_object() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let config = StoreConfig::s3(&server).through(proxy.port);
    let options = ["encryption=aws:kms", "kms=arn:aws:kms:eu-west-1:1:key/2", "storage_class=STANDARD"];
    let args: Vec<&str> = options.iter().flat_map(|option| ["--option", option]).collect();
    config.format(&shared::cluster().meta("encrypted"), &args).ok("format");
    let puts: Vec<_> = proxy.seen().into_iter().filter(|seen| seen.method == "PUT").collect();
    assert!(!puts.is_empty());
    for header in [
        "x-amz-server-side-encryption: aws:kms\r\n",
        "x-amz-server-side-encryption-aws-kms-key-id: arn:aws:kms:eu-west-1:1:key/2\r\n",
        "x-amz-storage-class: STANDARD\r\n",
    ] {
        assert!(puts.iter().all(|put| put.head.contains(header)), "{header:?} is not in {:?}", puts[0].head);
    }
}

#[test]
fn small_backups_and_markers_stay_out_of_a_cold_class() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let mut storage = StoreConfig::s3(&server).through(proxy.port).storage();
    storage.options.insert("storage_class".into(), "STANDARD_IA".into());
    proxy.inject("PUT", "", Fault::Swallow, u32::MAX);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let store = open(&storage);
        for (key, len, is_cold) in [("chunks/0/1", 9, true), ("1/whole.json", 9, false), ("1/part", 200_000, true)] {
            store.put(key, Bytes::from(vec![0; len])).await.unwrap();
            assert_eq!(proxy.seen().last().unwrap().head.contains("STANDARD_IA"), is_cold, "{key}");
        }
    });
}

#[test]
fn changes_of_a_backup_that_are_larger_than_any_block_are_read_back() {
    let server = S3Server::start();
    let changes = Bytes::from(vec![7; 33 << 20]);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let store = open(&StoreConfig::s3(&server).storage());
        store.put("1/changes", changes.clone()).await.unwrap();
        assert!(store.get("1/changes").await.unwrap() == changes);
    });
}
