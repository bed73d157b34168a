//! A log entry that no node can apply stops every node, again at each start, until the operator makes them skip it.

use bytes::Bytes;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::{ROOT_INO, pb};
use holdfast_rules::store::keys;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::damage::{VOLUME, damage};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// Removes a name without a lookup, as no mount does.
async fn unlink(meta: &str, name: &'static str) -> Result<(), String> {
    let url = MetaUrl::from_arg_or_env(Some(meta)).expect("META");
    let config = MetaConfig { op_deadline: Duration::from_secs(3), ..MetaConfig::new(&url, None) };
    let client = MetaClient::connect(config).await.map_err(|error| error.to_string())?;
    let volume = url.volume().expect("a volume");
    client.open_session(volume, "test", "none").await.map_err(|error| error.to_string())?;
    let op = pb::UnlinkOp { parent: ROOT_INO, name: Bytes::from_static(name.as_bytes()), ..Default::default() };
    client.mutate(&pb::Creds::default(), op).await.map(drop).map_err(|error| error.to_string())
}

#[test]
fn past_an_entry_that_stops_every_node_the_operator_gets_the_cluster_by_its_index() {
    let cluster = Cluster::start();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    fs::write(mount.path("kept"), b"kept").unwrap();
    fs::write(mount.path("lost"), b"lost").unwrap();
    let ino = fs::metadata(mount.path("lost")).unwrap().ino();
    mount.umount_when_idle();
    damage(&cluster, |txn| txn.delete(&keys::inode(VOLUME, ino)));

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    runtime.block_on(unlink(&meta, "lost")).expect_err("no node can answer");
    // The third node stops only if it has heard that the entry is committed.
    process::wait_for("two nodes to stop", || (cluster.running().len() <= 1).then_some(()));

    let stopped: Vec<u64> = cluster.ids().into_iter().filter(|id| !cluster.is_running(*id)).collect();
    let log = cluster.node(stopped[0]).log();
    let index = log.split("apply log entry ").nth(1).and_then(|rest| rest.split(':').next()).expect("is named");
    assert!(log.contains("--skip-entry"), "{log}");

    // After a plain restart, they stop at the same entry.
    for &id in &stopped {
        cluster.reap(id);
        cluster.start_node(id);
    }
    process::wait_for("two nodes to stop again", || (cluster.running().len() <= 1).then_some(()));
    cluster.ids().into_iter().for_each(|id| match cluster.is_running(id) {
        true => drop(cluster.terminate(id)),
        false => cluster.reap(id),
    });
    cluster.ids().into_iter().for_each(|id| cluster.start_node_with(id, &["--skip-entry", index]));
    cluster.wait_ready();
    // A follower is ready before it has applied the entry.
    let has_skipped = |id| cluster.node(id).log().contains("skips a log entry");
    process::wait_for("every node to skip the entry", || cluster.ids().into_iter().all(has_skipped).then_some(()));
    cluster.holdfast(&["fsck", &meta, "--repair"]).ok("holdfast fsck --repair");
    // As docs/operate/failures.md says: after a successful verification the nodes can start without the option.
    cluster.holdfast(&["cluster", "verify", &meta]).ok("holdfast cluster verify");
    for id in cluster.ids() {
        cluster.kill(id);
        cluster.start_node(id);
    }
    cluster.wait_ready();
    mount.try_again(&meta, &[]).ok("holdfast mount");
    assert_eq!(fs::read(mount.path("kept")).unwrap(), b"kept");
    fs::write(mount.path("new"), b"new").unwrap();
}
