//! Nothing needs memory in proportion to the number of files, and a large state is not written again for each stretch
//! of log. HOLDFAST_FILES sets the number of files.

mod commands;

use holdfast_proto::pb::{self, admin_client::AdminClient};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::crowd::{self, varied::Tree};
use holdfast_tests::{admin, process};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;

const MIB: u64 = 1 << 20;
const MEMORY_MIB: u64 = 256;
const VALUE_BYTES: usize = 60_000;

fn cluster(node_count: u64, setting: &str, value: u64) -> Cluster {
    let env = vec![(format!("HOLDFAST_METAD_{setting}"), value.to_string())];
    Cluster::start_as(Shape { node_count, env, ..Shape::without_sync() })
}

fn status(cluster: &Cluster, id: u64) -> pb::NodeStatus {
    process::wait_for("the node's status", || cluster.status(id).ok())
}

/// Sets one large attribute for each number, of one of the first thousand inodes. Many bytes cost little time that way.
fn set_attributes(meta: &str, numbers: impl Iterator<Item = usize>, mut fill: impl FnMut(&mut [u8])) {
    crowd::with_client(meta, |client| async move {
        for number in numbers {
            let mut value = vec![0; VALUE_BYTES];
            fill(&mut value);
            let (ino, name) = (1 + number as u64 % 1000, format!("user.{number}").into());
            let op = pb::SetXattrOp { ino, name, value: value.into(), flags: 0 };
            client.mutate(&pb::Creds::default(), op).await.expect("sets");
        }
        client.close_session().await.expect("closes");
    });
}

fn set_noise(meta: &str, numbers: impl Iterator<Item = usize>) {
    let mut random = StdRng::seed_from_u64(1);
    set_attributes(meta, numbers, |value| random.fill_bytes(value));
}

#[test]
fn a_node_keeps_to_its_memory_and_its_checkpoint_is_small() {
    let files = process::env_number("HOLDFAST_FILES", 1000) as usize;
    let cluster = cluster(1, "MEMORY_MIB", MEMORY_MIB);
    let meta = cluster.format("v");
    let tree = Tree::new(&meta, "made", files);
    tree.make(0..files);
    tree.clone_to("clone");
    let bytes_a_file = admin::checkpoint(&cluster.node(1).addr()).0.bytes / (2 * files as u64);
    assert!(bytes_a_file < 75, "a checkpoint takes {bytes_a_file} bytes a file");
    tree.stat((0..files).step_by(files / 100));
    verify_within_memory(&cluster, &meta);
}

#[test]
fn a_node_holds_more_bytes_of_large_records_than_it_has_memory() {
    let cluster = cluster(1, "MEMORY_MIB", MEMORY_MIB);
    let meta = cluster.format("v");
    crowd::make(&meta, 1, 0..1000);
    set_attributes(&meta, 0..(MEMORY_MIB * MIB) as usize * 9 / 8 / VALUE_BYTES, |_| ());
    verify_within_memory(&cluster, &meta);
}

fn verify_within_memory(cluster: &Cluster, meta: &str) {
    cluster.holdfast(&["cluster", "verify", meta]).ok("verify");
    let peak_mib = process::status_kib(cluster.pid(1).expect("runs"), "VmHWM:") >> 10;
    process::report(&format!("the node took {peak_mib} MiB of {MEMORY_MIB}"));
    assert!(peak_mib < MEMORY_MIB, "the node took {peak_mib} MiB");
}

/// Writes 1 MiB of log at a time, and hardly changes the state, until the logs of these nodes are cut beyond their
/// checkpoints and beyond log index `past`.
fn load_until_cut(cluster: &Cluster, meta: &str, ids: &[u64], past: u64) {
    process::wait_for("logs that are cut", || {
        let statuses: Vec<_> = ids.iter().map(|id| status(cluster, *id)).collect();
        if statuses.iter().any(|status| status.log_bytes < 9 * MIB) {
            set_noise(meta, [0; 17].into_iter());
        }
        statuses.iter().all(|status| status.purged > status.checkpoint.max(past)).then_some(())
    });
}

#[test]
fn journals_stand_in_for_the_log_of_a_large_state() {
    let cluster = cluster(3, "CHECKPOINT_LOG_MIB", 1);
    let meta = cluster.format("v");
    crowd::make(&meta, 1, 0..90);
    // Large is more than four times `checkpoint-log-mib`.
    set_noise(&meta, 0..90);
    cluster.holdfast(&["cluster", "checkpoint", &meta]).ok("checkpoint");
    load_until_cut(&cluster, &meta, &cluster.ids(), 0);
    let node = cluster.follower();
    let before = status(&cluster, node);
    assert!(before.checkpoint_bytes > 4 * MIB, "{before:?}");

    cluster.kill(node);
    cluster.bring_back(&[node]);
    assert_eq!(status(&cluster, node).checkpoint, before.checkpoint, "a start makes no checkpoint");

    cluster.kill(node);
    std::fs::remove_dir_all(cluster.node(node).data_dir().join("image")).expect("removes");
    cluster.bring_back(&[node]);
    cluster.verify();
    let said = cluster.node(node).log();
    assert!(said.contains("from a checkpoint and its journals") && !said.contains("joins again"), "{said}");

    // No checkpoint reaches the leader's log, so the leader makes one for the node that was away.
    cluster.kill(node);
    let (others, away_at) = (cluster.running(), status(&cluster, cluster.leader()).last_log);
    load_until_cut(&cluster, &meta, &others, away_at);
    cluster.bring_back(&[node]);
    assert!(status(&cluster, node).checkpoint > away_at);
}

#[test]
fn a_node_lets_go_of_its_state_when_the_client_of_a_verification_leaves() {
    let cluster = cluster(1, "MEMORY_MIB", MEMORY_MIB);
    let meta = cluster.format("v");
    admin::runtime().block_on(async {
        let mut admin = AdminClient::connect(format!("http://{}", cluster.node(1).addr())).await.expect("connects");
        let (steps, sent) = futures::channel::mpsc::unbounded();
        steps.unbounded_send(pb::VerifyStep::default()).expect("sends");
        let mut progress = admin.verify_in_turn(sent).await.expect("begins").into_inner();
        let held = progress.message().await.expect("holds").expect("says so");
        assert!(held.applied > 0 && held.reply.is_none());
        assert!(admin.verify(pb::VerifyRequest::default()).await.is_err(), "one at a time");
        // The image goes on beside the state that is held.
        tokio::task::block_in_place(|| crowd::make(&meta, 1, 0..10));
        assert!(admin.checkpoint(pb::CheckpointRequest {}).await.expect("makes one").get_ref().index > held.applied);
    });
    process::wait_for("the end of the verification", || cluster.node(1).log().find("its caller is gone"));
}

#[test]
fn a_large_state_keeps_one_checkpoint_also_if_its_log_is_short() {
    let cluster = cluster(1, "CHECKPOINT_LOG_MIB", 1);
    let (meta, node) = (cluster.format("v"), cluster.node(1));
    crowd::make(&meta, 1, 0..90);
    set_noise(&meta, 0..90);
    let older = admin::checkpoint(&node.addr()).0.index;
    crowd::make(&meta, 1, 90..91);
    let path = node.data_dir().join(format!("checkpoint/{older:020}.ckpt"));
    assert!(path.exists() || status(&cluster, 1).checkpoint > older);
    admin::checkpoint(&node.addr());
    process::wait_for("the older checkpoint to go", || (!path.exists()).then_some(()));

    cluster.kill(1);
    std::fs::remove_dir_all(node.data_dir().join("image")).expect("removes");
    cluster.bring_back(&[1]);
    assert_eq!(crowd::count(&meta, 1), 91);
}

#[test]
fn the_files_of_old_checkpoints_and_of_the_log_are_shortened_before_they_are_closed() {
    let env = vec![("HOLDFAST_METAD_CHECKPOINT_LOG_MIB".to_owned(), "5".to_owned())];
    let cluster = Cluster::start_as(Shape { node_count: 1, env, ..Shape::default() });
    let meta = cluster.format("v");
    crowd::make(&meta, 1, 0..100);
    let write = || {
        set_noise(&meta, 0..100);
        admin::checkpoint(&cluster.node(1).addr());
    };
    write();
    // Such a handle shows the length of a removed file, and is no reader.
    let watch = |path| File::options().read(true).custom_flags(libc::O_PATH).open(path).ok();
    let len = |file: &File| file.metadata().expect("has a length").len();
    let large = ["wal", "checkpoint"].map(|part| {
        let entries = std::fs::read_dir(cluster.node(1).data_dir().join(part)).expect("lists").flatten();
        entries.filter_map(|entry| watch(entry.path())).max_by_key(len).expect("a file")
    });
    process::wait_for("both files to be empty", || {
        write();
        large.iter().all(|file| len(file) == 0).then_some(())
    });
}

#[test]
fn many_small_journals_are_joined() {
    let cluster = cluster(1, "MEMORY_MIB", MEMORY_MIB);
    let meta = cluster.format("v");
    let journals_count = || std::fs::read_dir(cluster.node(1).data_dir().join("checkpoint")).expect("lists").count();
    for number in 0..70 {
        crowd::make(&meta, 1, number..number + 1);
        // It writes a journal.
        cluster.verify();
    }
    process::wait_for("journals to be joined", || (journals_count() <= 64).then_some(()));
    assert_eq!(status(&cluster, 1).checkpoint, 0);

    admin::checkpoint(&cluster.node(1).addr());
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.node(1).data_dir().join("image")).expect("removes");
    cluster.bring_back(&[1]);
    assert_eq!(crowd::count(&meta, 1), 70);
    assert!(!cluster.node(1).log().contains("copies the image"), "the checkpoint comes from the journals");
}
