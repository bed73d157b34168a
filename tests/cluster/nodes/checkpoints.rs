//! Checkpoints on real nodes: they bound the length of the log, and they restore lost state.

use holdfast_proto::pb;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::{crowd, process};
use libc::{EAGAIN, LOCK_EX, LOCK_NB, LOCK_UN};
use std::fs;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

const MIB: u64 = 1 << 20;
/// Files that `load_until` creates and removes in each round.
const STEP: usize = 3_000;

fn cluster() -> Cluster {
    // The smallest value that the setting allows.
    let env = vec![("HOLDFAST_METAD_CHECKPOINT_LOG_MIB".to_owned(), "1".to_owned())];
    Cluster::start_as(Shape { no_sync: true, env, ..Shape::default() })
}

fn status(cluster: &Cluster, id: u64) -> pb::NodeStatus {
    process::wait_for("the node's status", || cluster.status(id).ok())
}

/// Loads the cluster until node `id` has a checkpoint at `index` or later. Leaves no files.
fn load_until(cluster: &Cluster, meta: &str, id: u64, index: u64) {
    while status(cluster, id).checkpoint < index {
        crowd::make(meta, 1, 0..STEP);
        crowd::remove(meta, 1, 0..STEP);
    }
}

fn checkpoint_files(cluster: &Cluster, id: u64) -> Vec<PathBuf> {
    let files = fs::read_dir(cluster.node(id).data_dir().join("checkpoint")).expect("lists");
    let mut files: Vec<PathBuf> = files.map(|file| file.expect("lists").path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "ckpt"));
    files.sort();
    files
}

fn cut(path: &Path) {
    let bytes = fs::read(path).expect("reads");
    fs::write(path, &bytes[..bytes.len() / 2]).expect("cuts");
}

/// Kills node `id`, runs `meanwhile`, and restarts the node until it has caught up. Returns its log since then.
fn restart_after(cluster: &Cluster, id: u64, meanwhile: impl FnOnce()) -> String {
    cluster.kill(id);
    let before = cluster.node(id).log().len();
    meanwhile();
    cluster.bring_back(&[id]);
    cluster.verify();
    cluster.node(id).log()[before..].to_owned()
}

#[test]
fn they_bound_the_log_and_bring_back_what_a_node_lost() {
    let cluster = cluster();
    let meta = cluster.format("v");
    crowd::make(&meta, 1, 10_000..11_500);
    let leader = cluster.leader();
    let node = cluster.ids().into_iter().find(|id| *id != leader).expect("a follower");

    load_until(&cluster, &meta, node, 1);
    let first = status(&cluster, node).checkpoint;
    load_until(&cluster, &meta, node, first + 1);
    let second = status(&cluster, node).checkpoint;
    load_until(&cluster, &meta, node, second + 1);
    for id in cluster.ids() {
        process::wait_for("the log to be purged up to the older checkpoint", || {
            let [older, _] = &checkpoint_files(&cluster, id)[..] else { return None };
            let index: u64 = older.file_stem()?.to_str()?.parse().ok()?;
            (cluster.status(id).ok()?.purged >= index).then_some(())
        });
    }

    let said = cluster.holdfast(&["cluster", "checkpoint", &meta]).ok("cluster checkpoint").stdout;
    assert!(
        cluster.ids().into_iter().all(|id| said.contains(&format!("node {id}: checkpoint at log index"))),
        "{said}"
    );
    // A node looks once a second whether a checkpoint is due, so an interval under load can have any length. The log
    // now has at most two idle ones (1 MiB, or the size of the state), and one incomplete file.
    for id in cluster.ids() {
        process::wait_for("the log's files to be removed", || {
            let status = cluster.status(id).ok()?;
            (status.log_bytes < 3 * (MIB + status.checkpoint_bytes)).then_some(())
        });
    }

    // Without the image, the state comes from the checkpoint: the log does not reach back far enough.
    let said = restart_after(&cluster, node, || {
        fs::remove_dir_all(cluster.node(node).data_dir().join("image")).expect("removes")
    });
    assert!(said.contains("loaded the state from a checkpoint"), "{said}");

    // The newest checkpoint is damaged too: the older one must serve.
    let said = restart_after(&cluster, node, || {
        fs::remove_dir_all(cluster.node(node).data_dir().join("image")).expect("removes");
        cut(checkpoint_files(&cluster, node).last().expect("is there"));
    });
    assert!(said.contains("a checkpoint is damaged") && said.contains("loaded the state from a checkpoint"), "{said}");

    // No image and no checkpoint: the rest of the log is useless, and the node joins again as new.
    let said = restart_after(&cluster, node, || {
        fs::remove_dir_all(cluster.node(node).data_dir().join("image")).expect("removes");
        checkpoint_files(&cluster, node).iter().for_each(|path| fs::remove_file(path).expect("removes"));
    });
    assert!(said.contains("the state is lost") && said.contains("joins again as new"), "{said}");
    assert_eq!(crowd::count(&meta, 1), 1_500);
}

#[test]
fn a_node_that_was_away_for_long_gets_the_leaders_and_takes_up_a_transfer_that_broke_off() {
    let cluster = cluster();
    let meta = cluster.format("v");
    crowd::make(&meta, 1, 10_000..11_500);
    let (here, there) = (Mount::start(&meta), Mount::start(&meta));
    let (locked, unlinked) = (here.path("locked"), here.path("unlinked"));
    [&locked, &unlinked].into_iter().for_each(|path| fs::write(path, b"").expect("makes"));
    let holder = Locker::new(&[&locked]);
    assert_eq!(holder.flock(LOCK_EX), Ok(()));
    let orphan = Locker::new(&[&unlinked]);
    orphan.run(|files| files[0].write_all(b"still here").expect("writes"));
    fs::remove_file(&unlinked).expect("unlinks");
    let leader = cluster.leader();
    let node = cluster.ids().into_iter().find(|id| *id != leader).expect("a follower");
    let said = restart_after(&cluster, node, || {
        // The others purge the entries that this node needs next: up to the last checkpoint but one.
        let away_at = status(&cluster, leader).last_log;
        let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != node).collect();
        for _ in 0..2 {
            crowd::make(&meta, 1, 0..100);
            crowd::remove(&meta, 1, 0..100);
            // It fails for the node that is away.
            let said = cluster.holdfast(&["cluster", "checkpoint", &meta]).stdout;
            assert!(others.iter().all(|id| said.contains(&format!("node {id}: checkpoint at"))), "{said}");
        }
        process::wait_for("the others to purge their logs", || {
            others.iter().all(|id| status(&cluster, *id).purged > away_at).then_some(())
        });
        let leader = cluster.leader();
        // The node already has the first part of the checkpoint that the leader will send.
        let newest = checkpoint_files(&cluster, leader).pop().expect("is there");
        let (index, bytes) =
            (newest.file_stem().expect("name").to_string_lossy().into_owned(), fs::read(&newest).expect("reads"));
        let part = cluster.node(node).data_dir().join(format!("checkpoint/receive-{index}-{}.part", bytes.len()));
        fs::write(part, &bytes[..bytes.len() - 100]).expect("writes");
    });
    let taken_up = said.lines().find(|line| line.contains("receives a checkpoint")).unwrap_or_else(|| panic!("{said}"));
    assert!(!taken_up.contains("bytes=0 "), "the transfer started again from 0: {taken_up}");
    assert!(said.contains("loaded the state from a checkpoint"), "{said}");
    let left = fs::read_dir(cluster.node(node).data_dir().join("checkpoint")).expect("lists");
    let parts = left.filter(|file| file.as_ref().expect("lists").file_name().to_string_lossy().ends_with(".part"));
    assert_eq!(parts.count(), 0);
    // The received state must be complete: locks, open files without a name, and clients' unfinished requests.
    cluster.holdfast(&["cluster", "transfer-leader", &meta, "--to", &node.to_string()]).ok("transfer");
    let other = Locker::new(&[&there.path("locked")]);
    assert_eq!(other.flock(LOCK_EX | LOCK_NB), Err(EAGAIN));
    orphan.run(|files| {
        let mut content = String::new();
        files[0].seek(SeekFrom::Start(0)).and_then(|_| files[0].read_to_string(&mut content)).expect("reads");
        assert_eq!(content, "still here");
    });
    assert_eq!((holder.flock(LOCK_UN), other.flock(LOCK_EX | LOCK_NB)), (Ok(()), Ok(())));
    assert_eq!(crowd::count(&meta, 1), 1_501);
}
