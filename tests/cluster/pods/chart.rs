//! What the Helm chart relies on: readiness, quick refusals, metrics, the check before an uninstallation, and doctor.

use super::Driver;
use crate::security::tls;
use holdfast_admin::authority::{PRIVATE, new_sealing_key, write};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::ports::free_port;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use holdfast_tests::tls::make_certificates;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

/// Starts a new pod of the mounts beside the driver's. Err: the line of its log that says why it is not ready.
fn new_pod(driver: &Driver, meta: &str, files: &[(&str, &Path)]) -> Result<(), String> {
    let dir = process::scratch_dir("pod");
    let mut command = process::command("holdfast");
    command.args(["csi", "mounts", "--kubelet-dir"]).arg(&driver.dir).arg("--ready-file").arg(dir.join("ready"));
    command.env("HOLDFAST_META", meta).env("HOLDFAST_LOG", "info").envs(files.iter().copied());
    command.stderr(fs::File::create(dir.join("log")).expect("creates"));
    let mut pod = process::spawn(command).expect("starts");
    let verdict = wait_for("the pod's verdict", || {
        let has_ended = pod.try_wait().expect("waits").is_some();
        let log = fs::read_to_string(dir.join("log")).expect("reads");
        let is_refused = has_ended || (log.contains("is not ready") && log.ends_with('\n'));
        if dir.join("ready").exists() { Some(Ok(())) } else { is_refused.then_some(Err(log)) }
    });
    let _ = pod.kill();
    pod.wait().expect("ends");
    verdict
}

#[track_caller]
fn is_refused(verdict: Result<(), String>, why: &str) {
    assert!(verdict.as_ref().is_err_and(|log| log.contains(why)), "{why}: {verdict:?}");
}

#[test]
fn a_new_pod_of_the_mounts_is_ready_only_if_it_could_serve_them() {
    let (dir, strangers) = (process::scratch_dir("tls"), process::scratch_dir("strangers"));
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    make_certificates(&strangers, &["127.0.0.1".to_owned()]);
    let cluster = tls::start(&dir);
    let meta = cluster.meta("ready");
    tls::leader(&dir, &meta);
    let file = |name: &str| dir.join(name).to_string_lossy().into_owned();
    let holdfast = |words: &[&str]| tls::holdfast(&dir, Some("client"), words).ok("a command");
    holdfast(&["format", &meta, "--storage", "file", "--bucket", &file("bucket"), "--no-sync"]);
    tls::holdfast(&dir, None, &["cert", "client", "ungranted", "--dir", &file("")]).ok("a certificate");
    holdfast(&["access", "grant", &meta, "client"]);
    holdfast(&["access", "enforce", &meta, "--yes"]);
    let own = ["--tls-ca", &file("ca.pem"), "--tls-cert", &file("client.pem"), "--tls-key", &file("client.key")];
    let mut driver = Driver::start_with(&meta, &own);
    let pod = driver.publish("ready", "pod", false).expect("publishes");
    let new_pod_as = |driver: &Driver, authority: &Path, name: &str| {
        let [cert, key] = ["pem", "key"].map(|kind| authority.join(name).with_extension(kind));
        let ca = authority.join("ca.pem");
        new_pod(driver, &meta, &[("HOLDFAST_TLS_CA", &ca), ("HOLDFAST_TLS_CERT", &cert), ("HOLDFAST_TLS_KEY", &key)])
    };
    is_refused(new_pod_as(&driver, &dir, "missing"), "missing.pem");
    is_refused(new_pod_as(&driver, &strangers, "client"), "TLS fails with every metadata node");
    is_refused(new_pod(&driver, &meta, &[]), "no metadata node");
    is_refused(new_pod_as(&driver, &dir, "ungranted"), "could not take over");
    assert_eq!(new_pod_as(&driver, &dir, "client"), Ok(()));
    fs::write(pod.join("f"), b"undisturbed").expect("writes");
    driver.kill_node();
    is_refused(new_pod_as(&driver, &dir, "client"), "no holdfast-node");

    // A mount that has lost its grant does not hold up the update.
    driver.start_node(&meta);
    tls::holdfast(&dir, Some("admin"), &["access", "revoke", &meta, "client"]).ok("revoke");
    wait_for("a ready pod", || new_pod_as(&driver, &dir, "client").ok());
}

#[test]
fn a_new_pod_of_the_mounts_needs_the_key_and_the_bucket() {
    let (cluster, dir) = (shared::cluster(), process::scratch_dir("rehearsed"));
    let (meta, key, bucket) = (cluster.meta("rehearsed"), dir.join("key"), dir.join("bucket"));
    let new_key = || write(&key, &new_sealing_key(), PRIVATE).expect("writes");
    new_key();
    let [key_word, bucket_word] = [&key, &bucket].map(|path| path.to_str().unwrap());
    let place = ["--storage", "file", "--bucket", bucket_word, "--no-sync"];
    cluster.holdfast(&[&["format", &meta, "--encrypt-key", key_word], &place[..]].concat()).ok("format");
    let driver = Driver::start(&meta);
    driver.publish_with("rehearsed", "pod", &format!("encrypt-key={key_word}")).expect("publishes");
    assert_eq!(new_pod(&driver, &meta, &[]), Ok(()));
    fs::rename(&bucket, dir.join("away")).expect("renames");
    is_refused(new_pod(&driver, &meta, &[]), "bucket");
    fs::rename(dir.join("away"), &bucket).expect("renames");
    new_key();
    is_refused(new_pod(&driver, &meta, &[]), key_word);
}

#[test]
fn a_refused_option_is_reported_at_its_first_attempt() {
    let driver = Driver::start(&shared::cluster().format("misspelt"));
    let refused = driver.publish_with("misspelt", "wrong", "noatme").expect_err("an unknown option");
    // The end of the wait has another code.
    assert!(refused.code() == tonic::Code::FailedPrecondition && refused.message().contains("noatme"), "{refused}");
    driver.publish_with("misspelt", "right", "noatime").expect("publishes");
}

#[test]
fn one_port_has_the_metrics_of_each_mount() {
    let meta = shared::cluster().format("scraped");
    let mut driver = Driver::start(&meta);
    let address = format!("127.0.0.1:{}", free_port());
    driver.kill_node();
    driver.start_node_with(&[&meta, "--metrics", &address]);
    for option in ["noatime", "nodiratime"] {
        driver.publish_with("scraped", option, option).expect("publishes");
    }
    let has_all = |text: &str| {
        driver.kept().iter().map(|dir| dir.file_name().unwrap().to_str().unwrap()).all(|key| {
            text.contains(&format!("\nholdfast_mount_failures_total{{mount=\"{key}\"}} 0\n"))
                && text.contains(&format!("\nholdfast_mount_build_info{{mount=\"{key}\",version="))
        })
    };
    assert_eq!(driver.kept().len(), 2);
    wait_for("the metrics of both mounts", || {
        let (mut stream, mut text) = (TcpStream::connect(&address).ok()?, String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").and_then(|()| stream.read_to_string(&mut text)).ok()?;
        has_all(&text).then_some(())
    });
}

#[test]
fn a_cluster_counts_as_used_until_the_last_mount_of_the_driver_has_ended() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("used");
    let driver = Driver::start(&meta);
    let id = driver.create("pvc-1", 1 << 20).expect("creates").volume_id;
    cluster.holdfast(&["csi", "unused", &meta, "--timeout", "0"]).ok("the controller's session is no mount");
    let pod = driver.publish(&id, "pod", false).expect("publishes");
    let refused = cluster.holdfast(&["csi", "unused", &meta, "--timeout", "0"]);
    assert!(refused.stderr.contains("end the pods that use volume used on"), "{}", refused.stderr);
    driver.unpublish(&id, &pod);
    cluster.holdfast(&["csi", "unused", &meta, "--timeout", "120"]).ok("the mount ends");
}

#[test]
fn doctor_in_a_pod_advises_no_command_of_a_machine() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("doctored");
    cluster.kill(3);
    let mut command = process::command("holdfast");
    command.args(["doctor", &meta]).env("HOLDFAST_CHART_NAMESPACE", "storage").env("HOLDFAST_CHART_HAS_NODES", "yes");
    let said = process::run(command).stdout;
    assert!(!said.contains("systemctl"), "{said}");
    for app in ["metad", "upkeep"] {
        assert!(said.contains(&format!("kubectl -n storage describe pod -l app=holdfast-{app}")), "{said}");
    }
}
