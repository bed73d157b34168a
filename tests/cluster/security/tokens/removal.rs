//! `token revoke --remove` removes a workspace, and no directory that the token could not write or that others use.

use super::{Issued, Scene, WRITES};
use holdfast_tests::process::Ended;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;

const READS: &[&str] = &["--for", "1h"];

fn remove(scene: &Scene, issued: &Issued, more: &[&str]) -> Ended {
    scene.admin(&[&["token", "revoke", &scene.meta, &issued.file, "--remove"], more].concat())
}

#[test]
fn a_directory_stays_if_its_token_could_not_write_there() {
    let scene = Scene::new();
    let as_stranger = [WRITES, &["--user", "1800:1800"]].concat();
    for (dir, flags) in [("read", READS), ("foreign", &as_stranger)] {
        let issued = scene.issue(dir, flags);
        let table = scene.whole.path(dir).join("table");
        fs::write(&table, "rows").expect("writes");
        remove(&scene, &issued, &[]).refused(1, "could not write there");
        assert_eq!(scene.listed(&issued)["state"], "revoked");
        assert_eq!(fs::read(table).expect("stays"), b"rows");
    }
    let issued = scene.issue("open", &as_stranger);
    fs::set_permissions(scene.whole.path("open"), PermissionsExt::from_mode(0o777)).expect("opens");
    remove(&scene, &issued, &[]).ok("revoke");
}

#[test]
fn a_directory_stays_while_another_live_token_reaches_its_files() {
    let scene = Scene::new();
    let own = scene.issue("jobs/17", WRITES);
    let neighbour = scene.issue("jobs/170", WRITES);
    for dir in ["jobs/17", "jobs/17/out/logs", "jobs"] {
        let other = scene.issue(dir, READS);
        remove(&scene, &own, &[]).refused(1, &other.token.id());
        assert_eq!(scene.listed(&other)["state"], "live");
        assert!(scene.admin(&["quota", "list", &scene.meta]).ok("quotas").stdout.contains("/jobs/17 "));
        scene.admin(&["token", "revoke", &scene.meta, &other.file]).ok("revoke");
    }
    let said = remove(&scene, &own, &[]).ok("revoke").stdout;
    assert!(said.contains("removed /jobs/17: 3 files and directories"), "{said}");
    assert!(!scene.whole.path("jobs/17").exists());
    assert!(!remove(&scene, &own, &[]).ok("a repetition").stdout.contains("removed /"));

    let said = remove(&scene, &neighbour, &["--json"]).ok("revoke").stdout;
    let said: Value = serde_json::from_str(&said).expect("JSON");
    assert_eq!(said["removed"], json!({ "path": "/jobs/170", "entries": 1 }));
}
