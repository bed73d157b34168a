//! What nodes and mounts report about themselves: metrics for Prometheus, /ready, `holdfast stats` and `holdfast
//! debug`.

use crate::security::tls::{holdfast, leader, start};
use holdfast_flags::tls::TlsFlags;
use holdfast_meta::transport::channel;
use holdfast_tests::admin::{http_get, runtime};
use holdfast_tests::tls::make_certificates;
use holdfast_tests::{ports, process, shared};
use http_body::Body;
use serde_json::Value;
use std::fs;
use std::future::poll_fn;
use std::path::Path;
use std::pin::Pin;
use std::process::Command;
use tonic::codegen::{Service, http};

/// Gets a page from a node's port for clients, like a Prometheus on another machine: by HTTP/2 with the certificate of
/// `name`. Empty if the node does not answer.
fn https_get(dir: &Path, name: &str, addr: &str, page: &str) -> String {
    let file = |name: String| Some(dir.join(name));
    let (cert, key) = (file(format!("{name}.pem")), file(format!("{name}.key")));
    let flags = TlsFlags { ca: file("ca.pem".into()), cert, key };
    let tls = flags.load().expect("certificates");
    let endpoint = channel::endpoint(addr, tls.as_ref()).expect("an endpoint");
    let asked = async {
        let mut channel = endpoint.connect().await.ok()?;
        poll_fn(|cx| channel.poll_ready(cx)).await.ok()?;
        let ask = http::Request::get(page).body(tonic::body::Body::empty()).expect("a request");
        let mut body = channel.call(ask).await.ok()?.into_body();
        let mut text = Vec::new();
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            text.extend(frame.ok()?.into_data().unwrap_or_default());
        }
        String::from_utf8(text).ok()
    };
    runtime().block_on(asked).unwrap_or_default()
}

#[test]
fn a_certificate_opens_the_metrics_and_they_name_the_follower_that_is_gone() {
    let dir = process::scratch_dir("tls");
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    let cluster = start(&dir);
    let leader = leader(&dir, &cluster.meta("x"));
    let page = |name: &str, id: u64, page: &str| https_get(&dir, name, &cluster.node(id).addr(), page);
    // Any node may lead by now on a busy machine, so ask all.
    let said = |line: &str| {
        cluster.running().into_iter().any(|id| page("monitor", id, "/metrics").lines().any(|said| said == line))
    };
    let says = |line: String| process::wait_for(&line, || said(&line).then_some(()));
    says("holdfast_metad_is_leader 1".to_owned());
    let [gone, next] = [1, 2].map(|step| (leader + step - 1) % 3 + 1);
    says(format!("holdfast_metad_follower_answers{{member=\"{gone}\"}} 1"));
    process::wait_for("a node to be ready", || (page("monitor", leader, "/ready") == "ready\n").then_some(()));
    holdfast(&dir, Some("monitor"), &["access", "list", &cluster.meta("x")]).refused(1, "administrator");
    holdfast(&dir, Some("admin"), &["access", "enforce", &cluster.meta("x"), "--yes"]).ok("enforce");
    process::wait_for("a client to be refused", || {
        page("client", leader, "/metrics").contains("cert monitor").then_some(())
    });
    cluster.kill(gone);
    says(format!("holdfast_metad_follower_answers{{member=\"{gone}\"}} 0"));
    cluster.kill(next);
    process::wait_for("the reason why it cannot serve", || {
        let said = http_get(cluster.node(leader).admin_port, "/ready");
        (said.contains(" 503 ") && said.contains("not ready: ") && said.contains("majority")).then_some(())
    });
}

#[test]
fn a_mount_says_what_it_does() {
    let (meta, mount) = shared::own_volume();
    mount.umount_when_idle();
    let port = ports::free_port();
    let addr = format!("127.0.0.1:{port}");
    mount.try_again(&meta, &["--metrics", &addr]).ok("mount");
    fs::write(mount.path("f"), vec![7; 100_000]).expect("write");
    assert_eq!(fs::read(mount.path("f")).expect("read").len(), 100_000);

    let stats = |args: &[&str]| {
        let mut command = process::command("holdfast");
        command.arg("stats").arg(&mount.dir).args(args);
        process::run(command)
    };
    let totals: Value = serde_json::from_str(&stats(&["--json"]).ok("stats").stdout).expect("JSON");
    assert_eq!(totals["requests"]["create"]["count"], 1, "{totals}");
    assert!(totals["metadata"]["create"]["seconds"].as_f64().is_some_and(|seconds| seconds > 0.0), "{totals}");
    assert_eq!(totals["objects"]["put"]["bytes"], 100_000, "{totals}");
    assert_eq!(totals["failures"]["requests"], 0, "{totals}");
    let live = stats(&["-n", "2", "-i", "0.2"]).ok("two reports").stdout;
    assert_eq!(live.matches("requests").count(), 2, "{live}");
    let prometheus = http_get(port, "/metrics");
    assert!(prometheus.contains("holdfast_mount_request_seconds_bucket{op=\"create\",le="), "{prometheus}");

    let mut elsewhere = process::command("holdfast");
    elsewhere.args(["stats", "/proc"]);
    process::run(elsewhere).refused(1, "not on a holdfast mount");
}

#[test]
fn an_archive_for_others_has_the_log_and_no_secret() {
    let (_, mount) = shared::own_volume();
    fs::write(mount.path("f"), "a request").expect("write");
    let archive = process::scratch_dir("debug").join("a.tar.gz");
    let mut command = process::command("holdfast");
    command.env("AWS_SECRET_ACCESS_KEY", "hunter2").env("HOLDFAST_SECRET_KEY", "hunter3");
    command.arg("debug").arg(&mount.dir).arg("--output").arg(&archive);
    process::run(command).ok("debug");
    let unpacked = Command::new("tar").arg("-xzOf").arg(&archive).output().expect("tar").stdout;
    let said = String::from_utf8_lossy(&unpacked);
    for part in ["holdfast_mount_request_seconds_count", " mounted ", "\"leader\"", "fuse.holdfast"] {
        assert!(said.contains(part), "no {part} in {said}");
    }
    assert!(!said.contains("hunter"), "{said}");
}
