//! A token that has ended, or never was one, gets an error that says which.

use super::hostile::wait;
use super::{Issued, Scene, WRITES, pattern};
use bytes::Bytes;
use holdfast_meta::token::Token;
use holdfast_meta::transport::proxy::{self, DialError};
use holdfast_proto::pb;
use holdfast_tests::faulty_http::{FaultyHttp, Quirk};
use holdfast_tests::files::new_file;
use holdfast_tests::mapping::Mapping;
use holdfast_tests::process::wait_for;
use holdfast_tests::s3::S3Server;
use std::fs;
use std::io::Write;

fn state_of(scene: &Scene, issued: &Issued) -> String {
    let token = scene.listed(issued);
    assert_eq!(token["path"], "/job");
    token["state"].as_str().expect("a state").to_owned()
}

#[test]
fn a_revoked_token_loses_its_mount_and_says_why() {
    let scene = Scene::new();
    let issued = scene.issue("job", WRITES);
    let mount = issued.mount(&[]);
    fs::write(mount.path("before"), b"kept").expect("writes");
    assert_eq!(state_of(&scene, &issued), "live");

    scene.admin(&["token", "revoke", &scene.meta, &issued.token.id()]).ok("revoke");
    fs::write(scene.whole.path("job/secret"), b"later").expect("writes");
    assert!(fs::read(mount.path("secret")).is_err());
    assert!(fs::write(mount.path("after"), b"").is_err());
    wait_for("the reason", || mount.log_text().contains("the token is revoked").then_some(()));
    issued.try_mount().refused(1, "the token is revoked");
    assert_eq!(state_of(&scene, &issued), "revoked");
    scene.admin(&["token", "extend", &scene.meta, &issued.file, "--for", "1h"]).refused(1, "has ended");
    assert_eq!(fs::read(scene.whole.path("job/before")).expect("reads"), b"kept");
}

#[test]
fn a_mount_saves_its_data_before_the_expiry() {
    let scene = Scene::new();
    let issued = scene.issue("job", WRITES);
    let mount = issued.mount(&["--writeback"]);
    scene.admin(&["token", "extend", &scene.meta, &issued.file, "--for", "16s"]).ok("extend");
    let mut file = new_file(&mount.path("log"));
    let mut written = Vec::new();
    let refusal = wait_for("a refused write", || {
        let line = pattern(written.len() as u8, 100);
        file.write_all(&line).map(|()| written.extend(line)).err()
    });
    assert_eq!(refusal.raw_os_error(), Some(libc::EROFS));
    wait_for("the expiry", || (state_of(&scene, &issued) == "expired").then_some(()));
    assert!(fs::read(scene.whole.path("job/log")).expect("reads") == written);
    issued.try_mount().refused(1, "the token has expired");
}

#[test]
fn the_last_seconds_save_mapped_pages_and_empty_no_file() {
    let scene = Scene::new();
    let issued = scene.issue("job", WRITES);
    let mount = issued.mount(&[]);
    fs::write(mount.path("result"), "old").expect("writes");
    fs::write(mount.path("mapped"), [0; 4096]).expect("writes");
    let file = fs::File::options().read(true).write(true).open(mount.path("mapped")).expect("opens");
    let mut mapping = Mapping::of(&file);
    mapping.bytes()[..6].copy_from_slice(b"stored");
    scene.admin(&["token", "extend", &scene.meta, &issued.file, "--for", "16s"]).ok("extend");
    let refusal = wait_for("a refused file", || fs::write(mount.path("probe"), "x").err());
    assert_eq!(refusal.raw_os_error(), Some(libc::EROFS));
    assert!(fs::write(mount.path("result"), "new").is_err());
    wait_for("the expiry", || (state_of(&scene, &issued) == "expired").then_some(()));
    assert_eq!(fs::read(scene.whole.path("job/result")).expect("reads"), b"old");
    assert!(fs::read(scene.whole.path("job/mapped")).expect("reads").starts_with(b"stored"));
}

#[test]
fn a_token_ends_with_its_directory_and_one_command_removes_both() {
    let scene = Scene::with(1, None, &["--trash-days", "1"]);
    let issued = scene.issue("job", WRITES);
    fs::remove_dir(scene.whole.path("job")).expect("removes");
    assert_eq!(scene.listed(&issued)["state"], "removed");
    issued.try_mount().refused(1, "its directory is removed");

    let issued = scene.issue("jobs/17", WRITES);
    let mount = issued.mount(&["--writeback"]);
    fs::create_dir(mount.path("out")).and_then(|()| fs::write(mount.path("out/file"), "x")).expect("writes");
    for _ in 0..2 {
        let ended = scene.admin(&["token", "revoke", &scene.meta, &issued.file, "--remove", "--json"]).ok("revoke");
        assert!(ended.stdout.contains(r#""state":"revoked""#), "{}", ended.stdout);
    }
    assert_eq!(fs::read_dir(scene.whole.path("jobs")).expect("lists").count(), 0);
    assert!(!scene.admin(&["quota", "list", &scene.meta]).ok("quotas").stdout.contains("17"));
    scene.admin(&["fsck", &scene.meta]).ok("fsck");
}

#[test]
fn a_dead_token_locks_no_neighbour_out() {
    let scene = Scene::new();
    let [dead, live] = ["dead", "live"].map(|dir| scene.issue(dir, &["--for", "1h"]));
    scene.admin(&["token", "revoke", &scene.meta, &dead.file]).ok("revoke");
    let dial = |issued: &Issued| wait(proxy::connect(&scene.proxies[0].addr, &issued.token));
    for _ in 0..600 {
        assert!(matches!(dial(&dead), Err(DialError::Refused(_))));
    }
    assert!(dial(&live).is_ok());
}

#[test]
fn a_store_that_ignores_conditions_serves_only_readers() {
    let s3 = S3Server::open_to_all();
    let store = FaultyHttp::start(s3.port(), true);
    store.set_quirks(&[Quirk::IgnoresConditions]);
    let url = s3.bucket_url().replace(&format!(":{}/", s3.port()), &format!(":{}/", store.port));
    let scene = Scene::with(1, Some(&url), &[]);
    fs::create_dir(scene.whole.path("job")).expect("makes");
    for quirk in [Quirk::RefusesConditions, Quirk::IgnoresConditions] {
        store.set_quirks(&[quirk]);
        scene.admin(&[&["token", "create", &scene.meta, "/job"], WRITES].concat()).refused(1, "no conditional PUT");
    }
    let data = pattern(0, 200_000);
    fs::write(scene.whole.path("job/input"), &data).expect("writes");
    let reader = scene.issue("job", &["--for", "1h"]).mount(&[]);
    assert!(fs::read(reader.path("input")).expect("reads") == data);
}

#[test]
fn a_damaged_unknown_or_foreign_token_is_named_so() {
    let scene = Scene::new();
    let issued = scene.issue("job", WRITES);
    let changed = |change: &dyn Fn(&mut pb::TokenFile)| {
        let mut file = issued.token.file().clone();
        change(&mut file);
        Issued::of(Token::new(file).expect("is valid")).try_mount()
    };
    changed(&|file| file.secret = Bytes::from(vec![7; 32])).refused(1, "the token is unknown");
    changed(&|file| file.volume = "other".into()).refused(1, "is not for volume");
    changed(&|file| file.proxies = vec![scene.cluster.node(1).addr()]).refused(1, "");
    let other = Scene::new();
    changed(&|file| file.proxies = vec![other.proxies[0].addr.clone()]).refused(1, "of another cluster");

    let text = issued.token.to_text();
    let (front, back) = text.split_at(70);
    for (saved, why) in
        [(front.to_owned(), "cut off"), (format!("{front}AAAA{back}"), "checksum"), (String::new(), "no word")]
    {
        fs::write(&issued.file, saved).expect("writes");
        let said = issued.try_mount().refused(2, why).stderr;
        assert!(said.contains("is damaged") && !said.contains(&text[20..50]), "{said}");
    }
    fs::write(&issued.file, format!("\u{feff}Your token:\r\n> {front}\r\n> {back}\r\n")).expect("writes");
    fs::write(issued.mount(&[]).path("works"), b"").expect("writes");
}
