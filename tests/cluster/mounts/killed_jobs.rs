//! A job on the mount $A is killed, and the next job replaces its file. What the first one began takes effect before
//! that, or never.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::net::{Net, Rule};
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::s3::S3Server;
use holdfast_tests::scene::Scene;
use holdfast_tests::shim::Shim;
use holdfast_tests::stores::StoreConfig;
use std::fs;
use std::path::Path;
use std::process::{Child, Command};

/// `start_job` starts a process that locks $A/lock with fcntl, and writes `first` into $A/report. It has inherited the
/// lock file from this shell, whose descriptor stays open. `next_job` waits for that lock on $B, and writes `second`.
const JOBS: &str = r#"
start_job() {
  exec 3<>$A/lock
  python3 -c '
import fcntl, os, sys, time
fcntl.lockf(3, fcntl.LOCK_EX)
os.write(os.open(sys.argv[1], os.O_WRONLY), open("first", "rb").read())
open("written", "w").close()
time.sleep(600)' $A/report &
  job=$!
  until [ -e written ]; do sleep 0.05; done
}
next_job() {
  python3 -c '
import fcntl, shutil, sys
lock = open(sys.argv[1] + "/lock", "r+")
fcntl.lockf(lock, fcntl.LOCK_EX)
shutil.copyfile(sys.argv[1] + "/report", "found")
shutil.copyfile("second", sys.argv[1] + "/report")' $B 3>&-
}
"#;

const FILES: &str = r#"
head -c 3M /dev/zero | tr '\0' 1 >first; head -c 1M /dev/zero | tr '\0' 2 >second
touch $A/lock; echo old >$A/report
"#;

fn run_with_slow_uploads(script: &str) {
    let mut scene = Scene::start("--block-size 1MiB");
    scene.mount("--upload-limit 768KiB");
    scene.mount("");
    scene.sh(&format!("{FILES}{JOBS}{script}"));
}

/// The store answers no PUT during the first script, and all of them afterwards.
fn run_with_outage(during: &str, after: &str) {
    let server = S3Server::start();
    let store = FaultyHttp::start(server.port(), false);
    let mut scene = Scene::start("");
    scene.meta = scene.cluster.meta("far");
    StoreConfig::s3(&server).through(store.port).format(&scene.meta, &[]).ok("format");
    scene.mounts.push(Mount::start_lasting(&scene.meta, &[]));
    scene.mount("");
    scene.sh(FILES);
    store.inject("PUT", "/chunks/", Fault::Held, u32::MAX);
    scene.sh(&format!("{JOBS}{during}"));
    store.heal();
    scene.sh(&format!("{JOBS}{after}"));
}

#[test]
fn a_killed_job_ends_after_its_slow_upload() {
    run_with_slow_uploads(
        "start_job; kill -9 $job; fails 137 wait $job
        cmp first $B/report",
    );
}

#[test]
fn the_lock_of_a_killed_job_lasts_until_its_other_files_are_saved() {
    run_with_slow_uploads(
        "start_job; next_job & next=$!
        kill -9 $job; wait $next
        cmp first found; cmp second $B/report",
    );
}

#[test]
fn a_job_dies_in_an_outage_of_the_store_and_a_lock_stays_until_its_data_is_saved() {
    run_with_outage(
        "exec 4<>$A/guard; flock 4
        start_job; kill -9 $job; fails 137 wait $job
        exec 4>&-
        fails 1 flock -w 2 $B/guard true",
        "flock $B/guard cmp first $B/report",
    );
}

#[test]
fn the_next_server_of_the_mount_ends_the_lock_of_a_killed_job() {
    run_with_outage(
        "start_job; kill -9 $job; fails 137 wait $job
        sleep 600 >/dev/null 2>&1 & echo $! >parent
        holdfast remount $A 3>&-
        fails 1 python3 -c 'import fcntl; fcntl.lockf(0, fcntl.LOCK_EX | fcntl.LOCK_NB)' <>$B/lock
        says BlockingIOError",
        "next_job; kill $(cat parent); cmp first found",
    );
}

#[test]
fn late_data_of_a_killed_job_is_dropped_after_another_machine_has_emptied_the_file() {
    run_with_outage(
        ": >$A/report
        start_job; kill -9 $job; fails 137 wait $job
        : >$B/report",
        "next_job; cmp /dev/null found",
    );
}

fn start(script: &str, dir: &Path) -> Child {
    let mut python = Command::new("python3");
    python.args(["-c", &format!("import os, signal, sys\nos.chdir(sys.argv[1])\n{script}")]).arg(dir);
    process::spawn(python).expect("starts")
}

fn state_of(job: &Child) -> Option<char> {
    let status = fs::read_to_string(format!("/proc/{}/status", job.id())).ok()?;
    status.lines().find_map(|line| line.strip_prefix("State:"))?.trim().chars().next()
}

/// Starts a job that stops itself before its last call.
fn prepare(call: &str, dir: &Path) -> Child {
    let setup = "fd = os.open('report', os.O_RDWR)\nos.stat('new')\nsignal.raise_signal(signal.SIGSTOP)";
    let job = start(&format!("{setup}\nsignal.alarm(1)\n{call}"), dir);
    wait_for("the job to stop", || (state_of(&job) == Some('T')).then_some(()));
    job
}

fn fill(dir: &Path) {
    fs::create_dir(dir).expect("makes");
    ["report", "new"].iter().for_each(|name| fs::write(dir.join(name), "old").expect("writes"));
}

/// The kernel sends no lookup first, so a call waits in its mutation.
const CACHES: [&str; 4] = ["--attr-cache", "600", "--entry-cache", "600"];

/// TCP delivers the requests of the dead jobs when the partition ends, and the mount would send them again.
#[test]
fn changes_that_a_partition_has_delayed_replace_nothing() {
    const CALLS: [(&str, &str); 5] = [
        ("rename", "os.rename('new', 'report')"),
        ("unlink", "os.unlink('report')"),
        ("truncate", "os.ftruncate(fd, 0)"),
        ("fsync", "os.write(fd, b'dead job')\nos.fsync(fd)"),
        ("exit", "os.write(fd, b'dead job')\nsignal.pause()"),
    ];
    let cluster = Cluster::start_as(Shape { node_count: 1, partitions: true, clients: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let apart = Mount::start_as(&meta, &CACHES, |command| cluster.net().inside(Net::client(0), &command));
    let other = Mount::start(&meta);
    CALLS.iter().for_each(|(dir, _)| fill(&apart.path(dir)));
    let jobs = CALLS.map(|(dir, call)| prepare(call, &apart.path(dir)));

    cluster.net().apply(Net::client(0), &Rule::apart_from(&[1]));
    assert!(jobs.iter().all(|job| process::signal(job.id(), libc::SIGCONT)));
    for mut job in jobs {
        assert_eq!(job.wait().expect("ends").code(), None, "the alarm has killed it");
    }
    CALLS.iter().for_each(|(dir, _)| fs::write(other.path(dir).join("report"), "next").expect("writes"));
    cluster.net().heal(Net::client(0));

    // An unlock waits for all work of dead processes.
    let mut unlocker = start("import fcntl\nfcntl.flock(os.open('rename/new', 0), fcntl.LOCK_UN)", &apart.dir);
    let unlocked = unlocker.wait().expect("ends");
    for (dir, _) in CALLS {
        assert_eq!(fs::read_to_string(other.path(dir).join("report")).ok().as_deref(), Some("next"), "{dir}");
    }
    assert!(unlocked.success());
}

/// The leader has the removal in its log when the job dies, and the kernel still has the name.
#[test]
fn a_file_that_is_written_after_a_killed_removal_exists() {
    let shim = Shim::new(&process::scratch_dir("shim"), 1..=1);
    let cluster = Cluster::start_as(Shape { node_count: 1, env: shim.env("{id}").to_vec(), ..Shape::default() });
    let meta = cluster.format("v");
    let (mount, other) = (Mount::start_with(&meta, &CACHES), Mount::start(&meta));
    fill(&mount.path("dir"));
    let mut job = prepare("os.unlink('report')", &mount.path("dir"));

    shim.stall_syncs(1, 4_000..4_001);
    process::signal(job.id(), libc::SIGCONT);
    job.wait().expect("ends");
    shim.stall_syncs(1, 0..0);
    fs::write(mount.path("dir/report"), "next").expect("writes");

    assert_eq!(fs::read_to_string(other.path("dir/report")).expect("reads"), "next");
}
