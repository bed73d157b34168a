//! An outage costs no data: calls wait, and accepted data stays until it is saved or another client overwrites it.
//! The timers that have a setting are shorter than each outage here.

use crate::caches::disk_cache::bytes;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::files::write_alone;
use holdfast_tests::mount::Mount;
use holdfast_tests::net::Net;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::s3::S3Server;
use holdfast_tests::slow_link::SlowLink;
use holdfast_tests::stores::StoreConfig;
use nix::errno::Errno;
use serde_json::Value;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

const OUTAGE: Duration = Duration::from_secs(5);
const SESSION_LEASE_S: &str = "3";
const HASTY: [&str; 2] = ["--option", "retry_deadline_ms=500"];
/// Goes to the cluster with its commit.
pub(super) const INLINE: usize = 100;
pub(super) const OBJECT: usize = 300_000;
/// One block is uploaded before the close.
pub(super) const BLOCKS: usize = 5_000_000;

/// A program that has written to a file, and keeps it open.
pub(super) struct Job {
    go: mpsc::Sender<()>,
    thread: JoinHandle<nix::Result<()>>,
}

impl Job {
    pub(super) fn writes(path: PathBuf, data: Vec<u8>) -> Job {
        Job::start(File::options().write(true).create(true).clone(), path, data)
    }

    fn appends(path: PathBuf, data: Vec<u8>) -> Job {
        Job::start(File::options().append(true).clone(), path, data)
    }

    fn start(options: OpenOptions, path: PathBuf, data: Vec<u8>) -> Job {
        let (go, may_close) = mpsc::channel();
        let (written, has_written) = mpsc::channel();
        let thread = process::spawn_with_own_fds(move || {
            let mut file = options.open(path).expect("opens");
            file.write_all(&data).expect("writes");
            written.send(()).expect("the test waits");
            let _ = may_close.recv();
            nix::unistd::close(file)
        });
        has_written.recv().expect("the job writes");
        Job { go, thread }
    }

    /// The thread returns the result of the close.
    fn begin_close(self) -> JoinHandle<nix::Result<()>> {
        drop(self.go);
        self.thread
    }

    pub(super) fn close(self) -> nix::Result<()> {
        self.begin_close().join().expect("no panic")
    }
}

pub(super) fn one_node() -> Cluster {
    let env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), SESSION_LEASE_S.to_owned())];
    Cluster::start_as(Shape { node_count: 1, env, ..Shape::default() })
}

pub(super) fn volume_on_s3(cluster: &Cluster) -> (S3Server, FaultyHttp, String) {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let meta = cluster.meta("v");
    StoreConfig::s3(&server).through(proxy.port).format(&meta, &HASTY).ok("format");
    (server, proxy, meta)
}

pub(super) fn assert_has(mount: &Mount, name: &str, expected: &[u8]) {
    let found = fs::read(mount.path(name)).expect("reads");
    assert!(found == expected, "{name} has {} bytes, and not these {}", found.len(), expected.len());
}

/// Does `program >new && mv new file` during an outage. Like a shell, it ignores the result of the close.
fn replaces_a_file(meta: &str, begin_outage: impl FnOnce(), repair: impl FnOnce()) {
    let mount = Mount::start(meta);
    write_alone(mount.path("file"), bytes(OBJECT, 1));
    begin_outage();
    let new = mount.path("new");
    let script = process::spawn_with_own_fds(move || {
        fs::write(&new, bytes(OBJECT, 2))?;
        fs::rename(&new, new.with_file_name("file"))
    });
    std::thread::sleep(OUTAGE);
    repair();
    script.join().expect("no panic").expect("no call fails");
    assert_has(&Mount::start(meta), "file", &bytes(OBJECT, 2));
}

#[test]
fn a_file_that_is_replaced_while_s3_is_away_is_whole() {
    let cluster = one_node();
    let (_server, proxy, meta) = volume_on_s3(&cluster);
    replaces_a_file(&meta, || proxy.inject("", "", Fault::Reset, u32::MAX), || proxy.heal());
}

#[test]
fn a_file_that_is_replaced_while_the_directory_of_the_bucket_is_away_is_whole() {
    let cluster = one_node();
    let meta = cluster.meta("v");
    let bucket = cluster.bucket("v");
    let away = bucket.with_extension("away");
    StoreConfig::directory(&bucket).format(&meta, &HASTY).ok("format");
    let leave = || fs::rename(&bucket, &away).expect("renames");
    replaces_a_file(&meta, leave, || fs::rename(&away, &bucket).expect("renames"));
}

#[test]
fn a_close_waits_for_the_only_node() {
    let cluster = one_node();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let jobs = [INLINE, OBJECT].map(|len| Job::writes(mount.path(&len.to_string()), bytes(len, 1)));
    cluster.terminate(1);
    let closes = jobs.map(Job::begin_close);
    std::thread::sleep(OUTAGE);
    let has_waited = closes.iter().all(|close| !close.is_finished());
    cluster.bring_back(&[1]);

    assert!(has_waited);
    assert_eq!(closes.map(|close| close.join().expect("no panic")), [Ok(()); 2]);
    let other = Mount::start(&meta);
    for len in [INLINE, OBJECT] {
        assert_has(&other, &len.to_string(), &bytes(len, 1));
    }
}

/// Freezes the mount, as a suspend does, until its session has ended and `meanwhile` has run.
pub(super) fn lose_session(cluster: &Cluster, meta: &str, mount: &Mount, meanwhile: impl FnOnce()) {
    let pid = mount.serving_pid();
    process::signal(pid, libc::SIGSTOP);
    wait_for_session_end(cluster, meta, mount);
    meanwhile();
    process::signal(pid, libc::SIGCONT);
}

pub(super) fn wait_for_session_end(cluster: &Cluster, meta: &str, mount: &Mount) {
    wait_for("the end of the session", || {
        let status: Value = serde_json::from_str(&cluster.holdfast(&["status", meta]).ok("status").stdout).ok()?;
        let is_frozen = |session: &Value| session["mountpoint"].as_str() == mount.dir.to_str();
        (!status["sessions"].as_array()?.iter().any(is_frozen)).then_some(())
    });
}

#[test]
fn unsaved_data_outlives_its_session() {
    let cluster = one_node();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let lens = [INLINE, OBJECT, BLOCKS];
    let jobs = lens.map(|len| Job::writes(mount.path(&len.to_string()), bytes(len, 1)));
    wait_for("the upload of a block", || (mount.object_count("put") > 0).then_some(()));
    lose_session(&cluster, &meta, &mount, || {});

    assert_eq!(jobs.map(Job::close), [Ok(()); 3]);
    let other = Mount::start(&meta);
    for len in lens {
        assert_has(&other, &len.to_string(), &bytes(len, 1));
    }
    mount.umount_when_idle();
    cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
}

#[test]
fn an_append_outlives_its_session_and_follows_those_of_another_mount() {
    let cluster = one_node();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let other = Mount::start(&meta);
    write_alone(mount.path("log"), b"first\n".to_vec());
    let job = Job::appends(mount.path("log"), b"frozen\n".to_vec());
    lose_session(&cluster, &meta, &mount, || {
        assert_eq!(Job::appends(other.path("log"), b"other\n".to_vec()).close(), Ok(()));
    });

    assert_eq!(job.close(), Ok(()));
    let log = fs::read_to_string(other.path("log")).expect("reads");
    // On a busy machine, the mount may have saved the line before it froze.
    assert!(["first\nother\nfrozen\n", "first\nfrozen\nother\n"].contains(&log.as_str()), "{log:?}");
}

#[test]
fn data_of_a_lost_session_never_replaces_the_later_work_of_another_mount() {
    let cluster = one_node();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let other = Mount::start(&meta);
    write_alone(mount.path("rotated"), Vec::new());
    let jobs = [
        Job::writes(mount.path("inline"), bytes(INLINE, 1)),
        Job::writes(mount.path("blocks"), bytes(BLOCKS, 1)),
        Job::writes(mount.path("emptied"), bytes(OBJECT, 1)),
        Job::appends(mount.path("rotated"), bytes(INLINE, 1)),
    ];
    let later = [("inline", "later"), ("blocks", "later"), ("emptied", ""), ("rotated", "")];
    lose_session(&cluster, &meta, &mount, || {
        later.iter().for_each(|(name, text)| write_alone(other.path(name), text.as_bytes().to_vec()));
    });

    assert_eq!(jobs.map(Job::close), [Ok(()); 4], "to be overwritten is no loss");
    later.iter().for_each(|(name, text)| assert_has(&mount, name, text.as_bytes()));
    mount.umount_when_idle();
    later.iter().for_each(|(name, text)| assert_has(&other, name, text.as_bytes()));
}

#[test]
fn data_that_the_store_refuses_is_an_error_and_arrives_after_the_repair() {
    let cluster = one_node();
    let (_server, proxy, meta) = volume_on_s3(&cluster);
    let mount = Mount::start(&meta);
    let other = Mount::start(&meta);
    for (name, refusal, errno) in [
        ("denied", Fault::DENIED, Errno::EIO),
        ("no-bucket", Fault::Says(404, "<Error><Code>NoSuchBucket</Code></Error>"), Errno::EIO),
        ("full", Fault::Status(507), Errno::ENOSPC),
    ] {
        let job = Job::writes(mount.path(name), bytes(OBJECT, 1));
        proxy.inject("PUT", "", refusal, u32::MAX);
        assert_eq!(job.close(), Err(errno), "{name}");
        assert_has(&other, name, b"");
        proxy.heal();
        wait_for(name, || fs::read(other.path(name)).ok().filter(|found| *found == bytes(OBJECT, 1)));
    }
    mount.umount_when_idle();
}

#[test]
fn closes_that_queue_on_a_slow_link_succeed_and_send_their_data_once() {
    close_on_a_slow_link(false);
}

/// All of them go into one frame, so the node has nothing to answer but pings.
#[test]
fn closes_that_queued_in_an_outage_cross_a_slow_link_once() {
    close_on_a_slow_link(true);
}

/// The files are 12 s of that link.
fn close_on_a_slow_link(begins_in_outage: bool) {
    const FILES: usize = 48;
    const LEN: usize = 60_000;
    let cluster = Cluster::start_as(Shape { node_count: 1, partitions: true, clients: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let mount = Mount::start_as(&meta, &[], |command| cluster.net().inside(Net::client(0), &command));
    let link = SlowLink::start(cluster.net(), Net::client(0));
    let jobs: Vec<_> = (0..FILES).map(|number| Job::writes(mount.path(&number.to_string()), bytes(LEN, 1))).collect();

    if begins_in_outage {
        cluster.kill(1);
    }
    let closes: Vec<_> = jobs.into_iter().map(Job::begin_close).collect();
    if begins_in_outage {
        cluster.start_node(1);
    }
    let results: Vec<_> = closes.into_iter().map(|close| close.join().expect("no panic")).collect();
    assert_eq!(results, [Ok(()); FILES]);
    let sent_bytes = link.sent_bytes() as usize;
    assert!(sent_bytes < 2 * FILES * LEN, "the mount has sent {sent_bytes} bytes");
    let other = Mount::start(&meta);
    (0..FILES).for_each(|number| assert_has(&other, &number.to_string(), &bytes(LEN, 1)));
}
