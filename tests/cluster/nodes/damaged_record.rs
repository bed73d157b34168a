//! A node that cannot decode a record of its state stops, and gives no answer from it.

use bytes::Bytes;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::pb;
use holdfast_rules::store::keys;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::damage::{VOLUME, damage};
use holdfast_tests::mount::Mount;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

#[test]
fn a_query_that_meets_a_damaged_inode_stops_the_node() {
    let cluster = Cluster::start_as(Shape { node_count: 1, unverified: true, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    fs::write(mount.path("f"), b"").unwrap();
    let ino = fs::metadata(mount.path("f")).unwrap().ino();
    mount.umount_when_idle();
    damage(&cluster, |txn| txn.put_bytes(&keys::inode(VOLUME, ino), Bytes::from_static(&[1, 2, 3])));

    let url: MetaUrl = meta.parse().expect("a URL");
    let config = MetaConfig { op_deadline: Duration::from_secs(8), ..MetaConfig::new(&url, None) };
    let is_answered = tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = MetaClient::connect(config).await.expect("connects");
        client.open_session("v", "test", "none").await.expect("opens");
        client.query(&pb::Creds::default(), pb::GetattrQuery { ino }).await.is_ok()
    });

    assert!(!is_answered);
    assert_eq!(cluster.wait_ended(1), Some(1));
    let log = cluster.node(1).log();
    assert!(log.contains("this node stops"), "{log}");
}
