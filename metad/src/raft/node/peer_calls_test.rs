//! Tests of raft/node/peer_calls, with a follower whose disk the test holds back.

use super::*;
use crate::error::Fatal;
use crate::identity::Identity;
use crate::raft::node::start::{RaftOptions, RunningRaft, start};
use crate::raft::node::timing::Timing;
use crate::raft::peers::channel::{Caller, ClusterCell};
use crate::raft::peers::dial::Dial;
use crate::raft::state::snapshot::SnapshotFile;
use crate::raft::state::state_machine::NodeStore;
use crate::raft::types::{Entry, LogId, Payload, SnapshotMeta, StoredMembership};
use crate::raft::wal::log_flush::{FlushEnd, FlushWatch};
use crate::store::durable::DurableOptions;
use parking_lot::Mutex;
use std::path::Path;
use std::time::Duration;

/// None: flushes end at once.
#[derive(Default)]
struct Disk(Mutex<Option<Vec<FlushEnd>>>);

impl FlushWatch for Disk {
    fn synced(&self) {}
    fn started(&self) {}
    fn ended(&self, end: FlushEnd) {
        if let Some(held) = &mut *self.0.lock() {
            return held.push(end);
        }
        end.complete();
    }
}

async fn follower(dir: &Path, disk: Arc<Disk>) -> RunningRaft {
    let store = Identity::open(dir, 2).expect("an identity").store();
    let options = RaftOptions {
        id: 2,
        dir: dir.to_owned(),
        addrs: [].into(),
        caller: Caller { node: 2, cluster: ClusterCell::new(None), store, target: None },
        dial: Dial::default(),
        timing: Timing { heartbeat_ms: 50, election_min_ms: 150, election_max_ms: 250 },
        sync: true,
        flush_watch: Some(disk),
        log_chunk_bytes: 1 << 20,
        snapshot_frame_bytes: 1 << 10,
        admission_pending: true,
        skip_entry: None,
        witness: Arc::new(|_, _, _| ()),
        own_thread: false,
        fatal: Fatal::default(),
    };
    let state = NodeStore::open(&dir.join("image"), DurableOptions::default()).expect("a state");
    start(options, Arc::new(state)).await.expect("starts")
}

#[tokio::test]
async fn a_snapshot_of_known_entries_is_acknowledged_only_when_they_are_synced() {
    let (dir, disk) = (tempfile::tempdir().expect("a directory"), Arc::<Disk>::default());
    let raft = follower(dir.path(), disk.clone()).await;
    let (node, vote) = (raft.node.clone(), Vote::new_committed(1, 1));
    let id = |index| LogId { leader_id: vote.leader_id, index };
    let append = |index: u64| {
        let (prev_log_id, entry) = (index.checked_sub(1).map(id), Entry { log_id: id(index), payload: Payload::Blank });
        node.raft.append_entries(AppendRequest {
            vote,
            prev_log_id,
            entries: vec![entry],
            leader_commit: Some(id(index)),
        })
    };
    append(0).await.expect("appends");
    *disk.0.lock() = Some(Vec::new());
    let moment = Duration::from_millis(300);
    assert!(tokio::time::timeout(moment, append(1)).await.is_err());

    let meta = SnapshotMeta { last_log_id: Some(id(1)), last_membership: StoredMembership::default() };
    let snapshot = SnapshotFile::open(Path::new("/dev/null")).expect("opens");
    let mut taken = Box::pin(node.take_snapshot(vote, Snapshot { meta, snapshot }));
    let early = tokio::time::timeout(moment, &mut taken).await;
    let held = disk.0.lock().take();
    held.into_iter().flatten().for_each(FlushEnd::complete);
    assert!(early.is_err(), "acknowledged while the disk has not synced");
    assert_eq!(taken.await.expect("is taken"), vote);
    raft.stop().await;
}
