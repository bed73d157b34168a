//! A store that fails in parts, behind a proxy. A transfer that waits holds nothing that others need, and the mount of
//! a token waits or fails as any other mount does.

use super::{Issued, Scene, pattern};
use crate::mounts::callers::{Callers, TABLE_BYTE, await_fault, goes_on};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::files::write_alone;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use holdfast_tests::s3::S3Server;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

/// The end of the name of each full block. Smaller files have none.
const FULL_BLOCKS: &str = "_4194304";
const HEALTHY_FILES: u8 = 10;
const HEALTHY_BYTES: usize = 2_000_000;

/// The fields are dropped in this order.
struct Job {
    token: Issued,
    scene: Scene,
    store: FaultyHttp,
    _server: S3Server,
}

impl Job {
    /// The token has only the first proxy.
    fn start(capacity: &str) -> Job {
        let server = S3Server::open_to_all();
        let store = FaultyHttp::start(server.port(), true);
        let url = server.bucket_url().replace(&format!(":{}/", server.port()), &format!(":{}/", store.port));
        let scene = Scene::with(1, Some(&url), &["--block-size", "4MiB"]);
        let token = scene.issue("job", &["--for", "1h", "--capacity", capacity, "--proxy", &scene.proxies[0].addr]);
        Job { token, scene, store, _server: server }
    }

    fn write_healthy_files(&self) {
        for seed in 0..HEALTHY_FILES {
            write_alone(self.scene.whole.path(&format!("job/healthy{seed}")), pattern(seed, HEALTHY_BYTES));
        }
    }

    fn read_healthy_files(&self, mount: &Mount, seeds: std::ops::Range<u8>) {
        goes_on(&self.store, || {
            for seed in seeds {
                assert!(
                    fs::read(mount.path(&format!("healthy{seed}"))).expect("reads") == pattern(seed, HEALTHY_BYTES)
                );
            }
        });
    }

    /// Mounts, and saves a first file. So the proxy has tested its store before a fault begins.
    fn mount_for_writing(&self, flags: &[&str]) -> Mount {
        let mount = self.token.mount(flags);
        save(mount.path("first"), 100_000).expect("saves");
        mount
    }
}

fn save(path: PathBuf, len: usize) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(&pattern(0, len))?;
    file.sync_all()
}

#[test]
fn waiting_and_killed_reads_of_failing_objects_stop_no_other_read() {
    let job = Job::start("1GiB");
    write_alone(job.scene.whole.path("job/table"), vec![TABLE_BYTE; 152 << 20]);
    job.write_healthy_files();
    let mount = job.token.mount(&[]);
    job.store.inject("GET", FULL_BLOCKS, Fault::SLOW_DOWN, u32::MAX);

    let readers = Callers::start(&mount.dir, "--table table --readers 300 --read-bytes 524288");
    await_fault(&job.store);
    job.read_healthy_files(&mount, 0..HEALTHY_FILES / 2);
    goes_on(&job.store, || readers.kill());
    job.read_healthy_files(&mount, HEALTHY_FILES / 2..HEALTHY_FILES);

    job.store.heal();
    Callers::start(&mount.dir, "--table table --readers 10 --read-bytes 524288").finish();
}

/// The uploads are more than the requests that a mount has in flight.
#[test]
fn waiting_uploads_stop_no_read() {
    let job = Job::start("1GiB");
    job.write_healthy_files();
    let mount = job.mount_for_writing(&["--max-uploads", "300"]);
    job.store.inject("PUT", "chunks", Fault::SLOW_DOWN, u32::MAX);

    let writers = Callers::start(&mount.dir, "--outputs outputs --writers 300 --write-bytes 70000");
    await_fault(&job.store);
    job.read_healthy_files(&mount, 0..HEALTHY_FILES);

    job.store.heal();
    writers.finish();
}

/// The first proxy may be the only one that cannot reach the store.
#[test]
fn a_read_that_waits_for_the_store_tries_the_other_proxy() {
    let job = Job::start("100MiB");
    write_alone(job.scene.whole.path("job/table"), vec![TABLE_BYTE; 100_000]);
    let mount = job.scene.issue("job", &["--for", "1h"]).mount(&[]);
    job.store.inject("GET", "chunks", Fault::SLOW_DOWN, u32::MAX);
    let reader = Callers::start(&mount.dir, "--table table --readers 1 --read-bytes 4096");
    for proxy in &job.scene.proxies {
        wait_for("a proxy's attempt", || proxy.server.log().contains("cannot read a block").then_some(()));
    }
    job.store.heal();
    reader.finish();
}

/// The token may upload 10 MiB in an hour, and each fault meets attempts of more bytes.
#[test]
fn failed_attempts_cost_a_token_none_of_its_uploads() {
    let job = Job::start("1MiB");
    let mount = job.mount_for_writing(&[]);
    for fault in [Fault::DENIED, Fault::SLOW_DOWN] {
        job.store.inject("PUT", "chunks", fault, 13);
        save(mount.path("output"), 900_000).expect("saves");
    }
}

#[test]
fn an_upload_waits_for_expired_credentials_for_more_than_a_round() {
    let job = Job::start("100MiB");
    let mount = job.mount_for_writing(&[]);
    job.store.inject("PUT", "chunks", Fault::EXPIRED_TOKEN, u32::MAX);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| save(mount.path("output"), 100_000));
        let has_failed_a_round = || mount.log_text().contains("the transfer waits for it");
        wait_for("the end of a round", || (has_failed_a_round() || writer.is_finished()).then_some(()));
        job.store.heal();
        writer.join().expect("no panic").expect("waits for the store");
    });
}

/// The first put is stored and its reply is lost, so the proxy must compare the object with each later one.
#[test]
fn an_upload_fails_if_the_store_refuses_to_read_it_back() {
    let job = Job::start("100MiB");
    let mount = job.mount_for_writing(&[]);
    job.store.inject("PUT", "chunks", Fault::ReplyLost, 1);
    job.store.inject("GET", "chunks", Fault::Says(403, "<Error><Code>InvalidObjectState</Code></Error>"), u32::MAX);
    goes_on(&job.store, || {
        let refusal = save(mount.path("output"), 100_000).expect_err("the store refuses");
        assert_eq!(refusal.raw_os_error(), Some(libc::EIO));
    });
    job.store.heal();
}

/// A read that still waits when the denial ends would succeed.
#[test]
fn with_soft_a_denied_read_fails_after_one_minute() {
    let job = Job::start("100MiB");
    job.write_healthy_files();
    let mount = job.token.mount(&["--soft"]);
    job.store.inject("GET", "chunks", Fault::DENIED, 3);
    job.read_healthy_files(&mount, 0..1);

    job.store.inject("GET", "chunks", Fault::DENIED, u32::MAX);
    std::thread::scope(|scope| {
        let began = std::time::Instant::now();
        let reader = scope.spawn(|| fs::read(mount.path("healthy1")).map(drop));
        wait_for("the read", || (reader.is_finished() || began.elapsed() > Duration::from_secs(75)).then_some(()));
        println!("the read has taken {:.1?}", began.elapsed());
        job.store.heal();
        let denial = reader.join().expect("no panic").expect_err("the store denies");
        assert_eq!(denial.raw_os_error(), Some(libc::EIO));
    });
}
