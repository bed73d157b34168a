//! Recovery after most nodes were lost for good: appends an entry to the log of a stopped node that makes it the only
//! member.

use super::start::recover_state;
use crate::error::{Fatal, MetadError};
use crate::raft::state::state_machine::NodeStore;
use crate::raft::types::{Entry, LeaderId, LogId, Payload, Vote};
use crate::raft::wal::log_store::{LogStore, LogStoreOptions};
use crate::store::durable::DurableOptions;
use holdfast_proto::pb;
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
}

impl Remains {
    /// # Errors
    /// The log or the state is damaged, so the cluster cannot be recovered from this node.
    pub fn open(dir: &Path) -> Result<Remains, MetadError> {
        let log = LogStore::open(&dir.join("wal"), LogStoreOptions::default(), Fatal::default())?;
        let image = dir.join("image");
        let store = NodeStore::open(&image, DurableOptions::default());
        recover_state(&store.map_err(|source| MetadError::OpenState { path: image, source })?, &log)?;
        Ok(Remains { dir: dir.to_owned(), log })
    }

    fn failed(&self, source: io::Error) -> MetadError {
        MetadError::File { what: "read or write the raft log", path: self.dir.join("wal"), source }
    }

    /// When the last change in the log was made, in seconds since 1970. None: the last entries have no time.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn last_change(&self) -> Result<Option<i64>, MetadError> {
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
    /// had.
    ///
    /// # Errors
    /// The log cannot be written.
    pub async fn make_alone(&mut self, id: u64, addr: &str) -> Result<(), MetadError> {
        let (last, vote) = (self.log.last_log_id(), self.log.vote());
        let known = last.map_or(0, |last| last.leader_id.term).max(vote.map_or(0, |vote| vote.leader_id.term));
        let (term, index) = (known + 1, last.map_or(0, |last| last.index + 1));
        let nodes = BTreeMap::from([(id, BasicNode::new(addr))]);
        let alone = Membership::new(vec![BTreeSet::from([id])], nodes)
            .map_err(|error| MetadError::Raft(format!("make this node the only member: {error}")))?;
        let log_id = LogId { leader_id: LeaderId { term, node_id: id }, index };
        let entry = Entry { log_id, payload: Payload::Membership(alone) };
        let written = async {
            // The same as a leader writes after it has won an election.
            self.log.save_vote(&Vote::new_committed(term, id)).await?;
            self.log.append([entry], IOFlushed::noop()).await?;
            self.log.flush().await?;
            self.log.write_mark()
        };
        let written = written.await;
        written.map_err(|error| self.failed(error))
    }
}
