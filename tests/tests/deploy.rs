//! Checks the files in deploy/ for operators: metad accepts the configurations, systemd finds nothing wrong in the
//! units, and alert rules fire when they should.

use holdfast::cli::setup;
use holdfast_tests::process;
use metad::config::{Config, Flags};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").join("deploy")
}

/// Loads the configuration that `holdfast setup` makes for node `id`.
fn load(id: usize, nodes: &[String]) -> Config {
    let text = setup::configuration(id, nodes).expect("nodes");
    let dir = process::scratch_dir("configuration");
    // metad reads the key when it loads the configuration. This machine has no key in /etc.
    let key = dir.join("secrets.key");
    std::fs::write(&key, "11".repeat(32)).expect("writes");
    let path = dir.join(format!("metad-{id}.toml"));
    std::fs::write(&path, text.replace("/etc/holdfast/secrets.key", &key.to_string_lossy())).expect("writes");
    let flags = Flags { config: Some(path), ..Flags::default() };
    Config::load(flags).unwrap_or_else(|error| panic!("node {id}: {error}"))
}

#[test]
fn the_configurations_that_setup_makes_describe_one_cluster() {
    let nodes = ["meta1.example.net", "meta2.example.net", "10.0.0.3"].map(str::to_owned);
    let configs: Vec<_> = (1..=3).map(|id| load(id, &nodes)).collect();
    for (config, id) in configs.iter().zip(1_u64..) {
        assert_eq!((config.id, config.peers.len(), config.sync), (id, 3, true));
        assert_eq!(config.peers, configs[0].peers);
        assert_eq!(config.advertise, config.peers[&id]);
        assert!(config.tls.is_some(), "nodes on a network need TLS");
        assert_eq!(config.init, id == 1, "exactly one node has --init");
    }
}

#[test]
fn the_package_adds_its_type_to_updatedb_once_and_removes_only_what_it_has_added() {
    let file = process::scratch_dir("updatedb").join("updatedb.conf");
    let after = |action: &str, text: &str| {
        std::fs::write(&file, text).expect("writes");
        let mut script = Command::new(deploy().join("config/updatedb.sh"));
        script.arg(action).arg(&file);
        process::run(script).ok(action);
        std::fs::read_to_string(&file).expect("reads")
    };
    for original in ["# PRUNEFS=\"x\"\nPRUNEFS=\"nfs afs\"\n", "PRUNEFS = \"nfs afs\"\nPRUNEPATHS = \"/tmp\"\n"] {
        let added = after("add", original);
        assert!(added.contains("\"fuse.holdfast nfs afs\"\n"), "{added}");
        assert_eq!(after("add", &added), added);
        assert_eq!(after("remove", &added), original);
        let opted_out = added.replace("fuse.holdfast ", "");
        assert_eq!(after("add", &opted_out), opted_out);
    }
    let by_administrator = "PRUNEFS=\"nfs fuse.holdfast\"\n";
    assert_eq!(after("add", by_administrator), by_administrator);
    assert_eq!(after("remove", by_administrator), by_administrator);
}

#[test]
fn systemd_finds_nothing_wrong_in_the_units() {
    let version = Command::new("systemd-analyze").arg("--version").output().expect("systemd-analyze: install systemd");
    assert!(version.status.success());
    let dir = process::scratch_dir("units");
    let bin = process::bin_dir().to_string_lossy().into_owned();
    let services = ["metad.service", "holdfast@.service", "holdfast-gateway@.service", "holdfast-webdav@.service"];
    for name in services.into_iter().chain([
        "holdfast-cache@.service",
        "holdfast-upkeep.service",
        "holdfast-snapshot@.service",
        "holdfast-snapshot@.timer",
    ]) {
        let unit = std::fs::read_to_string(deploy().join("systemd").join(name)).expect("unit");
        // systemd-analyze needs existing programs. The package installs them in /usr/bin.
        std::fs::write(
            dir.join(name),
            unit.replace("/usr/bin/metad", &format!("{bin}/metad"))
                .replace("/usr/bin/holdfast", &format!("{bin}/holdfast")),
        )
        .expect("copy of a unit");
        let said = Command::new("systemd-analyze").arg("verify").arg(dir.join(name)).output().expect("systemd-analyze");
        let complaints = String::from_utf8_lossy(&said.stderr).into_owned();
        // systemd-analyze also complains about other units of this machine. Only ours count.
        let ours: Vec<_> =
            complaints.lines().filter(|line| line.contains("metad") || line.contains("holdfast")).collect();
        assert!(ours.is_empty(), "{name}: {ours:?}");
    }
}

#[test]
fn each_alert_fires_by_its_cause_and_not_before() {
    let rules = deploy().join("monitoring/holdfast.rules.test.yml");
    let checked = Command::new("promtool").args(["test", "rules"]).arg(rules).output();
    let checked = checked.expect("promtool: install prometheus");
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&[checked.stdout, checked.stderr].concat()));
}

/// All names of metrics in a text, without the suffixes of histograms.
fn metrics_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let ours = words.filter(|word| ["holdfast_metad_", "holdfast_mount_"].iter().any(|start| word.starts_with(start)));
    ours.map(|word| {
        let part = ["_bucket", "_count", "_sum"].iter().find_map(|end| word.strip_suffix(end));
        part.unwrap_or(word).to_owned()
    })
    .collect()
}

#[test]
fn rules_and_dashboard_ask_for_metrics_that_there_are() {
    let read =
        |path: PathBuf| std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let root = deploy().join("..");
    let known =
        metrics_in(&(read(root.join("metad/src/metrics.rs")) + &read(root.join("client/common/src/metrics.rs"))));
    let tested = metrics_in(&read(deploy().join("monitoring/holdfast.rules.test.yml")));
    let rules = metrics_in(&read(deploy().join("monitoring/holdfast.rules.yml")));
    let dashboard = metrics_in(&read(deploy().join("monitoring/holdfast.dashboard.json")));
    assert!(rules.len() > 10 && dashboard.len() > 10);
    for name in rules.union(&dashboard) {
        assert!(known.contains(name), "a rule or the dashboard uses {name}, which no program exports");
    }
    assert!(rules.is_subset(&tested), "holdfast.rules.test.yml does not test {:?}", rules.difference(&tested));
}

#[test]
fn the_metad_unit_is_hardened() {
    let Ok(unit) = std::fs::read_to_string(deploy().join("systemd/metad.service")) else { panic!("no unit") };
    for line in
        ["Type=notify", "WatchdogSec=", "Restart=", "User=holdfast", "StateDirectory=holdfast", "NoNewPrivileges=yes"]
    {
        assert!(unit.contains(line), "metad.service lacks {line}");
    }
    let checked = Command::new("systemd-analyze")
        .args(["security", "--offline=true", "--threshold=30"])
        .arg(deploy().join("systemd/metad.service"))
        .output();
    if let Ok(checked) = checked {
        let verdict = String::from_utf8_lossy(&checked.stdout).lines().last().unwrap_or_default().to_string();
        assert!(checked.status.success(), "{verdict}");
    }
}
