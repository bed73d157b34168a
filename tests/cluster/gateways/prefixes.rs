//! Directories as prefixes of S3: a prefix is gone when a client has deleted what it was shown.

use holdfast_tests::files::{files_below, write_key};
use holdfast_tests::gateway::Gateway;
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;

const NOTHING: [&str; 0] = [];

/// Makes files, and directories for paths that end with a slash.
fn make(mount: &Mount, paths: &[&str]) {
    for path in paths {
        let (dir, name) = path.rsplit_once('/').expect("a directory");
        fs::create_dir_all(mount.path(dir)).expect("makes");
        if !name.is_empty() {
            fs::write(mount.path(path), "x").expect("writes");
        }
    }
}

fn keys(gateway: &Gateway) -> Vec<String> {
    gateway.ask("GET ?list-type=2", &[]).is(200).all("Key")
}

fn prefixes(gateway: &Gateway) -> Vec<String> {
    gateway.ask("GET ?delimiter=%2F&list-type=2", &[]).is(200).all("CommonPrefixes><Prefix")
}

/// Deletes all keys of one listing, at the same time.
fn delete_what_is_shown(gateway: &Gateway) {
    let objects: String = keys(gateway).iter().map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
    let answer = gateway.ask("POST ?delete=", &["-d", &format!("<Delete>{objects}</Delete>")]).is(200);
    assert_eq!(answer.all("Code"), NOTHING);
}

#[test]
fn a_tree_of_a_mount_goes_in_one_pass() {
    let (meta, mount) = shared::own_volume();
    make(&mount, &["t/a/b/c/d/file", "t/a/b/other", "t/empty/within/", "t/limited/file", "t/shared/file", "t/top"]);
    shared::cluster().holdfast(&["quota", "set", &meta, "/t/limited", "--inodes", "9"]).ok("a quota");
    mount.set_mode("t/shared", 0o1777);
    let gateway = Gateway::s3(&meta, &[]);
    delete_what_is_shown(&gateway);
    assert_eq!([keys(&gateway), prefixes(&gateway)], [NOTHING; 2]);
    assert!(files_below(&mount.path("t")).is_empty() && !mount.path("t/empty/within").exists());
    assert!(mount.path("t/a/b/c/d").exists(), "a mount has made it");
}

#[test]
fn what_a_client_was_not_shown_stays_and_makes_no_prefix() {
    let (meta, mount) = shared::own_volume();
    make(&mount, &["t/file", "t/bin/", "t/deep/odd/"]);
    symlink("../file", mount.path("t/bin/link")).expect("links");
    let odd = mount.path("t/deep/odd").join(OsStr::from_bytes(b"caf\xe9"));
    fs::write(&odd, "not UTF-8").expect("writes");
    let gateway = Gateway::s3(&meta, &[]);
    assert_eq!([keys(&gateway), prefixes(&gateway)], [["t/file"], ["t/"]]);
    delete_what_is_shown(&gateway);
    assert_eq!([keys(&gateway), prefixes(&gateway)], [NOTHING; 2]);
    gateway.ask("GET /t/", &[]).is(404);
    assert!(mount.path("t/bin/link").is_symlink() && odd.exists());

    make(&mount, &["t/deep/odd/again"]);
    assert_eq!(prefixes(&gateway), ["t/"]);
}

#[test]
fn a_directory_that_is_an_object_stays_without_its_files() {
    let (meta, mount) = shared::own_volume();
    make(&mount, &["limited/file", "shared/file", "put/file", "teams/red/file", "empty/", "plain/file"]);
    shared::cluster().holdfast(&["quota", "set", &meta, "/limited", "--inodes", "9"]).ok("a quota");
    mount.set_mode("shared", 0o1777);
    let accounts = process::scratch_dir("accounts").join("accounts.toml");
    write_key(&accounts, "red = { secret = 'r', path = '/teams/red' }");
    let gateway = Gateway::s3(&meta, &["--accounts", &accounts.to_string_lossy()]);
    gateway.ask("PUT /put/", &["-d", ""]).is(200);
    gateway.ask("DELETE /{limited,shared,put,teams/red,empty,plain}/file", &[]).is(204);
    assert_eq!(keys(&gateway), ["empty/", "limited/", "put/", "shared/", "teams/red/"]);
}

#[test]
fn a_key_takes_the_place_of_directories_without_files() {
    let (meta, mount) = shared::own_volume();
    make(&mount, &["a/", "b/0/0/", "b/1/", "full/0/", "full/1/file"]);
    let gateway = Gateway::s3(&meta, &[]);
    gateway.ask("PUT /a", &["-d", "new", "-H", "If-None-Match: *"]).is(200);
    gateway.ask("PUT /b", &["-d", "new"]).is(200);
    gateway.ask("PUT /full", &["-d", "new"]).is(400);
    gateway.ask("PUT /a", &["-d", "newer", "-H", "If-None-Match: *"]).is(412);
    assert_eq!(keys(&gateway), ["a", "b", "full/0/", "full/1/file"]);
    assert_eq!(fs::read(mount.path("a")).expect("reads"), b"new");
}

#[test]
fn a_bucket_without_keys_can_be_deleted() {
    let (meta, mount) = shared::own_volume();
    make(&mount, &["photos/2026/summer/film", "photos/empty/"]);
    let mut gateway = Gateway::s3(&meta, &["--multi-buckets"]);
    gateway.url = format!("http://{}/photos", gateway.address);
    gateway.ask("DELETE /2026/summer/film", &[]).is(204);
    gateway.ask("DELETE ", &[]).is(409);
    gateway.ask("DELETE /empty/", &[]).is(204);
    gateway.ask("DELETE ", &[]).is(204);
    assert!(!mount.path("photos").exists());
}

#[test]
fn listings_hide_the_snapshots_that_a_mount_hides() {
    let (meta, mount) = shared::own_volume();
    make(&mount, &["sales/january", "plain/.snapshots/file"]);
    shared::cluster()
        .holdfast(&["snapshot", &mount.path("sales").to_string_lossy(), "--label", "daily"])
        .ok("a snapshot");
    let (gateway, desktop) = (Gateway::s3(&meta, &[]), Gateway::webdav(&meta, &[]));
    assert_eq!(keys(&gateway), ["plain/.snapshots/file", "sales/january"]);
    assert!(!gateway.ask("GET ?delimiter=%2F&list-type=2&prefix=sales%2F", &[]).is(200).body.contains(".snapshots"));
    assert_eq!(desktop.ask("PROPFIND /sales/", &[]).all("D:href"), ["/sales/", "/sales/january"]);
    delete_what_is_shown(&gateway);
    assert_eq!([keys(&gateway), prefixes(&gateway)], [NOTHING; 2]);
    let saved = gateway.ask("GET ?list-type=2&prefix=sales%2F.snapshots%2F", &[]).all("Key");
    assert_eq!(gateway.ask(&format!("GET /{}", saved[0]), &[]).is(200).body, "x");
}

#[test]
fn a_carriage_return_survives_a_listing() {
    let (meta, mount) = shared::own_volume();
    fs::write(mount.path("Icon\r"), "<a>\r</a>").expect("writes");
    let gateway = Gateway::s3(&meta, &[]);
    assert_eq!(keys(&gateway), ["Icon&#13;"]);
    assert_eq!(gateway.ask("GET /Icon%0D", &[]).is(200).body, "<a>\r</a>");
    assert_eq!(Gateway::webdav(&meta, &[]).ask("PROPFIND /", &[]).all("D:href"), ["/", "/Icon%0D"]);
    delete_what_is_shown(&gateway);
    assert!(!mount.path("Icon\r").exists());
}
