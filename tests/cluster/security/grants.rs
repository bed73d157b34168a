//! Grants that are limited to a directory, and commands that a client has no right to: each is refused at once, with
//! the reason, and before it has changed anything.

use crate::security::access::{certificates, format, tls_flags};
use crate::security::tls::{holdfast, leader};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::files_below;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::tls::env_of_nodes;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Longer than any command needs that is refused at its first question, also on a busy machine.
const AT_ONCE: Duration = Duration::from_secs(8);

/// One node with certificates, and the volume `photos`.
pub fn cluster(clients: &[&str]) -> (PathBuf, Cluster, String) {
    let dir = certificates(clients);
    let shape = Shape { node_count: 1, env: env_of_nodes(&dir), unverified: true, ..Shape::without_sync() };
    let cluster = Cluster::prepare(shape);
    cluster.start_node(1);
    let meta = cluster.meta("photos");
    leader(&dir, &meta);
    format(&dir, &cluster, "photos").ok("format");
    (dir, cluster, meta)
}

pub fn mount(dir: &Path, meta: &str, name: &str, subdir: &str) -> Mount {
    let flags = tls_flags(dir, name);
    let own: Vec<_> = flags.iter().map(String::as_str).chain(["-o", subdir]).collect();
    Mount::start_with(meta, &own)
}

fn try_mount(dir: &Path, meta: &str, name: &str, subdir: &str) -> Ended {
    let point = process::scratch_dir("refused").to_string_lossy().into_owned();
    holdfast(dir, Some(name), &["mount", meta, &point, "-d", "-o", subdir])
}

#[test]
fn a_mount_of_a_directory_fits_a_grant_for_that_directory() {
    let (dir, _cluster, meta) = cluster(&["team"]);
    let admin = |args: &[&str]| holdfast(&dir, Some("admin"), args);
    let whole = mount(&dir, &meta, "admin", "subdir=/");
    fs::create_dir_all(whole.path("reports/2026")).expect("makes");
    fs::write(whole.path("reports/2026/f"), b"shown").expect("writes");
    fs::write(whole.path("file"), b"").expect("writes");
    let reads = |mount: &Mount, file: &str| fs::read(mount.path(file)).expect("reads") == b"shown";
    assert!(reads(&mount(&dir, &meta, "team", "subdir=/reports"), "2026/f"));

    for missing in ["/reprots", "/file", "/reports/2026/f"] {
        admin(&["access", "grant", &meta, "team", "--subdir", missing]).refused(1, "is no directory of the volume");
    }
    admin(&["access", "grant", &meta, "team", "--subdir", "/reports"]).ok("grant");
    admin(&["access", "enforce", &meta, "--yes"]).ok("enforce");
    // The volume's path, and the path from the granted directory on.
    let granted = [("/reports", "2026/f"), ("reports/2026", "f"), ("/2026", "f"), ("/", "2026/f")];
    for (subdir, file) in granted {
        assert!(reads(&mount(&dir, &meta, "team", &format!("subdir={subdir}")), file), "{subdir}");
    }
    try_mount(&dir, &meta, "team", "subdir=/elsewhere").refused(1, "may use only /reports");

    fs::rename(whole.path("reports"), whole.path("archive")).expect("renames");
    try_mount(&dir, &meta, "team", "subdir=/reports").refused(1, "which is not there any more");
    let listed = admin(&["access", "list", &meta]).ok("list").stdout;
    assert!(listed.contains("/reports of photos: nothing, because there is no such directory now"), "{listed}");
    admin(&["access", "grant", &meta, "team", "--subdir", "/archive"]).ok("grant");
    assert!(reads(&mount(&dir, &meta, "team", "subdir=/archive/2026"), "f"));
}

#[test]
fn what_only_administrators_may_do_is_refused_at_once_and_changes_nothing() {
    let (dir, cluster, meta) = cluster(&[]);
    let admin = |args: &[&str]| holdfast(&dir, Some("admin"), args).ok("an administrator's command");
    admin(&["access", "grant", &meta, "client"]);
    admin(&["access", "enforce", &meta, "--yes"]);
    let bucket = cluster.bucket("photos");
    let before = files_below(&bucket);
    let url = bucket.to_string_lossy();
    let commands: [&[&str]; 12] = [
        &["upkeep", &meta],
        &["fsck", &meta],
        &["fsck", &meta, "--repair"],
        &["dump", &meta],
        &["backup", &meta],
        &["backup", &meta, "--follow"],
        &["restore", &meta, "--as", "old"],
        &["restore", &meta, "--storage", "file", "--bucket", &url, "--yes"],
        &["cluster", "verify", &meta],
        &["cluster", "transfer-leader", &meta],
        &["cluster", "checkpoint", &meta],
        &["destroy", &meta, "--confirm", "photos"],
    ];
    for command in commands {
        // A busy machine may miss the deadline of an answer. That is no refusal.
        let (ended, took) = process::wait_for("an answer", || {
            let began = Instant::now();
            let ended = holdfast(&dir, Some("client"), command);
            (!ended.stderr.contains("does not answer")).then(|| (ended, began.elapsed()))
        });
        assert!(ended.code == Some(1) && ended.stderr.contains("no administrator"), "{command:?}: {ended:?}");
        assert!(took < AT_ONCE, "{command:?} took {took:?}");
    }
    assert_eq!(files_below(&bucket), before, "a refused command has changed the bucket");
    admin(&["backup", &meta]);
}

#[test]
fn a_watcher_learns_no_name_beyond_its_grant() {
    let (dir, _cluster, meta) = cluster(&["team"]);
    let admin = |args: &[&str]| holdfast(&dir, Some("admin"), args).ok("an administrator's command");
    admin(&["config", &meta, "--keep-changes", "1d"]);
    let whole = mount(&dir, &meta, "admin", "subdir=/");
    fs::create_dir_all(whole.path("secret/team")).and(fs::create_dir(whole.path("secret/plan"))).expect("makes");
    fs::rename(whole.path("secret/plan"), whole.path("secret/team/open")).expect("moves");
    admin(&["access", "grant", &meta, "team", "--subdir", "/secret/team"]);
    admin(&["access", "enforce", &meta]);
    let said = holdfast(&dir, Some("team"), &["watch", &meta, "--since", "oldest", "--once"]).ok("watch").stdout;
    assert_eq!(said.split_whitespace().skip(1).collect::<Vec<_>>(), ["created", "/open", "(whole)"]);
}
