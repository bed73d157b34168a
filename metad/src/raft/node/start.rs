//! Starts Raft on its own thread and runtime, and runs this node's tasks for it: elections, heartbeats and the watch on
//! the core.

use super::changes::Leadership;
use super::checkpointing::unreadable;
use super::timing::{Patience, Timing, VOTE_DEADLINE};
use super::{Checkpointing, Raft, RaftNode, Tenure, Voting};
use crate::error::{Fatal, LogStoreError, MetadError};
use crate::raft::peers::addresses::Addresses;
use crate::raft::peers::channel::Caller;
use crate::raft::peers::dial::Dial;
use crate::raft::peers::network::{PeerNetwork, Replication};
use crate::raft::state::history::History;
use crate::raft::state::replay;
use crate::raft::state::state_machine::{FreshCheckpoint, NodeStore, StateMachine, Witness};
use crate::raft::wal::log_flush::FlushWatch;
use crate::raft::wal::log_store::{LogStore, LogStoreOptions};
use holdfast_daemon::process::task;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// Volumes that are read for backups at a time.
const DUMPS_MAX: usize = 2;
/// Share of the tenure during which a leader serves reads alone. The rest allows for clocks that run at different
/// rates.
const TENURE_TRUST: f64 = 0.8;
/// A restarted voter does not vote for the largest election timeout and this much more.
const VOTE_DRIFT: Duration = Duration::from_millis(100);

pub struct RaftOptions {
    pub id: u64,
    pub dir: PathBuf,
    pub addrs: BTreeMap<u64, String>,
    pub caller: Caller,
    pub dial: Dial,
    pub timing: Timing,
    pub sync: bool,
    pub flush_watch: Option<Arc<dyn FlushWatch>>,
    /// Approximate size of one file of the log. The log is purged file by file.
    pub log_chunk_bytes: u64,
    /// A checkpoint is sent to a peer in pieces of this size.
    pub snapshot_frame_bytes: usize,
    /// The node must not stand for election until its admission is complete.
    pub admission_pending: bool,
    pub skip_entry: Option<u64>,
    pub witness: Witness,
    /// Raft runs on a thread of its own. Otherwise on the caller's runtime.
    pub own_thread: bool,
    pub fatal: Fatal,
}

enum End {
    Thread(std::thread::JoinHandle<()>),
    Task(tokio::task::JoinHandle<()>),
}

pub struct RunningRaft {
    pub node: Arc<RaftNode>,
    /// The peer server must run on Raft's runtime, too.
    pub handle: tokio::runtime::Handle,
    stop: watch::Sender<bool>,
    end: End,
}

fn raft_config(timing: &Timing) -> Result<Config, MetadError> {
    let config = Config {
        cluster_name: "holdfast".to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        // A later vote counts too. raft/node/election decides who stands when, and how long a tenure lasts.
        election_timeout_min: VOTE_DEADLINE.as_millis() as u64 - 1,
        election_timeout_max: VOTE_DEADLINE.as_millis() as u64,
        install_snapshot_timeout: 600_000,
        // raft/node/checkpointing decides when to make checkpoints and purge the log. What remains of the log is always
        // the cheaper way to bring a follower up to date.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 1 << 40,
        replication_lag_threshold: 1 << 41,
        max_payload_entries: 1024,
        state_machine_channel_size: Some(super::intake::APPLY_QUEUE_MAX),
        enable_elect: false,
        // openraft's timer would wake the core five times for each heartbeat. `send_heartbeats` does it once.
        enable_tick: false,
        // A leader that restarts within its term may have lost entries that it had sent but not synced. If it went on
        // leading, it would give their log ids to other entries.
        enable_leader_restore: Some(false),
        // A follower may have lost the last second of its log without notice (raft/wal/log_mark). The leader sends
        // those entries again. Without this setting it would stop, or never send them.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().map_err(|error| MetadError::Config(format!("raft timing: {error}")))
}

fn has_state(store: &NodeStore) -> Result<bool, MetadError> {
    Ok(store.image_index() > 0 || !store.checkpoints().stored().map_err(unreadable(store))?.is_empty())
}

/// Rebuilds the image from a checkpoint if the image is lost, or ends before the log begins.
pub(super) fn recover_state(store: &NodeStore, log: &LogStore) -> Result<(), MetadError> {
    let purged = log.purged_index();
    if store.recover(purged).map_err(unreadable(store))? { Ok(()) } else { Err(MetadError::StateLost { purged }) }
}

/// Stops the node when its store fails. Without the store, the node refuses its peers, so no later entry would fail.
fn stop_with(store: &NodeStore, fatal: Fatal) {
    store.on_failure(move |why| fatal.raise(format!("the state on disk cannot be used: {why}")));
}

/// Builds Raft on the caller's runtime, and returns when the committed log has been applied. The caller has to poll
/// `RaftNode::take_part`.
///
/// # Errors
/// The log or the state cannot be opened.
async fn build(options: &RaftOptions, store: Opening) -> Result<(RaftNode, LogStore), MetadError> {
    let (sync, chunk_bytes, watch) = (options.sync, options.log_chunk_bytes, options.flush_watch.clone());
    let log_options = LogStoreOptions { sync, chunk_bytes, watch };
    let log = LogStore::open(&options.dir.join("wal"), log_options, options.fatal.clone());
    let store = store.await.map_err(|_| MetadError::Raft("its state was never opened".to_owned()))??;
    let log = log?;
    let voted = log.has_vote();
    let blank = !voted && log.last_log_id().is_none();
    if blank && has_state(&store)? {
        return Err(LogStoreError::Lost { path: options.dir.join("wal"), applied: store.image_index() }.into());
    }
    recover_state(&store, &log)?;
    stop_with(&store, options.fatal.clone());
    let (fresh, history) = (FreshCheckpoint::default(), Arc::<History>::default());
    let narrowed = replay::narrowed_before(&log, store.image_index());
    let narrowed = narrowed.map_err(|source| LogStoreError::Open { path: options.dir.join("wal"), source })?;
    let machine = StateMachine::new(store.clone(), fresh.clone(), options.fatal.clone());
    let machine = machine.beside(log.clone()).skipping(options.skip_entry).narrowing(narrowed);
    let machine = machine.telling(history.clone(), options.witness.clone());
    let election_max = Duration::from_millis(options.timing.election_max_ms);
    let votes_from = Instant::now() + if voted { election_max + VOTE_DRIFT } else { Duration::ZERO };
    let addresses = Arc::new(Addresses::new(options.addrs.clone()));
    let network = PeerNetwork {
        caller: options.caller.clone(),
        state: store.clone(),
        addresses: addresses.clone(),
        dial: options.dial.clone(),
        snapshot_frame_bytes: options.snapshot_frame_bytes,
        levels: Arc::default(),
        strangers: Arc::default(),
    };
    let replication = Replication { network: network.clone(), demand: Arc::default(), vote_lines: Arc::default() };
    let raft =
        Raft::new(options.id, Arc::new(raft_config(&options.timing)?), replication.clone(), log.clone(), machine);
    let raft = raft.await.map_err(|error| MetadError::Raft(error.to_string()))?;
    let node = RaftNode {
        id: options.id,
        blank,
        founded: AtomicBool::new(false),
        leader: watch::Sender::new(Leadership { term: 0, leader: None, is_self: false }),
        metrics: raft.metrics(),
        membership: watch::Sender::new(None),
        progress: Mutex::default(),
        foreign_caller: Mutex::default(),
        raft,
        log: log.clone(),
        network,
        replication,
        health: Default::default(),
        store,
        addresses,
        tenure: tenure(election_max),
        voting: voting(&options.timing, votes_from),
        reachable: AtomicBool::new(true),
        checkpoints: Checkpointing::new(fresh),
        history,
        dumps: Arc::new(tokio::sync::Semaphore::new(DUMPS_MAX)),
        rebuilds: Arc::default(),
        fatal: options.fatal.clone(),
    };
    Ok((node, log))
}

fn tenure(election_max: Duration) -> Tenure {
    Tenure {
        trusted: election_max.mul_f64(TENURE_TRUST),
        transferred_term: AtomicU64::new(0),
        promised_until: Mutex::new(Instant::now()),
        suspends: Default::default(),
    }
}

fn voting(timing: &Timing, from: Instant) -> Voting {
    Voting {
        from,
        heard: Mutex::new(None),
        patience: Patience::new(timing),
        heartbeat_interval: Duration::from_millis(timing.heartbeat_ms),
        stands: AtomicBool::new(false),
        granted: Mutex::new(None),
        is_ahead: tokio::sync::Notify::new(),
    }
}

/// Starts Raft and returns when the committed log has been applied.
///
/// # Errors
/// The log or the state cannot be opened.
pub async fn start(options: RaftOptions, store: Arc<NodeStore>) -> Result<RunningRaft, MetadError> {
    start_opening(options, || Ok(store)).await
}

/// As `start`. The caller's thread opens the state while Raft's thread reads the log: each can take seconds.
///
/// # Errors
/// As `start`.
pub(crate) async fn start_opening(
    options: RaftOptions,
    open: impl FnOnce() -> Result<Arc<NodeStore>, MetadError>,
) -> Result<RunningRaft, MetadError> {
    let (opened, store) = oneshot::channel();
    let (stop, stopped) = watch::channel(false);
    let (ready, started) = oneshot::channel();
    let end = match options.own_thread {
        true => End::Thread(start_thread(options, store, ready, stopped)?),
        false => End::Task(task::spawn(run(options, store, ready, stopped))),
    };
    // If Raft has ended, `started` says why.
    drop(opened.send(open()));
    let (node, handle) = started.await.map_err(|_| MetadError::Raft("it ended at its start".to_owned()))??;
    Ok(RunningRaft { node, handle, stop, end })
}

fn start_thread(
    options: RaftOptions,
    store: Opening,
    ready: Ready,
    stopped: watch::Receiver<bool>,
) -> Result<std::thread::JoinHandle<()>, MetadError> {
    let body = move || {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(source) => return drop(ready.send(Err(MetadError::Start { what: "raft runtime", source }))),
        };
        runtime.block_on(run(options, store, ready, stopped));
    };
    let thread = std::thread::Builder::new().name("raft".to_owned()).spawn(body);
    thread.map_err(|source| MetadError::Start { what: "raft thread", source })
}

type Opening = oneshot::Receiver<Result<Arc<NodeStore>, MetadError>>;
type Ready = oneshot::Sender<Result<(Arc<RaftNode>, tokio::runtime::Handle), MetadError>>;

async fn run(options: RaftOptions, store: Opening, ready: Ready, mut stopped: watch::Receiver<bool>) {
    let (node, log) = match build(&options, store).await {
        Ok((node, log)) => (Arc::new(node), log),
        Err(error) => return drop(ready.send(Err(error))),
    };
    if ready.send(Ok((node.clone(), tokio::runtime::Handle::current()))).is_err() {
        return;
    }
    tokio::select! {
        _ = stopped.wait_for(|stop| *stop) => {}
        () = node.take_part(options.admission_pending) => {}
        // Returns only after a failure, which has poisoned the log and so stops the node.
        () = log.keep_mark() => {}
    }
    node.shutdown().await;
    if let Err(error) = log.flush().await {
        tracing::warn!(%error, "last flush of the raft log");
    }
}

impl RunningRaft {
    /// Stops Raft and flushes the log.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        let ended = match self.end {
            End::Thread(thread) => task::spawn_blocking(move || drop(thread.join())).await,
            End::Task(task) => task.await,
        };
        if ended.is_err() {
            tracing::warn!("nobody knows whether raft has ended");
        }
    }
}

impl RaftNode {
    /// Runs until Raft has stopped. A node with `admission_pending` does not stand for election yet.
    pub(crate) async fn take_part(&self, admission_pending: bool) {
        let stand = async {
            if !self.blank && !admission_pending {
                self.stand_for_election().await;
            }
        };
        tokio::join!(
            stand,
            self.watch_leader(),
            self.keep_vote_lines_open(),
            self.send_heartbeats(),
            self.learn_committed_at_start(),
            self.watch_core()
        );
    }

    /// Stops the node if the core has died, because the process would live on without it (openraft issue 2116). Also
    /// publishes who leads, and each change of the members.
    async fn watch_core(&self) {
        let mut metrics = self.metrics.clone();
        loop {
            let running = metrics.borrow_watched().running_state.clone();
            if let Err(error) = running
                && !matches!(error, openraft::errors::Fatal::Stopped)
            {
                tracing::error!(%error, "raft core has died");
                self.fatal.raise(format!("raft core has died: {error}"));
            }
            let membership = *metrics.borrow_watched().membership_config.log_id();
            self.membership.send_if_modified(|known| std::mem::replace(known, membership) != membership);
            self.publish_leadership();
            if metrics.changed().await.is_err() {
                self.fatal.raise("raft core has gone");
                return;
            }
        }
    }

    /// Makes the core send heartbeats while this node leads. Runs until Raft has stopped.
    async fn send_heartbeats(&self) {
        let mut leader = self.leader.subscribe();
        while leader.wait_for(|known| known.is_self).await.is_ok() && self.raft.trigger().heartbeat().await.is_ok() {
            tokio::time::sleep(self.voting.heartbeat_interval).await;
        }
    }
}
