//! `holdfast export` on each kind of store. The objects are read back without Holdfast, under their exact keys.

use crate::contract::open_bare;
use crate::google::Google;
use holdfast_tests::admin::runtime;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::files::write_alone;
use holdfast_tests::mount::Mount;
use holdfast_tests::s3::S3Server;
use holdfast_tests::stores::{StoreConfig, StoreServer};
use holdfast_tests::{process, shared};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The prefix in the store, as it is and in a URL.
const PREFIX: (&str, &str) = ("my export", "my%20export");
const ODD: [&str; 4] = ["100%25 #1?", "[a]{b}^~`|<c>*\"", "ä+ü=&;@,'/ 文", ".hidden"];
const NONE: [&str; 0] = [];

/// The bytes of a key of the bucket, if it exists.
type Get<'a> = &'a dyn Fn(&str) -> Option<Vec<u8>>;

fn on_disk(dir: &Path, key: &str) -> Option<Vec<u8>> {
    if key.ends_with('/') { dir.join(key).is_dir().then(Vec::new) } else { fs::read(dir.join(key)).ok() }
}

fn by_http(bucket: &str, key: &str, query: &str) -> Option<Vec<u8>> {
    let key: String = key.bytes().map(|byte| if byte == b'/' { "/".into() } else { format!("%{byte:02X}") }).collect();
    let url = format!("{bucket}/{key}{query}");
    let got = Command::new("curl").args(["--silent", "--fail", "--noproxy", "*", &url]).output().expect("curl");
    got.status.success().then_some(got.stdout)
}

fn write(mount: &Mount, path: &str, bytes: &[u8]) {
    fs::create_dir_all(mount.path(path).parent().expect("a directory")).expect("makes");
    write_alone(mount.path(path), bytes.to_vec());
}

/// More than one part.
fn large() -> Vec<u8> {
    (0..=250).collect::<Vec<u8>>().repeat(34_000)
}

/// Exports a volume, changes both sides, and exports it again. Returns the target and the volume.
fn follows_a_tree(store: &StoreConfig, get: Get<'_>) -> (StoreConfig, String, Mount) {
    let ((meta, mount), target) = (shared::own_volume(), store.below(PREFIX.1));
    let get = |key: &str| get(&format!("{}/{key}", PREFIX.0));
    let mut files = [&ODD[..], &["a/b/gone", "rewritten", "removed", "replaced", "was-file"]].concat();
    files.iter().for_each(|path| write(&mount, path, path.as_bytes()));
    write(&mount, "large", &large());
    write(&mount, "nothing", b"");
    fs::create_dir_all(mount.path("only/folder #1")).expect("makes");
    files.extend(["large", "nothing"]);
    let assert_same = |files: &[&str]| {
        files.iter().for_each(|path| assert!(get(path) == Some(fs::read(mount.path(path)).expect("reads")), "{path}"));
    };
    assert_eq!(target.export(&meta, "/", &[], 0).totals["written"], files.len());
    assert_same(&files);
    assert_eq!(get("only/folder #1/"), Some(Vec::new()));
    let again = target.export(&meta, "/", &["--delete"], 0);
    assert_eq!((again.files("write"), again.paths("delete"), &again.totals["kept"]), (vec![], vec![], &0.into()));

    let others = open_bare(store);
    runtime().block_on(async {
        others.delete(&format!("{}/removed", PREFIX.0)).await.expect("deletes");
        for name in ["replaced", "foreign"] {
            others.put(&format!("{}/{name}", PREFIX.0), "by somebody else".into()).await.expect("puts");
        }
    });
    write(&mount, "rewritten", b"REWRITTEN");
    for path in ["a/b/gone", ODD[0], "was-file"] {
        fs::remove_file(mount.path(path)).expect("removes");
    }
    write(&mount, "was-file/below", b"below");
    let changed = target.export(&meta, "/", &["--delete"], 0);
    assert_eq!(changed.files("write"), ["removed", "replaced", "rewritten", "was-file/below"]);
    assert_eq!(changed.files("delete"), [ODD[0], "a/b/gone", "was-file"]);
    assert_same(&changed.files("write"));
    assert_eq!((get("a/b/gone"), get(ODD[0]), get("a/b/")), (None, None, Some(Vec::new())));
    assert!(get("foreign").is_some() && changed.totals["kept"] == 1, "{changed:#?}");
    (target, meta, mount)
}

/// Not for our S3 server, which lists no folder markers, and keeps the directory of an object that was deleted.
fn follows_folders((target, meta, mount): &(StoreConfig, String, Mount)) {
    assert_eq!(target.export(meta, "/", &[], 0).paths("write"), NONE);
    for dir in ["only/folder #1", "a/b", "was-file"] {
        fs::remove_dir_all(mount.path(dir)).expect("removes");
    }
    write(mount, "a/b", b"was empty");
    write(mount, "was-file", b"is a file again");
    let changed = target.export(meta, "/", &["--delete"], 0);
    assert_eq!(changed.files("write"), ["a/b", "was-file"]);
    let deleted = changed.paths("delete");
    assert!(["a/b/", "only/folder #1/", "was-file/below"].iter().all(|key| deleted.contains(key)), "{changed:#?}");
    let again = target.export(meta, "/", &["--delete"], 0);
    assert_eq!((again.paths("write"), again.paths("delete")), (vec![], vec![]));
}

#[test]
fn an_export_to_s3_follows_a_tree() {
    let server = S3Server::start();
    follows_a_tree(&StoreConfig::s3(&server), &|key| on_disk(&server.bucket_dir(), key));
}

#[test]
fn an_export_to_google_follows_a_tree() {
    let google = Google::start();
    // The server behind the proxy answers no GET of a folder marker.
    let was_put = |key: &str| {
        let encoded =
            |byte: u8| if byte.is_ascii_alphanumeric() { char::from(byte).into() } else { format!("%{byte:02X}") };
        let key: String = key.bytes().map(encoded).collect();
        google.proxy.seen().iter().any(|seen| seen.method == "PUT" && seen.target.ends_with(&key)).then(Vec::new)
    };
    let get = |key: &str| if key.ends_with('/') { was_put(key) } else { by_http(&google.config.url, key, "") };
    follows_a_tree(&google.config, &get);
}

#[test]
fn an_export_to_azure_follows_a_tree() {
    let server = StoreServer::azure();
    let mut make = Command::new("python3");
    make.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/stores/make-sas.py"));
    make.args([&server.config.variables[0].1, "container"]).envs(server.config.variables.clone());
    let token = format!("?{}", process::run(make).ok("make a token").stdout.trim());
    follows_folders(&follows_a_tree(&server.config, &|key| by_http(&server.config.url, key, &token)));
}

#[test]
fn an_export_to_webdav_follows_a_tree() {
    let server = StoreServer::webdav_with_properties();
    follows_folders(&follows_a_tree(&server.config, &|key| on_disk(&server.dir.join("files/share"), key)));
}

#[test]
fn an_export_to_webdav_without_properties_compares_bytes_and_deletes_nothing() {
    let (server, (meta, mount)) = (StoreServer::webdav(), shared::own_volume());
    ["same", "rewritten", "gone"].iter().for_each(|path| write(&mount, path, path.as_bytes()));
    assert!(server.config.export(&meta, "/", &[], 0).stderr.contains("keeps no marks"));
    write(&mount, "rewritten", b"REWRITTEN");
    fs::remove_file(mount.path("gone")).expect("removes");
    let again = server.config.export(&meta, "/", &["--delete"], 1);
    assert_eq!((again.paths("write"), again.paths("skipped")), (vec!["rewritten"], vec!["gone"]));
    assert!(server.dir.join("files/share/gone").exists());
}

#[test]
fn a_multipart_upload_outlasts_a_failed_part_and_is_aborted_after_a_refused_one() {
    let (server, (meta, mount)) = (S3Server::start(), shared::own_volume());
    let proxy = FaultyHttp::start(server.port(), false);
    let target = StoreConfig::s3(&server).through(proxy.port);
    write(&mount, "large", &large());
    proxy.inject("PUT", "partNumber=2", Fault::DENIED, 1);
    assert!(target.export(&meta, "/", &[], 1).reason("large").contains("403"));
    let is_abort = |method: &str, target: &str| method == "DELETE" && target.contains("uploadId");
    assert!(proxy.seen().iter().any(|seen| is_abort(&seen.method, &seen.target)));
    assert_eq!(on_disk(&server.bucket_dir(), "large"), None);

    proxy.inject("PUT", "partNumber=2", Fault::Status(500), 3);
    target.export(&meta, "/", &[], 0);
    assert_eq!(proxy.seen().iter().filter(|seen| seen.target.contains("?uploads")).count(), 2, "one for each export");
    assert!(on_disk(&server.bucket_dir(), "large") == Some(large()));
}

#[test]
fn a_passing_error_repeats_one_request_of_a_multipart_upload() {
    let (server, (meta, mount)) = (S3Server::start(), shared::own_volume());
    let proxy = FaultyHttp::start(server.port(), false);
    let target = StoreConfig::s3(&server).through(proxy.port);
    write(&mount, "page.html", &large());
    proxy.inject("PUT", "partNumber=2", Fault::Says(400, "<Error><Code>RequestTimeout</Code></Error>"), 1);
    for fault in [Fault::Status(503), Fault::Says(200, "<Error><Code>InternalError</Code></Error>"), Fault::ReplyLost] {
        proxy.inject("POST", "uploadId", fault, 1);
    }
    assert_eq!(target.export(&meta, "/", &[], 0).paths("write"), ["page.html"]);
    let (seen, lost) = (proxy.seen(), proxy.count(&Fault::ReplyLost));
    let begun: Vec<_> = seen.iter().filter(|seen| seen.target.contains("?uploads")).collect();
    assert!(begun.len() == 1 && lost == 1 && begun[0].head.contains("content-type: text/html"), "{seen:#?}");
    assert!(on_disk(&server.bucket_dir(), "page.html") == Some(large()));
}
