//! The S3 gateway: a real client of S3 and a mount see the same files.

use futures::{StreamExt, TryStreamExt};
use holdfast_tests::gateway::{ACCOUNT, Gateway};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::{crowd, shared};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{ClientOptions, MultipartUpload, ObjectStore, ObjectStoreExt, PutMode, PutOptions};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};
use tonic::codegen::http::Method;

/// `bucket`: its name, or the URL of its volume.
fn client(gateway: &Gateway, bucket: &str) -> AmazonS3 {
    let patient = ClientOptions::new().with_allow_http(true).with_timeout_disabled();
    let builder =
        AmazonS3Builder::new().with_endpoint(format!("http://{}", gateway.address)).with_client_options(patient);
    let keys = builder.with_access_key_id(ACCOUNT.0).with_secret_access_key(ACCOUNT.1);
    keys.with_bucket_name(bucket.rsplit('/').next().expect("a name")).build().expect("a client")
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().expect("a runtime").block_on(work)
}

#[test]
fn objects_are_files_and_files_are_objects() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    block_on(use_it(&client(&gateway, &meta), &mount));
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

    // Listings have the order of S3.
    for number in 0..25 {
        fs::write(mount.path(&format!("a/{number:04}")), b"").expect("writes");
    }
    let listed: Vec<String> =
        client.list(Some(&key("a"))).map_ok(|found| found.location.to_string()).try_collect().await.expect("lists");
    assert!(listed.len() == 27 && listed.is_sorted(), "{} keys", listed.len());
    let top = client.list_with_delimiter(None).await.expect("lists");
    assert_eq!(top.common_prefixes, [key("a")]);
    assert_eq!(top.objects.len(), 2);

    let gone = futures::stream::iter(listed.into_iter().map(|name| Ok(Path::from(name)))).boxed();
    assert_eq!(client.delete_stream(gone).try_collect::<Vec<_>>().await.expect("deletes").len(), 27);
    assert!(!mount.path("a/b").exists(), "a directory that a put has made goes with its last object");
}

#[test]
fn each_directory_can_be_a_bucket_and_a_wrong_key_opens_none() {
    let (meta, _) = shared::own_volume();
    let mount = Mount::start(&meta);
    fs::create_dir(mount.path("photos")).expect("makes");
    let mut gateway = Gateway::s3(&meta, &["--multi-buckets", "--keep-etag", "--no-banner"]);
    block_on(client(&gateway, "photos").put(&Path::from("cat"), "meow".into())).expect("puts");
    assert_eq!(fs::read(mount.path("photos/cat")).expect("reads"), b"meow");
    gateway.ask("GET /cat", &["-u", "access:wrong"]).is(403);
    fs::create_dir(mount.path("No_bucket")).expect("makes");
    gateway.url = format!("http://{}", gateway.address);
    assert_eq!(gateway.ask("GET /", &[]).is(200).all("Name"), ["photos"]);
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
    let idle = Gateway::s3(&meta, &[]);
    let tmp = mount.path(".s3/tmp");
    let mine = wait_for("its directory", || fs::read_dir(&tmp).ok()?.next()?.ok()).path();
    let then = std::time::SystemTime::now() - Duration::from_secs(8 * 86_400);
    fs::File::open(&mine).and_then(|dir| dir.set_modified(then)).expect("sets the time");
    let other = Gateway::s3(&meta, &[]);
    wait_for("the other one to tidy up", || (!mine.exists()).then_some(()));
    block_on(client(&idle, &meta).put(&Path::from("again"), "here".into())).expect("puts");
    assert_eq!(fs::read(mount.path("again")).expect("reads"), b"here");
    other.stop();
    idle.stop();
}

/// Keys and common prefixes of one page, and the beginning of the query for the next one.
fn page(gateway: &Gateway, query: &str) -> (Vec<String>, Option<String>) {
    let answer = gateway.ask(&format!("GET ?{}", query.replace('/', "%2F")), &[]).is(200);
    let mut listed = [answer.all("Key"), answer.all("CommonPrefixes><Prefix")].concat();
    listed.sort();
    let token = answer.all("NextContinuationToken").pop();
    (listed, token.map(|token| format!("continuation-token={}&", token.replace('+', "%2B").replace('=', "%3D"))))
}

#[test]
fn listings_are_those_of_a_sorted_set_of_keys() {
    let (meta, _mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    let keys = ["a-b", "a.c/d", "a/", "a/b-c/d", "a/b/c", "a/b0", "a/e/", "a0", "f", "foo", "g-h/i"];
    gateway.ask(&format!("PUT /{{{}}}", keys.join(",")), &["-d", ""]).is(200);
    for prefix in ["fo", "", "a", "a/", "a/b", "a/e/", "a//", "f/", ".s3/"] {
        for delimiter in ["", "/", "-"] {
            let shown = |key: &&str| {
                let at = key.strip_prefix(prefix)?.find(delimiter).filter(|_| !delimiter.is_empty());
                Some(key[..at.map_or(key.len(), |at| prefix.len() + at + 1)].to_owned())
            };
            let mut wanted: Vec<_> = keys.iter().filter_map(shown).collect();
            wanted.dedup();
            let (mut listed, mut next) = (Vec::new(), Some(String::new()));
            while let Some(token) = next {
                let more;
                (more, next) =
                    page(&gateway, &format!("{token}delimiter={delimiter}&list-type=2&max-keys=1&prefix={prefix}"));
                listed.extend(more);
            }
            assert_eq!(listed, wanted, "prefix {prefix}, delimiter {delimiter}");
        }
    }
}

/// As `aws s3 rm --recursive` does it. The soak has a million names.
#[test]
fn a_large_directory_that_changes_is_read_once_for_a_listing() {
    let (count, (meta, mount)) = (process::env_number("HOLDFAST_ENTRIES", 1200), shared::own_volume());
    let name = |number: u64| format!("large/{}", crowd::name(number as usize));
    fs::create_dir(mount.path("large")).expect("makes");
    crowd::make(&meta, fs::metadata(mount.path("large")).expect("is there").ino(), 0..count as usize);
    let (gateway, began) = (Gateway::s3(&meta, &[]), std::time::Instant::now());
    let last_ten = name(count - 1);
    assert_eq!(page(&gateway, &format!("list-type=2&prefix={}", &last_ten[..last_ten.len() - 1])).0.len(), 10);
    let (mut listed, mut next, first) = (0, Some(String::new()), began.elapsed());
    while let Some(token) = next {
        let keys;
        (keys, next) = page(&gateway, &format!("{token}list-type=2&prefix=large/"));
        assert_eq!(keys, (listed..count.min(listed + 1000)).map(name).collect::<Vec<_>>());
        listed += keys.len() as u64;
        gateway.ask(&format!("DELETE /{}", keys[0]), &[]).is(204);
    }
    process::report(&format!("{count} names: the first page after {first:?}, all after {:?}", began.elapsed()));
    assert_eq!((listed, gateway.metric("sorted_names_total")), (count, count));
    gateway.ask("PUT /large/new", &["-d", ""]).is(200);
    assert_eq!(page(&gateway, "list-type=2&prefix=large/n").0, ["large/new"], "a new listing sees every change");
}

#[test]
fn metadata_of_users_is_extended_attributes() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    let run = |program: &str, args: &[&str]| {
        let mut command = Command::new(program);
        command.args(args).arg(mount.path("file"));
        process::run(command).ok(program).stdout
    };
    gateway.ask("PUT /file", &["-H", "x-amz-meta-colour: red", "-d", "x"]).is(200);
    assert_eq!(run("getfattr", &["--only-values", "-n", "user.s3.colour"]), "red");
    let old = r#"{"metadata":{"age":"old"}}"#;
    for (name, value) in
        [("user.s3.size", "L"), ("user.s3.no header", "x"), ("user.s3.lines", "a\nb"), ("user.s3", old)]
    {
        run("setfattr", &["-n", name, "-v", value]);
    }
    let answer = gateway.ask("GET /file", &[]).is(200);
    assert_eq!(["colour", "size", "age"].map(|name| answer.header(&format!("x-amz-meta-{name}"))), ["red", "L", "old"]);
}

/// rclone would take the file for unchanged, or its new contents for damaged.
#[test]
fn metadata_about_the_contents_goes_when_others_write() {
    let (meta, mount) = shared::own_volume();
    let (gateway, desktop) = (Gateway::s3(&meta, &[]), Gateway::webdav(&meta, &[]));
    gateway.ask("PUT /{a,b,c}", &["-H", "x-amz-meta-mtime: 5", "-H", "x-amz-meta-colour: red", "-d", "x"]).is(200);
    fs::write(mount.path("b"), "y").expect("writes");
    desktop.ask("PUT /c", &["-d", "y"]).is(204);
    let [from, to] = ["a", "clone"].map(|name| mount.path(name).display().to_string());
    shared::cluster().holdfast(&["clone", &from, &to]).ok("clone");
    for (key, mtime) in [("a", "5"), ("b", ""), ("c", ""), ("clone", "5")] {
        let answer = gateway.ask(&format!("GET /{key}"), &[]).is(200);
        assert_eq!([answer.header("x-amz-meta-mtime"), answer.header("x-amz-meta-colour")], [mtime, "red"], "{key}");
    }
}

#[test]
fn a_url_that_is_signed_for_a_put_copies_nothing() {
    let (meta, mount) = shared::own_volume();
    fs::write(mount.path("plan"), "private").expect("writes");
    let (gateway, key) = (Gateway::s3(&meta, &[]), Path::from("upload"));
    let url = block_on(client(&gateway, &meta).signed_url(Method::PUT, &key, Duration::from_secs(600))).expect("signs");
    let put = |args: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "-X", "PUT", url.as_str()]).args(args);
        process::run(curl).stdout
    };
    let said = put(&["-H", &format!("x-amz-copy-source: {}/plan", meta.rsplit('/').next().expect("a volume"))]);
    assert!(said.contains("AccessDenied") && !mount.path("upload").exists(), "{said}");
    put(&["-d", "mine"]);
    assert_eq!(fs::read(mount.path("upload")).expect("reads"), b"mine");
}

#[test]
fn an_object_in_one_chunk_is_written_before_its_end() {
    let (meta, mount) = shared::own_volume();
    let (gateway, body) = (Gateway::s3(&meta, &[]), process::scratch_dir("body").join("body"));
    let data = "0123456789".repeat(1_800_000);
    let put = |text: String| {
        fs::write(&body, text).expect("writes");
        let len = format!("x-amz-decoded-content-length: {}", data.len());
        let hash = "x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER";
        let trailer = "x-amz-trailer: x-amz-checksum-crc32";
        gateway.ask("PUT /file", &["-H", &len, "-H", hash, "-H", trailer, "-T", &body.to_string_lossy()])
    };
    let cut = put(format!("{:x}\r\n{}", data.len(), &data[1..])).is(400);
    assert_eq!(cut.all("Code"), ["IncompleteBody"], "{cut:?}");
    assert!(gateway.metric("received_bytes_total") > 0 && !mount.path("file").exists());
    put(format!("{:x}\r\n{data}\r\n0\r\nx-amz-checksum-crc32:tCfObw==\r\n\r\n", data.len())).is(200);
    assert!(fs::read_to_string(mount.path("file")).expect("reads") == data);
}

#[test]
fn a_volume_whose_name_is_no_bucket_gets_another_one() {
    let meta = shared::cluster().format("db");
    let mut command = process::command("holdfast");
    command.args(["gateway", &meta, "127.0.0.1:0"]).env("MINIO_ROOT_USER", "a").env("MINIO_ROOT_PASSWORD", "b");
    process::run(command).refused(2, "--bucket-name");
    let gateway = Gateway::s3(&meta, &["--bucket-name", "database"]);
    block_on(client(&gateway, "database").put(&Path::from("key"), "x".into())).expect("puts");
}

/// As Hadoop removes a directory.
#[test]
fn directories_go_that_are_deleted_together_with_their_objects() {
    let (meta, _mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    gateway.ask("PUT /[1-30]/{,f}", &["-d", ""]).is(200);
    let both = |number| format!("<Object><Key>{number}/</Key></Object><Object><Key>{number}/f</Key></Object>");
    let body = format!("<Delete>{}</Delete>", (1..=30).map(both).collect::<String>());
    assert_eq!(gateway.ask("POST ?delete=", &["-d", &body]).is(200).all("Deleted><Key").len(), 60);
    assert_eq!(page(&gateway, "list-type=2").0, [""; 0]);
}

#[test]
fn a_put_that_a_quota_refuses_leaves_no_directory() {
    let (meta, mount) = shared::own_volume();
    fs::create_dir(mount.path("q")).expect("makes");
    shared::cluster().holdfast(&["quota", "set", &meta, "/q", "--inodes", "2"]).ok("a quota");
    Gateway::s3(&meta, &[]).ask("PUT /q/a/b/file", &["-d", "x"]).is(507);
    assert!(!mount.path("q/a").exists());
}

#[test]
fn a_file_from_the_far_future_is_listed() {
    let (meta, mount) = shared::own_volume();
    let then = UNIX_EPOCH + Duration::from_secs(1 << 40);
    fs::File::create(mount.path("file")).and_then(|file| file.set_modified(then)).expect("sets the time");
    assert_eq!(page(&Gateway::s3(&meta, &[]), "list-type=2").0, ["file"]);
    Gateway::webdav(&meta, &[]).ask("GET /file", &[]).is(200);
}

#[test]
fn what_cannot_be_kept_is_refused() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    gateway.ask("PUT /dir/", &["-d", "data"]).is(400);
    gateway.ask("PUT /file", &["-d", "data", "-H", "x-amz-server-side-encryption: AES256"]).is(501);
    gateway.ask("PUT ", &["-H", "x-amz-bucket-object-lock-enabled: true"]).is(501);
    gateway.ask("PUT /dir/", &["-d", ""]).is(200);
    assert_eq!(gateway.ask("GET /dir/", &[]).is(200).header("content-length"), "0");
    gateway.ask("GET /missing", &[]).is(404);
    assert!(!gateway.log().contains("ERROR"), "a refusal is an answer: {}", gateway.log());
}

#[test]
fn requests_succeed_while_others_replace_files_and_empty_directories() {
    let (meta, _mount) = shared::own_volume();
    let gateways = [Gateway::s3(&meta, &[]), Gateway::s3(&meta, &[])];
    let work = async |number: usize| {
        let client = client(&gateways[number % 2], &meta);
        let (own, common) = (Path::from(format!("a/b/{number}")), Path::from("common"));
        for _ in 0..15 {
            client.put(&own, "x".into()).await.expect("puts");
            client.delete(&own).await.expect("deletes");
            let etag = client.put(&common, "x".into()).await.expect("puts").e_tag;
            let found = client.get(&common).await.expect("is always there");
            assert_eq!(found.meta.e_tag, etag);
            assert_eq!(found.bytes().await.expect("reads"), "x");
        }
    };
    block_on(futures::future::join_all((0..4).map(work)));
}

#[test]
fn puts_go_on_when_the_leader_dies() {
    let cluster = holdfast_tests::cluster::Cluster::start();
    let meta = cluster.format("served");
    let gateway = Gateway::s3(&meta, &[]);
    let client = client(&gateway, &meta);
    let put = async |number: u32| {
        if number == 20 {
            cluster.kill(std::thread::scope(|scope| scope.spawn(|| cluster.leader()).join()).expect("a leader"));
        }
        client.put(&Path::from(format!("dir/{number}")), number.to_string().into()).await.expect("puts");
    };
    block_on(futures::stream::iter(0..40).for_each_concurrent(8, put));
    drop(gateway);
    let mount = Mount::start(&meta);
    for number in 0..40 {
        assert_eq!(fs::read_to_string(mount.path(&format!("dir/{number}"))).expect("reads"), number.to_string());
    }
}

/// If both puts succeed, the conditional one was the first.
#[test]
fn a_conditional_put_never_replaces_a_newer_plain_one() {
    let meta = shared::own_volume().0;
    let gateway = Gateway::s3(&meta, &[]);
    let (client, key) = (client(&gateway, &meta), Path::from("state"));
    block_on(async {
        for round in 0..process::env_number("HOLDFAST_ROUNDS", 60) {
            let base = client.put(&key, format!("base {round}").into()).await.expect("puts");
            let conditional = client.put_opts(&key, "conditional".into(), PutMode::Update(base.into()).into());
            let plain = async {
                tokio::time::sleep(Duration::from_millis(round % 3)).await;
                client.put(&key, "plain".into()).await.expect("puts");
            };
            let (first, ()) = futures::join!(conditional, plain);
            assert!(matches!(first, Ok(_) | Err(object_store::Error::Precondition { .. })), "{first:?}");
            assert_eq!(client.get(&key).await.expect("gets").bytes().await.expect("reads"), "plain", "{round}");
        }
    });
}
