//! RaftNode: one member of the Raft group, as the rest of metad sees it. The files of this folder add its
//! start, elections, changes of members, checkpoints, and answers to peers.

pub mod changes;
pub(crate) mod checkpointing;
pub mod due;
pub mod election;
pub(crate) mod health;
mod intake;
pub mod members;
pub(crate) mod peer_calls;
mod readiness;
pub(crate) mod recovery;
pub mod start;
pub mod timing;
pub mod transfer;

use super::peers::addresses::Addresses;
use super::peers::channel::Caller;
use super::peers::network::{PeerNetwork, Replication};
use super::peers::peer_levels::PeerLevels;
use super::peers::strangers::Strangers;
use super::state::history::History;
use super::state::state_machine::{FreshCheckpoint, NodeStore, StateMachine};
use super::types::{Command, EntryResponder, LeaderId, LogId, TypeConfig};
use super::wal::log_store::LogStore;
use crate::error::Fatal;
use crate::identity::ClusterId;
use changes::{Changes, LeaderChanges, Leadership, Metrics};
use futures::FutureExt;
use holdfast_rules::store::{KvCommit, keys, read};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::ReadPolicy;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use timing::Patience;
use tokio::sync::watch;
use tokio::time::Instant;

const READ_INDEX_DEADLINE: Duration = Duration::from_secs(2);
/// Silence after which a node is not ready. It spans many heartbeats, so that a busy machine does not raise alerts.
const READY_SILENCE_MAX: Duration = Duration::from_secs(2);

pub(super) type Raft = openraft::Raft<TypeConfig, StateMachine>;

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("another node leads")]
    NotLeader,
    #[error("no quorum answered")]
    NoQuorum,
}

/// Raft's state, for operators.
pub struct Facts {
    pub role: &'static str,
    pub leader: Option<u64>,
    pub term: u64,
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
}

fn role(state: ServerState) -> &'static str {
    match state {
        ServerState::Leader => "leader",
        ServerState::Follower => "follower",
        ServerState::Candidate => "candidate",
        ServerState::Learner => "learner",
        ServerState::Shutdown => "shutdown",
    }
}

pub struct RaftNode {
    pub id: u64,
    /// The disk had neither vote nor log at the start. The node may have lost votes and entries that it acknowledged
    /// earlier.
    pub blank: bool,
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) network: PeerNetwork,
    replication: Replication,
    pub(crate) health: health::Health,
    pub(super) store: Arc<NodeStore>,
    pub(super) metrics: Metrics,
    /// The same as `leadership`, for tasks that wait for a change.
    pub(super) leader: watch::Sender<Leadership>,
    /// The log entry of the newest membership, for tasks that wait for a change.
    membership: watch::Sender<Option<LogId>>,
    progress: Mutex<readiness::Progress>,
    /// The last other cluster whose node has called this one.
    foreign_caller: Mutex<Option<ClusterId>>,
    /// The cluster has been founded. Never becomes false again.
    pub(super) founded: AtomicBool,
    pub addresses: Arc<Addresses>,
    pub(super) tenure: Tenure,
    pub(super) voting: Voting,
    /// Whether most other voters can connect to this node (background/reach).
    pub reachable: AtomicBool,
    pub(super) checkpoints: Checkpointing,
    /// For backups that follow the changes of the state.
    pub history: Arc<History>,
    /// Turns to read a volume for a backup. Each takes memory.
    pub(crate) dumps: Arc<tokio::sync::Semaphore>,
    /// Number of received checkpoints that are being installed.
    pub(super) rebuilds: Arc<AtomicU64>,
    pub(super) fatal: Fatal,
}

/// The time in which a leader is sure that no other node leads. Papers on Raft call it the leader's lease.
pub(super) struct Tenure {
    /// How long after the answers of a quorum the leader relies on it.
    pub trusted: Duration,
    /// Newest term in which this node began to hand over leadership. In that term it has no tenure.
    pub transferred_term: AtomicU64,
    /// Clients were promised that no other node leads before this moment.
    pub promised_until: Mutex<Instant>,
    pub suspends: holdfast_daemon::process::suspend::Suspends,
}

/// When this node votes, and when it stands for election.
pub(super) struct Voting {
    /// Before this moment the node does not vote, because a tenure that it granted before a restart may still hold.
    pub from: Instant,
    /// When a peer last sent this node entries or a heartbeat.
    pub heard: Mutex<Option<Instant>>,
    pub patience: Patience,
    pub heartbeat_interval: Duration,
    pub stands: AtomicBool,
    /// When the core last got a request for a vote that it grants.
    pub granted: Mutex<Option<Instant>>,
    /// Another node would stand for election, but its log is shorter.
    pub is_ahead: tokio::sync::Notify,
}

/// What this node remembers from one checkpoint to the next.
pub(super) struct Checkpointing {
    pub(super) fresh: FreshCheckpoint,
    /// One checkpoint at a time.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// openraft is told of one fresh checkpoint at a time.
    pub(super) adopting: tokio::sync::Mutex<()>,
    /// `log.grown_bytes()` at the start of the last checkpoint.
    pub(super) grown_at_last: AtomicU64,
}

impl Checkpointing {
    pub fn new(fresh: FreshCheckpoint) -> Checkpointing {
        let (turn, adopting) = <_>::default();
        Checkpointing { fresh, turn, adopting, grown_at_last: AtomicU64::new(0) }
    }
}

/// As long as a value of this type lives, a received checkpoint is replacing this node's state.
pub struct Rebuilding(Arc<AtomicU64>);

impl Drop for Rebuilding {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl RaftNode {
    pub fn store(&self) -> &NodeStore {
        &self.store
    }

    /// The feature levels of the other nodes.
    pub(crate) fn peer_levels(&self) -> &PeerLevels {
        &self.network.levels
    }

    /// Peers that refuse this node, or that it refuses.
    pub(crate) fn strangers(&self) -> &Strangers {
        &self.network.strangers
    }

    /// The cluster's feature level, as far as this node has applied the log.
    pub fn level(&self) -> u32 {
        // A state that cannot be read stops the node elsewhere.
        self.store.view(read::level).unwrap_or_default()
    }

    /// Stops Raft on this node.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft core did not stop in order");
        }
    }

    /// Follows every change of Raft's state.
    pub fn watch(&self) -> Changes {
        Changes(self.metrics.clone())
    }

    /// Follows who leads.
    pub(crate) fn watch_leader_changes(&self) -> LeaderChanges {
        LeaderChanges(self.leader.subscribe())
    }

    pub fn facts(&self) -> Facts {
        self.metrics(|metrics| Facts {
            role: role(match metrics.state {
                ServerState::Leader if self.has_stepped_down() => ServerState::Follower,
                state => state,
            }),
            leader: self.leader_in(metrics),
            term: metrics.current_term,
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: metrics.local_committed.map_or(0, |id| id.index),
            applied: metrics.last_applied.map_or(0, |id| id.index),
        })
    }

    /// The newest entry known to be committed. The log may lack it while a received checkpoint that contains it is
    /// being installed.
    pub fn committed(&self) -> Option<LogId> {
        self.metrics(|metrics| metrics.local_committed)
    }

    pub(super) fn metrics<R>(&self, look: impl FnOnce(&RaftMetrics<TypeConfig>) -> R) -> R {
        look(&self.metrics.borrow_watched())
    }

    pub(crate) fn may_vote(&self) -> bool {
        Instant::now() >= self.voting.from
    }

    pub fn leadership(&self) -> Leadership {
        self.metrics(|metrics| Leadership {
            term: metrics.current_term,
            leader: self.leader_in(metrics),
            is_self: self.leads(metrics),
        })
    }

    /// Advertised address of the leader. Empty if unknown.
    pub(crate) fn leader_addr(&self) -> String {
        self.metrics(|metrics| self.leader_in(metrics).map(|leader| self.addr_in(metrics, leader)).unwrap_or_default())
    }

    pub(super) fn addr_in(&self, metrics: &RaftMetrics<TypeConfig>, id: u64) -> String {
        let recorded = metrics.membership_config.membership().get_node(&id);
        self.addresses.of(id, recorded.map_or("", |node| &node.addr))
    }

    /// Says who calls a member, and which of its stores is meant.
    pub(crate) fn caller_to(&self, id: u64) -> Caller {
        self.network.caller_to(id)
    }

    /// Log index of the durable image.
    pub fn image_index(&self) -> u64 {
        self.store.image_index()
    }

    /// Marks the start of a transfer.
    pub(crate) fn rebuilding(&self) -> Rebuilding {
        self.rebuilds.fetch_add(1, Ordering::SeqCst);
        Rebuilding(self.rebuilds.clone())
    }

    /// Notes that an admitted peer has sent an append or a heartbeat.
    pub(crate) fn hear_peer(&self) {
        *self.voting.heard.lock() = Some(Instant::now());
    }

    /// Whether a leader has sent entries or a heartbeat lately.
    pub(crate) fn hears_leader(&self) -> bool {
        self.voting.heard.lock().is_some_and(|at| at.elapsed() < READY_SILENCE_MAX)
    }

    /// How long ago a quorum has answered this leader. A single voter is a quorum, and openraft does not note when it
    /// has answered itself.
    fn quorum_silence(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
        let alone = metrics.membership_config.membership().voter_ids().eq([self.id]);
        let acked = metrics.last_quorum_acked.map(|acked| openraft::Instant::elapsed(&*acked));
        if alone { Some(Duration::ZERO) } else { acked }
    }

    /// Whether a quorum has answered this leader within the last `silence`.
    pub(super) fn has_quorum(&self, metrics: &RaftMetrics<TypeConfig>, silence: Duration) -> bool {
        self.quorum_silence(metrics).is_some_and(|silent| silent < silence)
    }

    /// The term in which this node leads, if a quorum has answered it within the last `silence`.
    pub(crate) fn confirmed_term(&self, silence: Duration) -> Option<u64> {
        self.metrics(|metrics| {
            (self.leads(metrics) && self.has_quorum(metrics, silence)).then_some(metrics.current_term)
        })
    }

    /// Hands an entry to Raft without waiting. False: Raft did not take it, and will not answer.
    pub fn propose(&self, command: Command, responder: EntryResponder) -> bool {
        // This never has to wait: the core's channel holds thousands, and at most two proposals are outstanding.
        // `unconstrained`, because an empty budget of tokio's would look like a full channel.
        let submit = self.raft.client_write_ff(command, Some(responder));
        matches!(tokio::task::unconstrained(submit).now_or_never(), Some(Ok(())))
    }

    /// Whether this node certainly leads now and has applied all that earlier leaders acknowledged. Then its own state
    /// can answer linearizable reads: while the tenure holds, no other node acknowledges writes.
    pub(crate) fn tenure_is_sure(&self) -> bool {
        self.metrics(|metrics| {
            let leads = self.leads(metrics);
            let term = metrics.current_term;
            let oldest_answer = std::time::Instant::now().checked_sub(self.tenure.trusted);
            let tenure = self.has_quorum(metrics, self.tenure.trusted)
                && !oldest_answer.is_some_and(|moment| self.tenure.suspends.any_since(moment));
            let holds = leads && tenure && self.tenure.transferred_term.load(Ordering::SeqCst) < term;
            holds && self.has_applied_own(metrics)
        })
    }

    /// For how long this node is sure to lead. A promise to clients may last as long.
    pub(crate) fn promise_tenure(&self) -> Duration {
        // Locked first, so that a transfer of leadership sees the promise, or the promise sees the transfer.
        let mut promised_until = self.tenure.promised_until.lock();
        if !self.tenure_is_sure() {
            return Duration::ZERO;
        }
        let silent = self.metrics(|metrics| self.quorum_silence(metrics));
        let left = silent.map_or(Duration::ZERO, |silent| self.tenure.trusted.saturating_sub(silent));
        *promised_until = (*promised_until).max(Instant::now() + left);
        left
    }

    /// Asks a quorum whether this node leads, and waits until its state is as new as the question.
    ///
    /// # Errors
    /// This node does not lead, or no quorum answered in time.
    pub(crate) async fn read_index(&self) -> Result<(), ReadError> {
        let round = async {
            let linearizer =
                self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(|error| match error {
                    RaftError::APIError(LinearizableReadError::ForwardToLeader(_)) => ReadError::NotLeader,
                    _ => ReadError::NoQuorum,
                })?;
            match linearizer.try_await_ready(&self.raft, Some(READ_INDEX_DEADLINE)).await {
                Ok(Ok(_)) => Ok(()),
                _ => Err(ReadError::NoQuorum),
            }
        };
        tokio::time::timeout(READ_INDEX_DEADLINE, round).await.unwrap_or(Err(ReadError::NoQuorum))
    }

    /// Followers serve reads, so they need each entry and each commit at once.
    pub(crate) fn hurry_followers(&self) {
        self.replication.demand.note_read(Instant::now());
    }

    /// Waits until this node has applied the log up to `index`.
    ///
    /// # Errors
    /// It has not within that time.
    pub(crate) async fn catch_up(&self, index: u64, within: Duration) -> Result<(), ReadError> {
        let applied = self.raft.wait(Some(within)).applied_index_at_least(Some(index), "answer queries").await;
        applied.map(drop).map_err(|_| ReadError::NoQuorum)
    }

    /// Whether Raft's core still answers.
    pub(crate) async fn core_answers(&self, within: Duration) -> bool {
        matches!(tokio::time::timeout(within, self.raft.with_raft_state(|_| ())).await, Ok(Ok(())))
    }

    /// Whether the cluster has as many voters as it was to be founded with. It may have fewer later.
    pub fn is_founded(&self) -> bool {
        if self.founded.load(Ordering::Relaxed) {
            return true;
        }
        let founded = self.store().view(|view| Ok(!read::is_founding(view)? && read::any(view, &keys::nodes())?));
        let founded = founded.unwrap_or_else(|error: holdfast_rules::store::StoreError| {
            tracing::warn!(%error, "look whether the cluster is founded");
            false
        });
        self.founded.fetch_or(founded, Ordering::Relaxed);
        founded
    }

    /// Whether this leader has applied all entries of earlier leaders.
    pub fn has_applied_own_term(&self) -> bool {
        self.metrics(|metrics| self.has_applied_own(metrics))
    }

    /// Whether an entry is applied that this node appended as the current leader. The term alone is not enough, because
    /// one term may have two leaders, one after the other.
    pub(super) fn has_applied_own(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let own = LeaderId { term: metrics.current_term, node_id: self.id };
        metrics.last_applied.is_some_and(|id| id.leader_id == own)
    }
}
