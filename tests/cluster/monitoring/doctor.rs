//! `holdfast doctor` names each fault with its remedy, and fails only if data or availability is at risk.

use super::page;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended, wait_for};
use holdfast_tests::tls::make_certificates;
use serde_json::Value;
use std::fs;

/// Lines "severity: problem", without advice.
fn risks(ended: &Ended) -> Vec<String> {
    let report: Value = serde_json::from_str(&ended.stdout).expect(&ended.stderr);
    let findings = report["findings"].as_array().expect("a list");
    assert!(findings.iter().all(|finding| finding["remedy"] != ""), "{report}");
    let line = |finding: &Value| ["severity", "problem"].map(|key| finding[key].as_str().expect("text")).join(": ");
    let risks: Vec<_> = findings.iter().filter(|finding| finding["severity"] != "advice").map(line).collect();
    assert_eq!(ended.code, Some(i32::from(!risks.is_empty())), "{report}");
    risks
}

#[test]
fn doctor_names_each_fault_of_a_cluster_worst_first() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let volume = cluster.format("v");
    let doctor = || cluster.holdfast(&["doctor", &volume, "--json"]);
    let worst_is = |start: &str| wait_for(start, || risks(&doctor()).first()?.starts_with(start).then_some(()));
    worst_is("data-at-risk: volume v has no backup");
    cluster.holdfast(&["backup", &volume]).ok("backup");
    wait_for("health", || risks(&doctor()).is_empty().then_some(()));
    let dashboard = format!("http://127.0.0.1:{}/status.json", cluster.node(1).admin_port);
    let findings = |text: String| serde_json::from_str::<Value>(&text).expect("JSON")["findings"].clone();
    wait_for("the same advice", || (findings(page::get(&dashboard)) == findings(doctor().stdout)).then_some(()));

    let follower = cluster.follower();
    cluster.kill(follower);
    worst_is(&format!("availability-at-risk: the node at {}", cluster.node(follower).addr()));

    let mount = Mount::start(&volume);
    fs::write(mount.path("file"), vec![1; 200_000]).unwrap();
    let prefixes = fs::read_dir(cluster.bucket("v")).unwrap().map(|entry| entry.unwrap().path().join("chunks"));
    prefixes.filter(|blocks| blocks.exists()).for_each(|blocks| fs::remove_dir_all(blocks).unwrap());
    assert_eq!(cluster.holdfast(&["fsck", &volume]).code, Some(1));
    worst_is("data-at-risk: volume v, fsck");

    for pid in [mount.keeper_pid(), mount.serving_pid()] {
        process::signal(pid, libc::SIGKILL);
    }
    worst_is("outage: the mount on");
    fs::remove_dir_all(cluster.bucket("v")).unwrap();
    worst_is("outage: this machine cannot reach volume v");
    cluster.running().into_iter().for_each(|id| cluster.kill(id));
    worst_is("outage: no node leads");
}

#[test]
fn without_a_node_doctor_checks_this_machine() {
    let dir = process::scratch_dir("doctor");
    let other = process::scratch_dir("doctor");
    [&dir, &other].into_iter().for_each(|dir| make_certificates(dir, &["127.0.0.1".to_owned()]));
    let doctor = |args: &[&str]| {
        let mut command = process::command("holdfast");
        command.current_dir(&dir).args(["doctor", "--json"]).args(args);
        risks(&process::run(command)).join("\n")
    };
    assert!(doctor(&[]).starts_with("outage: no cluster is configured"));

    let stopped = Cluster::prepare(Shape::any_size());
    let meta = stopped.meta("");
    let with_authority =
        |file: &str| doctor(&[&meta, "--tls-ca", file, "--tls-cert", "admin.pem", "--tls-key", "admin.key"]);
    assert!(with_authority("missing.pem").starts_with("outage: the TLS files cannot be used"));
    assert!(with_authority(&other.join("ca.pem").to_string_lossy()).starts_with("outage: this machine's certificate"));
    let found = with_authority("ca.pem");
    assert!(found.starts_with("outage: no node leads") && found.contains(&stopped.node(1).addr()), "{found}");
}
