//! Gateways beside a dead gateway, stalled clients, and a cluster that was replaced.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::files_below;
use holdfast_tests::gateway::{ACCOUNT, Gateway};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

/// Its sessions outlast every wait of a test.
fn patient_cluster() -> Cluster {
    let env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), "600".to_owned())];
    Cluster::start_as(Shape { node_count: 1, env, ..Shape::without_sync() })
}

/// A put of WebDAV that sends a part of its body.
fn stalled_put(gateway: &Gateway, name: &str, part: &[u8]) -> TcpStream {
    let account = holdfast_blocks::codec::base64::encode(format!("{}:{}", ACCOUNT.0, ACCOUNT.1).as_bytes());
    let (mut socket, len) = (TcpStream::connect(&gateway.address).expect("connects"), part.len() + 1);
    let head = format!("PUT /{name} HTTP/1.1\r\nHost: h\r\nAuthorization: Basic {account}\r\nContent-Length: {len}");
    socket.write_all(&[head.as_bytes(), b"\r\n\r\n", part].concat()).expect("sends");
    socket
}

#[test]
fn a_dead_gateway_keeps_neither_its_locks_nor_its_uploads() {
    let cluster = patient_cluster();
    let meta = cluster.format("served");
    let (mount, dying, living) = (Mount::start(&meta), Gateway::webdav(&meta, &[]), Gateway::webdav(&meta, &[]));
    let (_lost, mut slow) = (stalled_put(&dying, "lost", b"x"), stalled_put(&living, "slow", b"x"));
    let hidden = || files_below(&mount.path(".s3/tmp")).len();
    wait_for("both puts to begin", || (hidden() == 2).then_some(()));
    let condition = ["-H", "If-Match: *", "-d", "new", "--max-time", "80"];
    dying.ask("PUT /key", &["-d", "old"]).is(201);
    let mut puts = dying.curl("PUT /key?[1-100000]", &["-H", "If-Match: *", "-d", "busy", "--fail-early"]);
    puts.stdout(Stdio::null());
    let mut puts = process::spawn(puts).expect("starts");
    wait_for("conditional puts", || (dying.metric("received_bytes_total") > 30).then_some(()));
    drop(dying);
    puts.wait().expect("ends");

    living.ask("PUT /key", &condition).is(204);
    let _restarted = Gateway::s3(&meta, &[]);
    wait_for("the files of the dead gateway to go", || (hidden() == 1).then_some(()));
    let mut status = [0; 12];
    slow.write_all(b"y").and_then(|()| slow.read_exact(&mut status)).expect("an answer");
    assert_eq!(&status, b"HTTP/1.1 201");
}

#[test]
fn a_gateway_ends_when_a_new_cluster_has_replaced_its_own() {
    let cluster = patient_cluster();
    let (meta, bucket) = (cluster.format("served"), cluster.bucket("served"));
    let gateways = [Gateway::s3(&meta, &[]), Gateway::webdav(&meta, &[])];
    gateways[0].ask("PUT /key", &["-d", "kept"]).is(200);
    cluster.holdfast(&["backup", &meta]).ok("a backup");
    cluster.kill(1);
    cluster.wipe(1);
    cluster.start_node(1);
    cluster.wait_ready();
    let bucket = bucket.to_string_lossy();
    cluster.holdfast(&["restore", &meta, "--storage", "file", "--bucket", &bucket, "--yes"]).ok("a restore");
    for mut gateway in gateways {
        assert_eq!(gateway.wait_ended(), Some(1));
        assert!(gateway.log().contains("a new cluster has replaced"), "{}", gateway.log());
    }
    assert_eq!(Gateway::s3(&meta, &[]).ask("GET /key", &[]).is(200).body, "kept");
}

#[test]
fn a_gateway_that_was_away_never_serves_another_volume_of_the_same_name() {
    let cluster = patient_cluster();
    let meta = cluster.format("served");
    let mut gateway = Gateway::s3(&meta, &[]);
    process::signal(gateway.pid(), libc::SIGSTOP);
    let status: serde_json::Value =
        serde_json::from_str(&cluster.holdfast(&["status", &meta]).ok("status").stdout).expect("JSON");
    cluster.holdfast(&["cluster", "evict", &meta, &status["sessions"][0]["session"].to_string()]).ok("evict");
    cluster.holdfast(&["destroy", &meta, "--confirm", "served"]).ok("destroy");
    cluster.format("served");
    process::signal(gateway.pid(), libc::SIGCONT);
    assert_eq!(gateway.wait_ended(), Some(1));
    assert!(gateway.log().contains("another volume has its name"), "{}", gateway.log());
}

/// s3s keeps XML in memory until its end, as it does with forms and signed chunks.
#[test]
fn stalled_uploads_share_a_bound_and_others_go_on() {
    let cluster = patient_cluster();
    let gateway = Gateway::s3(&cluster.format("served"), &[]);
    let (body, part) = (process::scratch_dir("body").join("body"), vec![b' '; 15 << 20]);
    std::fs::write(&body, &part).expect("writes");
    let body = body.display().to_string();
    let longer = format!("Content-Length: {}", part.len() + 1);
    let stall = |_| {
        // With --data-binary, each curl would first read the whole file into memory.
        let mut curl = gateway.curl("POST ?delete=", &["-H", &longer, "--upload-file", &body]);
        curl.stdout(Stdio::null());
        process::spawn(curl).expect("starts")
    };
    let mut stalled: Vec<_> = (0..40).map(stall).collect();
    wait_for("a refusal", || (gateway.metric("failures_total") > 0).then_some(()));
    gateway.ask("PUT /key", &["--upload-file", &body]).is(200);
    assert!(process::status_kib(gateway.pid(), "VmHWM:") < 900 << 10);
    stalled.iter_mut().for_each(|curl| drop(curl.kill().and(curl.wait())));
}
