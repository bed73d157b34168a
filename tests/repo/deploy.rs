//! Checks the files in deploy/ for operators: metad accepts the configurations, and alerts use metrics that exist.

use holdfast_admin::setup;
use holdfast_tests::files::write_key;
use holdfast_tests::process;
use metad::config::{Config, Flags};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").join("deploy")
}

/// Loads the configuration that `holdfast setup` makes for node `id`.
fn load(id: usize, nodes: &[String]) -> Config {
    let text = setup::configuration(id, nodes).expect("nodes");
    let dir = process::scratch_dir("configuration");
    // metad reads the key when it loads the configuration. This machine has no key in /etc.
    let key = dir.join("secrets.key");
    write_key(&key, "11".repeat(32));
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
