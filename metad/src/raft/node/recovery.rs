//! Recovery after most nodes were lost for good: reads what a stopped node knows, and appends the entries to its log
//! that make it the only member.

use super::start::recover_state;
use crate::error::{Fatal, MetadError};
use crate::raft::state::state_machine::{NodeStore, applied_index};
use crate::raft::types::{Command, Entry, LeaderId, LogId, Payload, Vote};
use crate::raft::wal::log_store::{LogStore, LogStoreOptions};
use crate::store::durable::DurableOptions;
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, read};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{BasicNode, Membership};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// The time of the last change is searched in this many entries.
const LOOK_BACK: u64 = 1000;

/// The log of a stopped node whose state is whole.
pub struct Remains {
    dir: PathBuf,
    log: LogStore,
    /// What the node knows from its applied state, without the later entries of its log.
    applied: Knowledge,
}

/// What a node knows of its cluster. Operations in its log count even if they will be refused.
#[derive(Clone, Debug, Default)]
pub(crate) struct Knowledge {
    pub log_index: u64,
    /// Seconds since 1970.
    pub last_change: i64,
    pub next_session: u64,
    /// By name.
    pub volumes: BTreeMap<String, pb::Storage>,
}

impl Knowledge {
    fn of(view: &dyn KvRead) -> Result<Knowledge, StoreError> {
        let volumes = background::volumes(view)?.into_iter();
        Ok(Knowledge {
            log_index: applied_index(view)?,
            last_change: read::clock(view)?.sec,
            next_session: read::counters(view)?.next_session,
            volumes: volumes.map(|volume| (volume.name, volume.storage.unwrap_or_default())).collect(),
        })
    }

    fn add(&mut self, entry: pb::LogEntry) {
        self.last_change = entry.time.map_or(self.last_change, |time| time.sec);
        for op in entry.mutations.into_iter().filter_map(|mutation| mutation.op) {
            match op {
                Op::OpenSession(_) => self.next_session += 1,
                Op::FormatVolume(op) => self.add_volume(op.settings),
                Op::RestoreVolume(op) => {
                    self.next_session = self.next_session.max(op.next_session);
                    self.add_volume(op.settings.filter(|_| op.is_end).map(|settings| *settings));
                }
                Op::ConfigVolume(op) if op.moves => self.volumes.extend(op.storage.map(|storage| (op.name, storage))),
                _ => {}
            }
        }
    }

    fn add_volume(&mut self, settings: Option<pb::VolumeSettings>) {
        self.volumes.extend(settings.map(|volume| (volume.name, volume.storage.unwrap_or_default())));
    }
}

impl Remains {
    /// # Errors
    /// The log or the state is damaged, so the cluster cannot be recovered from this node.
    pub fn open(dir: &Path) -> Result<Remains, MetadError> {
        let log = LogStore::open(&dir.join("wal"), LogStoreOptions::default(), Fatal::default())?;
        let image = dir.join("image");
        let unreadable = |source| MetadError::OpenState { path: image.clone(), source };
        let store = NodeStore::open(&image, DurableOptions::default()).map_err(unreadable)?;
        recover_state(&store, &log)?;
        let applied = store.view(Knowledge::of).map_err(unreadable)?;
        Ok(Remains { dir: dir.to_owned(), log, applied })
    }

    /// By the state and the rest of the log.
    pub(crate) fn knowledge(&self) -> Result<Knowledge, MetadError> {
        let mut known = self.applied.clone();
        let end = self.log.last_log_id().map_or(0, |last| last.index + 1);
        for index in known.log_index + 1..end {
            for entry in self.log.entries(index..index + 1).map_err(|error| self.failed(error))? {
                if let Payload::Normal(command) = entry.payload {
                    known.add(pb::LogEntry::decode(command.0).map_err(|error| self.failed(error.into()))?);
                }
            }
            known.log_index = index;
        }
        Ok(known)
    }

    fn failed(&self, source: io::Error) -> MetadError {
        MetadError::File { what: "read or write the raft log", path: self.dir.join("wal"), source }
    }

    /// When the last change in the log was made, in seconds since 1970. None: the last entries have no time.
    ///
    /// # Errors
    /// The log cannot be read.
    pub(crate) fn last_change(&self) -> Result<Option<i64>, MetadError> {
        let Some(last) = self.log.last_log_id() else { return Ok(None) };
        let first = last.index.saturating_sub(LOOK_BACK).max(self.log.purged_index() + 1);
        let entries = self.log.entries(first..last.index + 1).map_err(|error| self.failed(error))?;
        let time = |entry: &Entry| match &entry.payload {
            Payload::Normal(command) => pb::LogEntry::decode(command.0.clone()).ok()?.time.map(|time| time.sec),
            _ => None,
        };
        Ok(entries.iter().rev().find_map(time))
    }

    /// Makes this node the only member, durably. All entries of its log become committed, also those that no majority
    /// had. `first` comes before the new membership, so no crash leaves a node that leads without it.
    ///
    /// # Errors
    /// The log cannot be written.
    pub(crate) async fn make_alone(&mut self, first: &pb::LogEntry, id: u64, addr: &str) -> Result<(), MetadError> {
        let (last, vote) = (self.log.last_log_id(), self.log.vote());
        let known = last.map_or(0, |last| last.leader_id.term).max(vote.map_or(0, |vote| vote.leader_id.term));
        let (term, index) = (known + 1, last.map_or(0, |last| last.index + 1));
        let nodes = BTreeMap::from([(id, BasicNode::new(addr))]);
        let alone = Membership::new(vec![BTreeSet::from([id])], nodes)
            .map_err(|error| MetadError::Raft(format!("make this node the only member: {error}")))?;
        let entry =
            |index, payload| Entry { log_id: LogId { leader_id: LeaderId { term, node_id: id }, index }, payload };
        let first = Payload::Normal(Command(first.encode_to_vec().into()));
        let entries = [entry(index, first), entry(index + 1, Payload::Membership(alone))];
        let written = async {
            // The same as a leader writes after it has won an election.
            self.log.save_vote(&Vote::new_committed(term, id)).await?;
            self.log.append(entries, IOFlushed::noop()).await?;
            self.log.flush().await?;
            self.log.write_mark()
        };
        let written = written.await;
        written.map_err(|error| self.failed(error))
    }
}
