//! The S3 gateway: a real client of S3 and a mount see the same files.

use futures::{StreamExt, TryStreamExt};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::{ports, shared};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, PutMode, PutOptions};
use std::fs;
use std::process::Child;

struct Gateway {
    child: Child,
    client: AmazonS3,
}

impl Gateway {
    fn start(meta: &str, bucket: &str, args: &[&str]) -> Gateway {
        let address = format!("127.0.0.1:{}", ports::free_port());
        let mut command = process::command("holdfast");
        command.args(["gateway", meta, &address]).args(args);
        command.env("MINIO_ROOT_USER", "access").env("MINIO_ROOT_PASSWORD", "secret");
        let child = process::spawn(command).expect("starts");
        wait_for("the gateway to listen", || std::net::TcpStream::connect(&address).ok());
        let builder = AmazonS3Builder::new().with_endpoint(format!("http://{address}")).with_allow_http(true);
        let keys = builder.with_access_key_id("access").with_secret_access_key("secret").with_bucket_name(bucket);
        Gateway { child, client: keys.build().expect("a client") }
    }

    /// Ends it as systemd does.
    fn stop(mut self) {
        process::signal(self.child.id(), libc::SIGTERM);
        let ended = wait_for("the gateway to end", || self.child.try_wait().expect("a child"));
        assert!(ended.success());
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().expect("a runtime").block_on(work)
}

#[test]
fn objects_are_files_and_files_are_objects() {
    let (meta, mount) = shared::own_volume();
    let bucket = meta.rsplit('/').next().expect("a volume").to_owned();
    let gateway = Gateway::start(&meta, &bucket, &[]);
    block_on(use_it(&gateway.client, &mount));
    gateway.stop();
    shared::check_invariants();
}

async fn use_it(client: &AmazonS3, mount: &Mount) {
    let key = |key: &str| Path::from(key);

    client.put(&key("a/b/one"), "first".into()).await.expect("puts");
    assert_eq!(fs::read(mount.path("a/b/one")).expect("reads"), b"first");
    fs::write(mount.path("a/b/two"), b"second, by a mount").expect("writes");
    let found = client.get(&key("a/b/two")).await.expect("gets").bytes().await.expect("reads");
    assert_eq!(&found[..], b"second, by a mount");
    assert_eq!(&client.get_range(&key("a/b/two"), 8..10).await.expect("gets")[..], b"by");

    // The ETag follows what a mount writes.
    let etag = async || client.head(&key("a/b/one")).await.expect("is there").e_tag;
    let first = etag().await;
    fs::write(mount.path("a/b/one"), b"other").expect("writes");
    assert_ne!(etag().await, first);
    let new = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
    client.put_opts(&key("a/b/one"), "x".into(), new).await.expect_err("it exists");

    // A large object comes in parts, and a copy shares its data.
    let large: Vec<u8> = (0..12_000_000_u32).map(|at| (at / 1000) as u8).collect();
    let mut upload = client.put_multipart(&key("large")).await.expect("begins");
    for part in large.chunks(6 << 20) {
        upload.put_part(part.to_vec().into()).await.expect("puts a part");
    }
    upload.complete().await.expect("ends");
    client.copy(&key("large"), &key("copy")).await.expect("copies");
    assert!(fs::read(mount.path("copy")).expect("reads") == large);

    // Listings have the order of S3, page by page.
    for number in 0..1_005 {
        fs::write(mount.path(&format!("a/{number:04}")), b"").expect("writes");
    }
    let listed: Vec<String> =
        client.list(Some(&key("a"))).map_ok(|found| found.location.to_string()).try_collect().await.expect("lists");
    assert!(listed.len() == 1_007 && listed.is_sorted(), "{} keys", listed.len());
    let top = client.list_with_delimiter(None).await.expect("lists");
    assert_eq!(top.common_prefixes, [key("a")]);
    assert_eq!(top.objects.len(), 2);

    let gone = futures::stream::iter(listed.into_iter().map(|name| Ok(Path::from(name)))).boxed();
    assert_eq!(client.delete_stream(gone).try_collect::<Vec<_>>().await.expect("deletes").len(), 1_007);
    assert!(!mount.path("a/b").exists(), "a directory that a put has made goes with its last object");
}

#[test]
fn each_directory_can_be_a_bucket_and_a_wrong_key_opens_none() {
    let (meta, _) = shared::own_volume();
    let mount = Mount::start(&meta);
    fs::create_dir(mount.path("photos")).expect("makes");
    let gateway = Gateway::start(&meta, "photos", &["--multi-buckets"]);
    block_on(gateway.client.put(&Path::from("cat"), "meow".into())).expect("puts");
    assert_eq!(fs::read(mount.path("photos/cat")).expect("reads"), b"meow");
    gateway.stop();

    let mut command = process::command("holdfast");
    command.args(["gateway", &meta, "127.0.0.1:0"]);
    let said = process::run(command);
    assert!(said.code == Some(2) && said.stderr.contains("HOLDFAST_GATEWAY_ACCESS_KEY"), "{said:?}");
}

/// The directory where a gateway makes its files is removed by others after a week without one.
#[test]
fn a_gateway_that_was_idle_for_a_week_takes_objects_again() {
    let (meta, mount) = shared::own_volume();
    let bucket = meta.rsplit('/').next().expect("a volume").to_owned();
    let idle = Gateway::start(&meta, &bucket, &[]);
    let tmp = mount.path(".s3/tmp");
    let mine = wait_for("its directory", || fs::read_dir(&tmp).ok()?.next()?.ok()).path();
    let then = std::time::SystemTime::now() - std::time::Duration::from_secs(8 * 86_400);
    fs::File::open(&mine).and_then(|dir| dir.set_modified(then)).expect("sets the time");
    let other = Gateway::start(&meta, &bucket, &[]);
    wait_for("the other one to tidy up", || (!mine.exists()).then_some(()));
    block_on(idle.client.put(&Path::from("again"), "here".into())).expect("puts");
    assert_eq!(fs::read(mount.path("again")).expect("reads"), b"here");
    other.stop();
    idle.stop();
}
