//! Stores that fail in parts, and credentials that expire. A mount waits unless the store itself refuses or reports
//! damage.

use crate::contract::open;
use crate::google::Google;
use crate::outages::scene_behind_a_proxy;
use bytes::Bytes;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::s3::S3Server;
use holdfast_tests::scene::Scene;
use holdfast_tests::stores::StoreConfig;
use holdfast_tests::{ports, process, shared};
use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

/// The end of the name of the one block that the file `local` needs.
const BLOCK: &str = "_0_300000";
/// A round of 500 ms has six attempts at most, and the kernel repeats a failed read once.
const MORE_THAN_FOUR_ROUNDS: u32 = 26;

/// $A has a copy of the file `local`, which $B has not read yet.
fn scene_with_a_file(server: &S3Server, round_ms: u32) -> (Scene, FaultyHttp) {
    let (mut scene, proxy) = scene_behind_a_proxy(server);
    scene.sh(&format!("holdfast format $FROM --option retry_deadline_ms={round_ms}"));
    scene.mount("");
    scene.mount("");
    scene.sh("head -c 300000 /dev/urandom >local; cp local $A/file");
    (scene, proxy)
}

fn a_read_and_a_close_outlast(fault: &Fault, reason: &str) {
    let server = S3Server::start();
    let (scene, proxy) = scene_with_a_file(&server, 500);
    proxy.inject("GET", BLOCK, fault.clone(), MORE_THAN_FOUR_ROUNDS);
    proxy.inject("PUT", BLOCK, fault.clone(), MORE_THAN_FOUR_ROUNDS);
    scene.sh("cp local $A/second & cmp local $B/file; wait $!; cmp local $B/second");
    assert_eq!(proxy.count(fault), 2 * MORE_THAN_FOUR_ROUNDS as usize);
    for mount in &scene.mounts {
        process::wait_for("the reason in the log", || mount.log_text().contains(reason).then_some(()));
    }
}

#[test]
fn a_mount_waits_for_a_store_that_fails_for_its_objects_and_answers_for_other_names() {
    a_read_and_a_close_outlast(&Fault::INTERNAL_ERROR, "InternalError");
}

#[test]
fn a_mount_waits_for_a_store_that_throttles_only_its_objects() {
    a_read_and_a_close_outlast(&Fault::SLOW_DOWN, "SlowDown");
}

#[test]
fn a_mount_waits_for_credentials_that_have_not_expired() {
    a_read_and_a_close_outlast(&Fault::EXPIRED_TOKEN, "the credentials have expired");
}

#[test]
fn a_mount_waits_for_the_correction_of_its_clock() {
    a_read_and_a_close_outlast(&Fault::CLOCK_SKEW, "the clock of this machine");
}

#[test]
fn a_read_on_a_mount_outlasts_a_short_denial() {
    let server = S3Server::start();
    let (scene, proxy) = scene_with_a_file(&server, 30_000);
    proxy.inject("GET", BLOCK, Fault::DENIED, 5);
    scene.sh("cmp local $B/file");
    assert_eq!(proxy.count(&Fault::DENIED), 5);
}

#[test]
fn a_read_fails_if_the_store_keeps_denying_it_or_reports_the_object_as_damaged() {
    let server = S3Server::start();
    let (scene, proxy) = scene_with_a_file(&server, 500);
    let damaged = Fault::Says(500, "<Error><Code>XMinioObjectTampered</Code></Error>");
    for fault in [Fault::DENIED, Fault::Status(401), damaged] {
        proxy.inject("GET", BLOCK, fault, u32::MAX);
        scene.sh("unreadable $B/file");
        proxy.heal();
    }
    scene.sh("cmp local $B/file");
}

#[test]
fn a_put_that_is_refused_with_409_or_412_fails_with_the_reason_and_keeps_its_condition() {
    let server = S3Server::start();
    let (scene, proxy) = scene_with_a_file(&server, 500);
    let immutable = Fault::Says(409, "<Error><Code>BlobImmutableDueToPolicy</Code></Error>");
    for (fault, reason) in [(Fault::BREAKS_RULE, "rule of the bucket"), (immutable, "BlobImmutableDueToPolicy")] {
        proxy.inject("PUT", BLOCK, fault, u32::MAX);
        scene.sh("fails 1 cp local $A/second; says 'Input/output error'");
        process::wait_for("the reason in the log", || scene.mounts[0].log_text().contains(reason).then_some(()));
        proxy.heal();
        let second = scene.mounts[1].path("second");
        process::wait_for("the data that was kept", || fs::read(&second).ok().filter(|data| data.len() == 300_000));
        scene.sh("cmp local $B/second; rm $A/second");
    }
    let mut puts = proxy.seen().into_iter().filter(|seen| seen.method == "PUT" && seen.target.ends_with(BLOCK));
    assert!(puts.all(|put| put.head.contains("if-none-match")));
}

#[test]
fn a_bucket_at_its_maximum_size_gives_enospc() {
    let server = S3Server::start();
    let (scene, proxy) = scene_with_a_file(&server, 30_000);
    proxy.inject("PUT", BLOCK, Fault::BUCKET_FULL, u32::MAX);
    scene.sh("fails 1 cp local $A/second; says 'No space left'");
    proxy.heal();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_google_refuses_is_replaced_although_it_seems_valid() {
    let google = Google::start();
    let store = open(&google.config.storage());
    let body = Bytes::from_static(b"x");
    store.put("a", body.clone()).await.expect("puts");
    let expired = Fault::Says(401, "<Error><Code>AuthenticationRequired</Code></Error>");
    google.proxy.inject("GET", "", expired, u32::MAX);
    let token = |head: &str| head.lines().find(|line| line.starts_with("authorization")).map(str::to_owned);
    let token_count = || google.proxy.seen().iter().filter_map(|seen| token(&seen.head)).collect::<BTreeSet<_>>().len();
    let accept_new_token = async {
        while token_count() < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        google.proxy.heal();
        std::future::pending().await
    };
    let read = tokio::select! {
        read = store.get("a") => read,
        never = accept_new_token => never,
    };
    assert_eq!(read, Ok(body));
}

/// TLS in front of a server, with a new self-signed certificate in NAME.pem. It ends when it is dropped.
struct TlsRelay(Child);

impl TlsRelay {
    fn start(dir: &Path, name: &str, port: u16, server: &S3Server) -> TlsRelay {
        let make = format!("req -x509 -newkey rsa:2048 -nodes -keyout {name}.key -out {name}.pem -subj /CN=127.0.0.1");
        let mut openssl = Command::new("openssl");
        openssl.current_dir(dir).args(make.split(' '));
        process::run(openssl).ok("make a certificate");
        let mut relay = Command::new("python3");
        relay.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/stores/tls-relay.py")).current_dir(dir);
        relay.args([port.to_string(), server.port().to_string(), format!("{name}.pem"), format!("{name}.key")]);
        let relay = process::spawn(relay).expect("start the relay");
        process::register(process::Leftover::Process(relay.id()));
        process::wait_for("the relay to listen", || TcpStream::connect(("127.0.0.1", port)).ok());
        TlsRelay(relay)
    }
}

impl Drop for TlsRelay {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
        process::unregister(&process::Leftover::Process(self.0.id()));
    }
}

#[test]
fn a_waiting_mount_accepts_the_new_certificate_of_its_store_once_it_is_installed() {
    let server = S3Server::start();
    let dir = process::scratch_dir("new-certificate");
    let port = ports::free_port();
    let trusted = dir.join("old.pem");
    let relay = TlsRelay::start(&dir, "old", port, &server);
    let mut config = StoreConfig::s3(&server).through(port);
    config.url = config.url.replace("http://", "https://");
    config.variables.push(("SSL_CERT_FILE", trusted.display().to_string()));
    let meta = shared::cluster().meta("new-certificate");
    config.format(&meta, &["--inline-max", "0", "--option", "retry_deadline_ms=2000"]).ok("format");
    let mount = Mount::start_as(&meta, &[], |mut command| {
        command.env("SSL_CERT_FILE", &trusted);
        command
    });

    drop(relay);
    let _relay = TlsRelay::start(&dir, "new", port, &server);
    let path = mount.path("file");
    let writer = process::spawn_with_own_fds(move || {
        let mut file = fs::File::create(path)?;
        file.write_all(b"waits")?;
        file.sync_all()
    });
    process::wait_for("the refusal", || mount.log_text().contains("certificate is not accepted").then_some(()));
    fs::copy(dir.join("new.pem"), &trusted).expect("installs the certificate");
    process::wait_for("the program to continue", || writer.is_finished().then_some(()));
    writer.join().expect("no panic").expect("saves");
}

/// It takes the minute for which such a mount waits.
#[test]
fn with_soft_a_read_of_a_failing_block_ends_although_other_blocks_move() {
    let server = S3Server::start();
    let (mut scene, proxy) = scene_behind_a_proxy(&server);
    scene.sh("holdfast format $FROM --option retry_deadline_ms=500");
    scene.mount("");
    scene.mount("-o soft");
    scene.sh("head -c 300000 /dev/urandom >$A/file; head -c 100000 /dev/urandom >other");
    proxy.inject("GET", BLOCK, Fault::Says(503, "<Error><Code>SlowDown</Code></Error>"), u32::MAX);
    scene.sh("until [ -e ended ]; do cp other $B/other; sleep 0.5; done &
        unreadable $B/file; touch ended; wait $!");
    proxy.heal();
    scene.sh("cmp $A/file $B/file");
}
