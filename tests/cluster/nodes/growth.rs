//! Clients that were started with the only node of a cluster go on when the cluster has grown, and that node is gone.

use crate::pods::Driver;
use holdfast_proto::pb;
use holdfast_proto::pb::meta_client::MetaClient;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::gateway::Gateway;
use holdfast_tests::mount::Mount;
use holdfast_tests::{admin, process};
use holdfast_volume::{Options, Volume};
use std::fs;

/// A cluster of node 1 with the volume `v`, and the META that names only that node.
pub fn alone(node_count: u64) -> (Cluster, String) {
    let cluster = Cluster::start_as(Shape { node_count, founders: Some(1), ..Shape::without_sync() });
    cluster.format("v");
    let meta = only(&cluster, 1);
    (cluster, meta)
}

pub fn only(cluster: &Cluster, id: u64) -> String {
    format!("holdfast://{}/v", cluster.node(id).addr())
}

/// Adds all other nodes.
pub fn grow(cluster: &Cluster) {
    for node in &cluster.nodes[1..] {
        cluster.start_node(node.id);
        cluster.holdfast(&["cluster", "add", &only(cluster, 1), &format!("{}={}", node.id, node.addr())]).ok("add");
    }
    cluster.wait_voters();
}

#[test]
fn mounts_gateways_and_programs_outlive_the_first_node() {
    let (cluster, meta) = alone(3);
    let (mount, gateway) = (Mount::start(&meta), Gateway::webdav(&meta, &[]));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let volume = runtime.block_on(Volume::open(Options::new(&meta).expect("META"))).expect("opens");
    grow(&cluster);
    cluster.kill(1);
    fs::write(mount.path("by-mount"), "1").expect("the mount finds the new nodes");
    assert_eq!(gateway.ask("GET /by-mount", &[]).is(200).body, "1");
    runtime.block_on(volume.write("by-program", "2")).expect("the library finds the new nodes");
    runtime.block_on(volume.close()).expect("closes");
    assert_eq!(fs::read(mount.path("by-program")).expect("reads"), b"2");
}

#[test]
fn the_csi_controller_opens_a_volume_after_the_first_node_is_gone() {
    let (cluster, meta) = alone(3);
    cluster.format("other");
    let driver = Driver::start(&meta);
    driver.create("before", 1 << 20).expect("a claim");
    grow(&cluster);
    cluster.kill(1);
    driver.create_in(&[("volume", "other")], "after", 1 << 20).expect("a claim in a volume that was not open");
}

#[test]
fn a_backup_that_follows_outlives_the_first_node() {
    let (cluster, meta) = alone(3);
    let (log, mut command) = (cluster.dir.join("backup.log"), process::command("holdfast"));
    let file = fs::File::create(&log).expect("a log");
    command.args(["backup", &meta, "--follow"]).stdout(file.try_clone().expect("dup")).stderr(file);
    let mut backup = process::spawn(command).expect("starts");
    let made = |count| (fs::read_to_string(&log).ok()?.matches("following all changes").count() >= count).then_some(());
    process::wait_for("the first backup", || made(1));
    grow(&cluster);
    cluster.kill(1);
    let meta = cluster.meta("v");
    fs::write(Mount::start(&meta).path("after"), "kept").expect("writes");
    process::wait_for("a backup from another node", || made(2));
    process::signal(backup.id(), libc::SIGTERM);
    assert!(backup.wait().expect("ends").success());
    cluster.holdfast(&["restore", &meta, "--as", "copy"]).ok("restore");
    assert_eq!(fs::read(Mount::start(&cluster.meta("copy")).path("after")).expect("reads"), b"kept");
}

#[test]
fn the_next_server_of_a_mount_knows_the_members_and_the_cluster() {
    let (cluster, meta) = alone(2);
    let mount = Mount::start_lasting(&meta, &[]);
    fs::write(mount.path("f"), "ours").expect("writes");
    grow(&cluster);
    cluster.holdfast(&["cluster", "remove", &meta, "1", "--yes"]).ok("remove");
    cluster.kill(1);
    mount.remount(&[]).ok("a remount whose META names only a dead node");
    mount.kill_and_wait();
    // Another cluster with a volume of the same name takes the only address in META.
    cluster.wipe(1);
    cluster.start_node(1);
    let bucket = cluster.bucket("other").to_string_lossy().into_owned();
    cluster.holdfast(&["format", &meta, "--storage", "file", "--bucket", &bucket, "--no-sync"]).ok("format");
    mount.kill_and_wait();
    mount.remount(&[]).ok("a remount whose META names only another cluster");
    fs::write(mount.path("g"), "ours too").expect("writes");
    assert_eq!(fs::read(Mount::start(&only(&cluster, 2)).path("g")).expect("reads"), b"ours too");
    cluster.kill(1);
}

/// Opens a stream to a node, runs `change`, and returns the reason with which the node ends the stream.
pub fn end_of_stream(addr: &str, hello: pb::Hello, change: impl FnOnce()) -> String {
    let (frames, sent) = futures::channel::mpsc::unbounded();
    frames.unbounded_send(pb::ClientFrame { hello: Some(hello), ..Default::default() }).expect("queues");
    let mut inbound = admin::runtime().block_on(async {
        let mut client = MetaClient::connect(format!("http://{addr}")).await.expect("connects");
        let mut inbound = client.attach(sent).await.expect("attaches").into_inner();
        inbound.message().await.expect("a welcome");
        inbound
    });
    change();
    let ended = async { tokio::time::timeout(std::time::Duration::from_secs(60), inbound.message()).await };
    let status = admin::runtime().block_on(ended).expect("the stream ends").expect_err("with a reason");
    status.message().to_owned()
}
