//! Applies committed log entries for openraft. The changes of an entry and its log id are written together. A
//! StoreError stops the node.

use super::history::History;
use super::snapshot::{self, Snapshot, SnapshotFile};
use super::steps::Steps;
use crate::error::Fatal;
use crate::raft::convert;
use crate::raft::types::{Command, Entry, LogId, Payload, Replies, SnapshotMeta, StoredMembership, TypeConfig};
use crate::raft::wal::log_store::LogStore;
use crate::store::checkpoint::Head;
use crate::store::failure::with_causes;
use bytes::BytesMut;
use futures::{Stream, TryStreamExt};
use holdfast_proto::pb;
use holdfast_rules::apply::rules::Rules;
use holdfast_rules::apply::{Applied, Outcome, apply_by, skip_entry};
use holdfast_rules::store::{Batch, KvCommit, KvRead, StoreError, keys, read};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use prost::Message;
use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The store that a node runs on.
pub type NodeStore = crate::store::durable::DurableStore;

/// Entries are applied on Raft's own thread. After this time it lets heartbeats through.
const APPLY_BUDGET: Duration = Duration::from_millis(3);

/// Pause while the store has no memory for more changes. Heartbeats go on meanwhile.
const ROOM_PAUSE: Duration = Duration::from_millis(2);

/// Learns what each log entry changes, before anybody can see it.
pub type Witness = Arc<dyn Fn(u64, &pb::LogEntry, &[Outcome]) + Send + Sync>;

#[derive(Clone)]
pub struct StateMachine {
    store: Arc<NodeStore>,
    fresh: FreshCheckpoint,
    /// Tells whether the log still reaches back to the newest checkpoint.
    log: Option<LogStore>,
    /// Index of an entry that the operator told all nodes to skip, because none can apply it.
    skips: Option<u64>,
    /// Keyless entries were applied by today's rules before (raft/state/replay).
    narrowed: bool,
    steps: Arc<Steps>,
    history: Arc<History>,
    witness: Witness,
    fatal: Fatal,
}

/// A second copy of the state, which lets the log before it be purged.
pub enum Fresh {
    /// The finished checkpoint of this log index.
    Checkpoint(u64),
    /// The newest checkpoint and its journals lead to this state.
    Journals(Head),
}

/// When openraft asks for a new checkpoint to be made, it gets this one.
#[derive(Clone, Default)]
pub struct FreshCheckpoint(Arc<Mutex<Option<Fresh>>>);

impl FreshCheckpoint {
    pub fn set(&self, index: u64) {
        self.offer(Fresh::Checkpoint(index));
    }

    pub(crate) fn offer(&self, fresh: Fresh) {
        *self.0.lock() = Some(fresh);
    }
}

impl StateMachine {
    pub fn new(store: Arc<NodeStore>, fresh: FreshCheckpoint, fatal: Fatal) -> StateMachine {
        let (steps, history) = <_>::default();
        let witness: Witness = Arc::new(|_, _, _| {});
        StateMachine { store, fresh, log: None, skips: None, narrowed: false, steps, history, witness, fatal }
    }

    /// For a node whose log may be cut beyond its newest checkpoint.
    pub fn beside(self, log: LogStore) -> StateMachine {
        StateMachine { log: Some(log), ..self }
    }

    /// Refuses all operations of this log entry instead of applying them. All nodes must skip the same entry.
    pub(crate) fn skipping(self, index: Option<u64>) -> StateMachine {
        StateMachine { skips: index, ..self }
    }

    /// `narrowed`: apply keyless entries by today's rules, because an earlier version has done so.
    pub(crate) fn narrowing(self, narrowed: bool) -> StateMachine {
        StateMachine { narrowed, ..self }
    }

    /// Reports all changes to `history` and `witness`.
    pub(crate) fn telling(self, history: Arc<History>, witness: Witness) -> StateMachine {
        StateMachine { history, witness, ..self }
    }

    fn stop(&self, doing: &str, error: impl std::error::Error) -> io::Error {
        self.stop_because(format!("{doing}: {}", with_causes(&error)))
    }

    /// Skipping helps only if the store works and the entry has met a damaged record. After any other failure the entry
    /// is good, and a node that skipped it would differ from the others.
    fn stop_at(&self, index: u64, error: &StoreError) -> io::Error {
        let is_damage = matches!(error, StoreError::Damaged { .. }) && self.store.failure().is_none();
        let advice = if is_damage { ". If all nodes stop at this entry, see --skip-entry" } else { "" };
        self.stop_because(format!("apply log entry {index}: {}{advice}", with_causes(error)))
    }

    fn stop_because(&self, why: String) -> io::Error {
        tracing::error!("{why}; this node stops");
        self.fatal.raise(why.clone());
        io::Error::other(why)
    }

    fn state(&self) -> Result<(Option<LogId>, StoredMembership), StoreError> {
        self.store.view(|view| Ok((read_applied(view)?, read_membership(view)?)))
    }

    fn apply_one(&self, entry: Entry) -> Result<Replies, StoreError> {
        let log_id = entry.log_id;
        match entry.payload {
            Payload::Blank => self.commit(&log_id, Batch::default())?,
            Payload::Normal(command) => return self.apply_command(&log_id, command),
            Payload::Membership(membership) => {
                let stored = StoredMembership::new(Some(log_id), membership);
                let value = convert::encode_stored_membership(&stored);
                self.commit(&log_id, Batch([(keys::raft_membership(), Some(value))].into()))?;
            }
        }
        Ok(Replies { outcomes: Vec::new() })
    }

    fn apply_command(&self, log_id: &LogId, command: Command) -> Result<Replies, StoreError> {
        let (started, index) = (Instant::now(), log_id.index);
        let entry = pb::LogEntry::decode(command.0)
            .map_err(|error| StoreError::Damaged { what: "log entry", detail: format!("index {index}: {error}") })?;
        let Applied { batch, outcomes } = if self.skips == Some(index) {
            tracing::warn!(index, "skips a log entry, because --skip-entry names it: its operations fail");
            self.store.view(|view| skip_entry(view, &entry))?
        } else {
            let rules = if self.narrowed { Rules::TODAY } else { Rules::of(&entry) };
            self.store.view(|view| apply_by(view, index, &entry, rules))?
        };
        (self.witness)(index, &entry, &outcomes);
        let worked = started.elapsed();
        self.commit(log_id, batch)?;
        self.steps.note(index, &entry, worked, started.elapsed());
        Ok(Replies { outcomes })
    }

    fn commit(&self, log_id: &LogId, mut batch: Batch) -> Result<(), StoreError> {
        let mut applied = BytesMut::with_capacity(24);
        convert::put_log_id(&mut applied, log_id);
        batch.0.insert(keys::raft_applied(), Some(applied.freeze()));
        let picked = self.history.pick(&batch);
        self.store.commit(log_id.index, batch)?;
        let has_changes = picked.as_ref().is_some_and(|pairs| !pairs.is_empty());
        let time = if has_changes { self.store.view(read::clock)?.sec } else { 0 };
        self.history.note(log_id.index, time, picked);
        Ok(())
    }
}

fn damaged(what: &'static str) -> impl Fn(convert::DecodeError) -> StoreError {
    move |error| StoreError::Damaged { what, detail: error.to_string() }
}

fn read_applied(view: &dyn KvRead) -> Result<Option<LogId>, StoreError> {
    let Some(mut value) = view.get(&keys::raft_applied())? else { return Ok(None) };
    convert::get_log_id(&mut value).map(Some).map_err(damaged("applied log id"))
}

/// Log index up to which this state is applied.
///
/// # Errors
/// Storage failed.
pub fn applied_index(view: &dyn KvRead) -> Result<u64, StoreError> {
    Ok(read_applied(view)?.map_or(0, |id| id.index))
}

/// The same, with the term and the node of the leader that made the entry.
pub(crate) fn applied_in(view: &dyn KvRead) -> Result<(u64, (u64, u64)), StoreError> {
    Ok(read_applied(view)?.map(|id| (id.index, (id.leader_id.term, id.leader_id.node_id))).unwrap_or_default())
}

fn read_membership(view: &dyn KvRead) -> Result<StoredMembership, StoreError> {
    match view.get(&keys::raft_membership())? {
        Some(value) => convert::decode_stored_membership(&value).map_err(damaged("stored membership")),
        None => Ok(StoredMembership::default()),
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.state().map_err(|error| self.stop("read the applied state", error))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut started = Instant::now();
        while let Some((entry, responder)) = entries.try_next().await? {
            while !self.store.has_room() {
                tokio::time::sleep(ROOM_PAUSE).await;
            }
            let index = entry.log_id.index;
            let replies = self.apply_one(entry).map_err(|error| self.stop_at(index, &error))?;
            if let Some(responder) = responder {
                responder.send(replies);
            }
            if started.elapsed() > APPLY_BUDGET {
                tokio::task::yield_now().await;
                started = Instant::now();
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, received: SnapshotFile) -> Result<(), io::Error> {
        let (this, meta) = (self.clone(), meta.clone());
        on_blocking_thread(move || this.install(&meta, received)).await
    }

    /// Returns the newest checkpoint. The receiver verifies its contents. If the log was cut beyond it, it comes with
    /// the metadata of the current state, because openraft wants no gap before the log. Such a pair is never sent.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let stored = self.store.checkpoints().stored().map_err(|error| self.stop("look for checkpoints", error))?;
        let Some(newest) = stored.last() else { return Ok(None) };
        let snapshot = SnapshotFile::open(&newest.path)?;
        match snapshot.meta() {
            Ok(_) if self.log.as_ref().is_some_and(|log| log.purged_index() > newest.index) => {
                let (last_log_id, last_membership) = self.applied_state().await?;
                Ok(Some(Snapshot { meta: SnapshotMeta { last_log_id, last_membership }, snapshot }))
            }
            Ok(meta) => Ok(Some(Snapshot { meta, snapshot })),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let aside = self.store.checkpoints().set_aside(newest, &error);
                aside.map_err(|error| self.stop("set a checkpoint aside", error))?;
                Ok(None)
            }
            Err(error) => Err(self.stop("read a checkpoint", error)),
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let this = self.clone();
        on_blocking_thread(move || this.build()).await
    }
}

async fn on_blocking_thread<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    crate::blocking::spawn(work).await.map_err(io::Error::other)?
}

impl StateMachine {
    fn build(&self) -> io::Result<Snapshot> {
        let fresh = self.fresh.0.lock().take();
        let newest = self.store.checkpoints().stored().map_err(|error| self.stop("look for checkpoints", error))?.pop();
        let made = match (fresh, newest) {
            (Some(Fresh::Journals(head)), Some(newest)) => {
                return Ok(Snapshot {
                    meta: snapshot::decode_meta(head)?,
                    snapshot: SnapshotFile::open(&newest.path)?,
                });
            }
            (Some(Fresh::Checkpoint(index)), _) => Ok(index),
            _ => self.store.checkpoint(checkpoint_head),
        };
        let index = made.map_err(|error| self.stop("make a checkpoint", error))?;
        let snapshot = SnapshotFile::open(&self.store.checkpoints().path_of(index))?;
        Ok(Snapshot { meta: snapshot.meta()?, snapshot })
    }

    fn copy_of(&self, file: &File, index: u64) -> io::Result<PathBuf> {
        let part = self.store.checkpoints().path().join(format!("{index:020}.copy.part"));
        let (mut from, mut to) = (file.try_clone()?, File::create(&part)?);
        from.seek(SeekFrom::Start(0))?;
        io::copy(&mut from, &mut to)?;
        to.sync_all()?;
        Ok(part)
    }

    fn install(&self, meta: &SnapshotMeta, received: SnapshotFile) -> io::Result<()> {
        // The contents were verified when they arrived.
        if received.meta()? != *meta {
            return Err(self.stop_because("install a checkpoint: it has another index than announced".to_owned()));
        }
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let installed = match &received.received {
            Some(part) => self.store.install(part, index),
            // One of this node's own checkpoints, and newer than its state.
            None if self.store.checkpoints().path_of(index).exists() => self.store.load(&received.file),
            None => self.store.install(&self.copy_of(&received.file, index)?, index),
        };
        self.history.skip_to(index);
        installed.map_err(|error| self.stop("install a checkpoint", error))
    }
}

/// The head of a checkpoint of this state.
///
/// # Errors
/// Storage failed.
pub(crate) fn checkpoint_head(view: &dyn KvRead) -> Result<Head, StoreError> {
    let meta = SnapshotMeta { last_log_id: read_applied(view)?, last_membership: read_membership(view)? };
    Ok(Head { index: meta.last_log_id.map_or(0, |id| id.index), meta: snapshot::encode_meta(&meta) })
}
