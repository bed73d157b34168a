//! Tests of raft/node/peer_calls, with a follower whose disk or state machine the test holds back.

use super::*;
use crate::error::Fatal;
use crate::identity::Identity;
use crate::raft::node::start::{RaftOptions, RunningRaft, start};
use crate::raft::node::timing::Timing;
use crate::raft::peers::channel::{Caller, ClusterCell};
use crate::raft::peers::dial::Dial;
use crate::raft::state::snapshot::SnapshotFile;
use crate::raft::state::state_machine::{NodeStore, Witness};
use crate::raft::types::{Command, Entry, LogId, Payload, SnapshotMeta, StoredMembership, VoteQuestion};
use crate::raft::wal::log_flush::{FlushEnd, FlushWatch};
use crate::store::durable::DurableOptions;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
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

async fn follower(dir: &Path, disk: Arc<Disk>, witness: Witness) -> RunningRaft {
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
        witness,
        own_thread: false,
        fatal: Fatal::default(),
    };
    let state = NodeStore::open(&dir.join("image"), DurableOptions::default()).expect("a state");
    start(options, Arc::new(state)).await.expect("starts")
}

#[tokio::test]
async fn a_snapshot_of_known_entries_is_acknowledged_only_when_they_are_synced() {
    let (dir, disk) = (tempfile::tempdir().expect("a directory"), Arc::<Disk>::default());
    let raft = follower(dir.path(), disk.clone(), Arc::new(|_, _, _| ())).await;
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
    append(0).await.expect("runs").expect("appends");
    *disk.0.lock() = Some(Vec::new());
    let moment = Duration::from_millis(300);
    assert!(tokio::time::timeout(moment, append(1)).await.is_err());

    let meta = SnapshotMeta { last_log_id: Some(id(1)), last_membership: StoredMembership::default() };
    let snapshot = SnapshotFile::open(Path::new("/dev/null")).expect("opens");
    let calls = PeerCalls::new(node.clone());
    let offer = frame(convert::encode_snapshot_head(&vote, &meta, 100));
    let mut taken = Box::pin(calls.install(calls.inbox().expect("is free"), vote, Snapshot { meta, snapshot }));
    let early = tokio::time::timeout(moment, &mut taken).await;
    let offered_meanwhile = calls.offer_snapshot(offer.clone()).await;
    let was_rebuilding = node.rebuilds.load(Ordering::SeqCst) > 0;
    let held = disk.0.lock().take();
    held.into_iter().flatten().for_each(FlushEnd::complete);
    assert!(early.is_err(), "acknowledged while the disk has not synced");
    assert_eq!(taken.await.expect("is taken"), vote);
    assert!(offered_meanwhile.is_err(), "an offer removes the file that is being installed");
    assert!(was_rebuilding, "the node would be ready during the installation if the leader hung up");
    calls.offer_snapshot(offer).await.expect("the inbox is free again");
    raft.stop().await;
}

/// The leader gives up on a stream whose append waits for room.
async fn an_abandoned_stream_is_freed(calls: &PeerCalls, append: AppendRequest) {
    let (sender, mut appends) = tokio::sync::mpsc::channel(1);
    let answers = calls.take_appends(futures::stream::poll_fn(move |context| appends.poll_recv(context)));
    sender.send(append.clone()).await.expect("is queued");
    sender.send(append).await.expect("the first one is taken");
    drop(answers);
    tokio::time::timeout(Duration::from_secs(20), sender.closed()).await.expect("its appends are freed");
}

/// Sends node 2 an append that takes very long to apply, and thousands of small ones. Of these it must answer as many
/// as `taken` says, and the others when it has applied the first.
async fn far_behind(voters: &[u64], taken: std::ops::Range<usize>) {
    const SLOW: u64 = 20_000;
    const SMALL: usize = 5_000;
    let (dir, is_slow) = (tempfile::tempdir().expect("a directory"), Arc::new(AtomicBool::new(true)));
    let brake = is_slow.clone();
    let pause = move || Duration::from_millis(if brake.load(Ordering::Relaxed) { 4 } else { 0 });
    let raft = follower(dir.path(), Arc::default(), Arc::new(move |_, _, _| std::thread::sleep(pause()))).await;
    let members = openraft::Membership::new_with_defaults(vec![voters.iter().copied().collect()], [2]);
    let vote = Vote::new_committed(1, 1);
    let id = |index| LogId { leader_id: vote.leader_id, index };
    let payload = |index| match index {
        0 => Payload::Membership(members.clone()),
        _ => Payload::Normal(Command(Bytes::new())),
    };
    let append = |first: u64, last| AppendRequest {
        vote,
        prev_log_id: first.checked_sub(1).map(id),
        entries: (first..=last).map(|index| Entry { log_id: id(index), payload: payload(index) }).collect(),
        leader_commit: Some(id(last)),
    };
    raft.node.raft.append_entries(append(0, SLOW)).await.expect("runs").expect("appends");
    let small = Vec::from_iter((SLOW + 1..).take(SMALL).map(|index| append(index, index)));
    let calls = PeerCalls::new(raft.node.clone());
    let mut answers = calls.take_appends(futures::stream::iter(small));

    let mut count = answers.by_ref().take(taken.start).count().await;
    while let Ok(Some(_)) = tokio::time::timeout(Duration::from_millis(300), answers.next()).await {
        count += 1;
    }
    assert!(taken.contains(&count), "it has taken {count} appends");
    an_abandoned_stream_is_freed(&calls, append(SLOW, SLOW)).await;
    assert!(raft.node.core_answers(Duration::from_secs(20)).await, "it hears no heartbeat and no candidate");
    assert!(raft.node.metrics(|metrics| metrics.last_applied.is_none()), "it is still behind");

    is_slow.store(false, Ordering::Relaxed);
    assert_eq!(count + answers.count().await, SMALL);
    raft.node.catch_up(SLOW + SMALL as u64, Duration::from_secs(90)).await.expect("applies all");
    raft.stop().await;
}

#[tokio::test]
async fn a_voter_that_has_much_to_apply_takes_many_appends_and_still_answers() {
    far_behind(&[1, 2], 900..1200).await;
}

#[tokio::test]
async fn the_log_of_a_learner_does_not_run_ahead_of_its_state() {
    far_behind(&[1], 1..10).await;
}

#[tokio::test]
async fn a_node_that_votes_while_it_asks_for_votes_does_not_stand_for_election() {
    let dir = tempfile::tempdir().expect("a directory");
    let raft = follower(dir.path(), Arc::default(), Arc::new(|_, _, _| ())).await;
    assert!(raft.node.elect_if(async { true }).await);
    let votes = async { raft.node.vote(VoteQuestion::new(Vote::new(5, 3), None)).await.expect("answers").vote_granted };
    assert!(!raft.node.elect_if(votes).await);
    assert_eq!(raft.node.log.vote(), Some(Vote::new(5, 3)));
}

#[tokio::test]
async fn a_node_that_refuses_a_shorter_log_stands_before_its_timeout_unless_it_hears_a_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let raft = follower(dir.path(), Arc::default(), Arc::new(|_, _, _| ())).await;
    let (node, vote) = (&raft.node, Vote::new_committed(1, 1));
    let members = Payload::Membership(openraft::Membership::new_with_defaults(vec![[2].into()], [1]));
    let entries = vec![Entry { log_id: LogId { leader_id: vote.leader_id, index: 0 }, payload: members }];
    let append = AppendRequest { vote, prev_log_id: None, entries, leader_commit: None };
    node.raft.append_entries(append).await.expect("runs").expect("appends");
    tokio::time::pause();
    let pass = |ms| tokio::time::sleep(Duration::from_millis(ms));
    pass(1000).await;
    node.voting.stands.store(true, Ordering::SeqCst);
    for (silence_ms, term) in [(200, 1), (260, 2)] {
        node.hear_peer();
        pass(silence_ms).await;
        // A question may meet the timer while that reads its messages.
        for _ in 0..2 {
            assert!(!node.would_vote(&VoteQuestion::new(Vote::new(2, 3), None)).vote_granted);
            pass(20).await;
        }
        assert_eq!(node.log.vote().map(|vote| vote.leader_id.term), Some(term));
    }
}
