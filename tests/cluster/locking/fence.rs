//! A service guards its directory with a lock file, and its machine freezes for longer than its session.

use crate::library::volume::{options, runtime};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::locker::{self, flock};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

/// Each kind of change, by the shell itself or by a child.
const CHANGES: [&str; 10] = [
    "echo old >&8",
    ": >data",
    "touch new",
    "mkdir dir",
    "ln -s data link",
    "ln data hard",
    "chmod 600 data",
    "fallocate -l 9000 data",
    "mv other moved",
    "rm data",
];

/// A shell in a directory, with its lock file as descriptor 7 and a file of data as 8.
struct Service(Child);

impl Service {
    fn start(mount: &Mount, dir: &str) -> Service {
        fs::create_dir(mount.path(dir)).unwrap();
        let mut bash = Command::new("bash");
        bash.current_dir(mount.path(dir)).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut service = Service(process::spawn(bash).unwrap());
        assert!(service.does("exec 7>lock 8>data; flock 7 && touch other && sync other"));
        service
    }

    fn does(&mut self, command: &str) -> bool {
        writeln!(self.0.stdin.as_mut().unwrap(), "{command}\necho status $?").unwrap();
        let mut lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
        lines.find(|line| line.starts_with("status")).unwrap() == "status 0"
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.wait();
    }
}

fn freezes(flags: &[&str]) {
    let env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), "8".to_owned())];
    let cluster = Cluster::start_as(Shape { env, node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("frozen");
    let (frozen, other) = (Mount::start_lasting(&meta, flags), Mount::start(&meta));
    let [mut taken, mut replaced, mut untouched] =
        ["taken", "replaced", "untouched"].map(|dir| Service::start(&frozen, dir));
    frozen.remount(&[]).ok("remount");
    let mut delegated = Service::start(&frozen, "delegated");

    let server = frozen.serving_pid();
    process::signal(server, libc::SIGSTOP);
    // The next holder is gone again when the old one wakes.
    flock(&locker::open(&other.path("taken/lock")), libc::LOCK_EX).unwrap();
    fs::write(other.path("taken/data"), "new").unwrap();
    fs::remove_file(other.path("replaced/lock")).unwrap();
    process::signal(server, libc::SIGCONT);

    let is_fenced =
        |service: &mut Service| CHANGES.iter().for_each(|change| assert!(!service.does(change), "{change}"));
    is_fenced(&mut taken);
    is_fenced(&mut replaced);
    for (service, lock) in [(&mut untouched, "untouched/lock"), (&mut delegated, "delegated/lock")] {
        CHANGES.iter().for_each(|change| assert!(service.does(change), "{lock}: {change}"));
        assert_eq!(flock(&locker::open(&other.path(lock)), libc::LOCK_EX | libc::LOCK_NB), Err(libc::EAGAIN));
    }
    let names_both = |line: &str| line.contains(&format!("pid={}", taken.0.id())) && line.contains("taken/lock");
    wait_for("the log to name the process and the file", || frozen.log_text().lines().any(names_both).then_some(()));

    frozen.remount(&[]).ok("remount");
    is_fenced(&mut taken);
    assert!(taken.does("[ $(cat data) = new ]") && untouched.does("touch again"));
    assert!(taken.does("flock -u 7; touch new") && replaced.does("exec 7>&-; touch new"));
}

#[test]
fn who_has_lost_a_lock_changes_nothing_and_all_others_go_on() {
    freezes(&[]);
}

#[test]
fn who_has_lost_a_lock_changes_nothing_with_writeback() {
    freezes(&["--writeback"]);
}

#[test]
fn with_fence_file_only_the_holder_of_a_lost_lock_changes_all_other_files() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("served");
    let mount = Mount::start_with(&meta, &["-o", "fence-file-only"]);
    let mut server = Service::start(&mount, "share");
    let status = cluster.holdfast(&["status", &meta]).ok("status").stdout;
    let session = serde_json::from_str::<serde_json::Value>(&status).unwrap()["sessions"][0]["session"].to_string();
    cluster.holdfast(&["cluster", "evict", &meta, &session]).ok("evict");
    wait_for("the loss", || (server.does("touch probe") && mount.log_text().contains("lock lost")).then_some(()));
    let of_locked_file =
        ["echo x >&7", "echo x >>lock", ": >lock", "chmod 600 lock", "fallocate -l 9 lock", "setfattr -n user.a lock"];
    for change in of_locked_file {
        assert!(!server.does(change), "{change}");
    }
    for change in CHANGES {
        assert!(server.does(change), "{change}");
    }
    assert!(server.does("exec 7>&-; echo x >>lock"));
}

#[test]
fn a_library_that_is_evicted_changes_nothing_until_it_unlocks() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("evicted");
    runtime().block_on(async {
        let volume = holdfast_volume::Volume::open(options(&meta)).await.unwrap();
        let lock = volume.create("lock").await.unwrap();
        lock.lock().await.unwrap();
        let status = cluster.holdfast(&["status", &meta]).ok("status").stdout;
        let session = serde_json::from_str::<serde_json::Value>(&status).unwrap()["sessions"][0]["session"].to_string();
        cluster.holdfast(&["cluster", "evict", &meta, &session]).ok("evict");
        for _ in 0..3 {
            assert!(volume.write("data", "old").await.is_err() && volume.metadata("lock").await.is_ok());
        }
        lock.unlock().await.unwrap();
        volume.write("data", "new").await.unwrap();
    });
}

#[test]
fn exactly_the_processes_with_the_descriptor_of_a_lost_lock_and_their_descendants_are_fenced() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("holders");
    let mount = Mount::start_lasting(&meta, &[]);
    let mut python = Command::new("python3");
    process::copy_env(&process::command("holdfast"), &mut python);
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/locking/fence_holders.py"));
    python.arg(process::bin("holdfast")).arg(&meta).arg(&mount.dir);
    process::run_within(python, std::time::Duration::from_secs(300)).ok("fence_holders.py");
}
