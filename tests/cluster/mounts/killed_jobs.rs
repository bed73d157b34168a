//! A job on the mount $A is killed, and the next job replaces its file. What the first one began takes effect before
//! that, or never.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::net::{Net, Rule};
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::s3::S3Server;
use holdfast_tests::scene::Scene;
use holdfast_tests::stores::StoreConfig;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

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
    prepare_after("", call, dir)
}

fn prepare_after(first: &str, call: &str, dir: &Path) -> Child {
    let setup = format!("fd = os.open('report', os.O_RDWR)\nos.stat('new')\n{first}");
    let job = start(&format!("{setup}\nsignal.raise_signal(signal.SIGSTOP)\nsignal.alarm(1)\n{call}"), dir);
    wait_for("the job to stop", || (state_of(&job) == Some('T')).then_some(()));
    job
}

fn fill(dir: &Path) {
    fs::create_dir(dir).expect("makes");
    ["report", "new"].iter().for_each(|name| fs::write(dir.join(name), "old").expect("writes"));
}

/// The kernel sends no lookup first, so a call waits in its mutation.
const CACHES: [&str; 4] = ["--attr-cache", "600", "--entry-cache", "600"];

/// Longer than the alarm of a job, and than a dying process waits without progress.
const DEATH_TIME: Duration = Duration::from_secs(5);

/// Each in a directory of that name.
const CALLS: [(&str, &str); 4] = [
    ("rename", "os.rename('new', 'report')"),
    ("unlink", "os.unlink('report')"),
    ("truncate", "os.ftruncate(fd, 0)"),
    ("fsync", "os.write(fd, b'dead job')\nos.fsync(fd)"),
];

/// Two mounts, of which a partition can cut the first one off.
fn partitioned() -> (Cluster, Mount, Mount) {
    let cluster = Cluster::start_as(Shape { node_count: 1, partitions: true, clients: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let apart = Mount::start_as(&meta, &CACHES, |command| cluster.net().inside(Net::client(0), &command));
    let other = Mount::start(&meta);
    (cluster, apart, other)
}

fn resume(job: &Child) {
    assert!(process::signal(job.id(), libc::SIGCONT));
}

fn wait_until_killed(mut job: Child) {
    assert_eq!(job.wait().expect("ends").code(), None, "a signal has killed it");
}

/// An unlock waits for the data of dead processes.
fn wait_for_late_data(file: &str, mount: &Mount) {
    let script =
        "import fcntl\nfd = os.open(sys.argv[1] + '/{}', 0)\nfcntl.flock(fd, fcntl.LOCK_EX)\nfcntl.flock(fd, 8)";
    assert!(start(&script.replace("{}", file), &mount.dir).wait().expect("ends").success());
}

fn report(mount: &Mount, dir: &str) -> String {
    fs::read_to_string(mount.path(dir).join("report")).expect("reads")
}

/// The node is stopped, so the changes wait in its socket. The mount's server is replaced before it has their answers.
#[test]
fn a_killed_job_ends_only_after_the_answer_to_its_change() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::default() });
    let meta = cluster.format("v");
    let (mount, other) = (Mount::start_lasting(&meta, &CACHES), Mount::start(&meta));
    CALLS.iter().for_each(|(dir, _)| fill(&mount.path(dir)));
    let mut jobs = CALLS.map(|(dir, call)| prepare(call, &mount.path(dir)));
    let server = mount.serving_pid();

    cluster.pause(1);
    jobs.iter().for_each(resume);
    std::thread::sleep(DEATH_TIME);
    assert!(jobs.iter_mut().all(|job| job.try_wait().expect("is known").is_none()));
    process::signal(server, libc::SIGKILL);
    cluster.resume(1);
    jobs.into_iter().for_each(wait_until_killed);

    for (dir, _) in CALLS {
        fs::write(mount.path(dir).join("new"), "other").expect("writes");
        fs::write(other.path(dir).join("report"), "next").expect("writes");
    }
    wait_for_late_data("unlink/new", &mount);
    for (dir, _) in CALLS {
        assert_eq!(report(&other, dir), "next", "{dir}");
        assert_eq!(fs::read(other.path(dir).join("new")).expect("reads"), b"other", "{dir}");
    }
}

#[test]
fn a_job_that_is_killed_while_there_is_no_leader_ends_and_its_change_never_happens() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::default() });
    let meta = cluster.format("v");
    let (mount, other) = (Mount::start_with(&meta, &CACHES), Mount::start(&meta));
    CALLS.iter().for_each(|(dir, _)| fill(&mount.path(dir)));
    let jobs = CALLS.map(|(dir, call)| prepare(call, &mount.path(dir)));

    cluster.kill(1);
    wait_for("the mount to notice", || mount.log_text().contains("the stream is lost").then_some(()));
    jobs.iter().for_each(resume);
    jobs.into_iter().for_each(wait_until_killed);
    cluster.bring_back(&[1]);

    wait_for_late_data("unlink/new", &mount);
    for dir in ["rename", "unlink", "truncate"] {
        assert_eq!(report(&other, dir), "old", "{dir}");
        assert!(other.path(dir).join("new").exists(), "{dir}");
    }
}

/// TCP delivers the commits of the dead jobs when the partition ends.
#[test]
fn data_of_killed_jobs_is_superseded_by_later_work_but_not_by_appends() {
    const WRITES: &str = "os.write(fd, b'dead')";
    const APPENDS: &str = "os.write(os.open('report', os.O_WRONLY | os.O_APPEND), b'dead')";
    let (cluster, apart, other) = partitioned();
    let writes = [("writer", WRITES), ("appender", APPENDS), ("log", APPENDS), ("earlier", WRITES)];
    writes.iter().for_each(|(dir, _)| fill(&apart.path(dir)));
    let jobs = writes.map(|(dir, write)| prepare_after(write, "signal.pause()", &apart.path(dir)));
    append(&other.path("earlier/report"), "+earlier");

    cluster.net().apply(Net::client(0), &Rule::apart_from(&[1]));
    assert!(jobs.iter().all(|job| process::signal(job.id(), libc::SIGKILL)));
    std::thread::sleep(DEATH_TIME);
    // A commit in the background may have come before the kill. Its job waits for the answer.
    if jobs.iter().any(|job| state_of(job) != Some('Z')) {
        cluster.net().heal(Net::client(0));
    }
    jobs.into_iter().for_each(wait_until_killed);
    fs::write(other.path("writer/report"), "next").expect("writes");
    fs::write(other.path("appender/report"), "next").expect("writes");
    append(&other.path("log/report"), "next");
    cluster.net().heal(Net::client(0));

    wait_for_late_data("log/new", &apart);
    assert_eq!([report(&other, "writer"), report(&other, "appender")], ["next", "next"]);
    assert!(["oldnextdead", "olddeadnext"].contains(&&*report(&other, "log")));
    assert_eq!(report(&other, "earlier"), "deadearlier");
}

fn append(path: &Path, text: &str) {
    fs::File::options().append(true).open(path).expect("opens").write_all(text.as_bytes()).expect("appends");
}

#[test]
fn a_killed_child_costs_the_writer_of_its_inherited_descriptor_nothing() {
    let (cluster, apart, other) = partitioned();
    fill(&apart.path("dir"));
    let setup = "import subprocess\nchild = subprocess.Popen(['sleep', '600'], pass_fds=[fd])\nos.pwrite(fd, b'A', 0)";
    let rest = "signal.alarm(0)\nchild.kill()\nchild.wait()\nsignal.raise_signal(signal.SIGSTOP)\nos.fsync(fd)";
    let mut writer = prepare_after(setup, rest, &apart.path("dir"));

    cluster.net().apply(Net::client(0), &Rule::apart_from(&[1]));
    resume(&writer);
    wait_for("the child to end", || (state_of(&writer) == Some('T') && children_of(&writer).is_empty()).then_some(()));
    append(&other.path("dir/report"), "B");
    cluster.net().heal(Net::client(0));
    resume(&writer);

    assert!(writer.wait().expect("ends").success());
    assert_eq!(report(&other, "dir"), "AldB");
}

fn children_of(job: &Child) -> String {
    fs::read_to_string(format!("/proc/{0}/task/{0}/children", job.id())).expect("reads")
}

#[test]
fn a_lock_lasts_until_the_data_of_a_worker_that_was_killed_with_its_holder_is_saved() {
    run_with_slow_uploads(
        r#"setsid flock -o $A/lock sh -c "exec >$A/report; exec python3 -c '
import os, time
os.write(1, open(\"first\", \"rb\").read())
open(\"written\", \"w\").close()
time.sleep(600)'" & job=$!
        until [ -e written ]; do sleep 0.05; done
        kill -9 -- -$job
        flock $B/lock cmp first $B/report"#,
    );
}

#[test]
fn an_exit_with_a_lock_does_not_wait_for_the_data_of_living_programs() {
    run_with_outage(
        r#"cp first $A/report >/dev/null 2>&1 &
        until [ "$(stat -c %s $A/report)" = 3145728 ]; do sleep 0.05; done
        for mount in $A $B; do python3 -c 'import fcntl; fcntl.lockf(0, fcntl.LOCK_EX)' <>$mount/lock; done"#,
        "until cmp -s first $B/report; do sleep 0.1; done",
    );
}

/// It takes the minute for which such a mount waits.
#[test]
fn with_soft_a_close_fails_in_an_outage_and_its_data_stays() {
    let mut scene = Scene::start("");
    scene.mount("-o soft");
    scene.mount("");
    scene.sh(&format!(
        "{FILES} mv $BUCKET away
        fails 1 cp first $A/report; says 'Input/output error'
        mv away $BUCKET
        until cmp -s first $B/report; do sleep 0.1; done"
    ));
}
