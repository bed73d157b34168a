//! The types that openraft is configured with. They are written by hand because `declare_raft_types!` cannot set our
//! own responder.

use bytes::Bytes;
use holdfast_rules::apply::Outcome;
use openraft::errors::ClientWriteError;
use openraft::impls::leader_id_adv;
use openraft::raft::ClientWriteResult;
use openraft::raft::responder::Responder;
use openraft::{BasicNode, EntryPayload, RaftTypeConfig};
use std::any::Any;
use std::fmt;

/// An encoded `pb::LogEntry`. It is encoded by the leader's batcher, and decoded only to be applied.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Command(pub Bytes);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({} bytes)", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The outcome of each mutation of one log entry, in order. It never leaves this process: openraft demands serde, but
/// nothing uses it.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Replies {
    #[serde(skip)]
    pub outcomes: Vec<Outcome>,
}

#[derive(Debug, Clone, Copy, Default, Eq, PartialEq, Ord, PartialOrd)]
pub struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Command;
    type R = Replies;
    type NodeId = u64;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = openraft::impls::Vote<LeaderId>;
    type Membership = openraft::Membership<u64, BasicNode>;
    type MembershipEdit = openraft::ChangeMembers<u64, BasicNode>;
    type Payload = Payload;
    type Entry = openraft::Entry<<LeaderId as openraft::vote::RaftLeaderId>::Committed, Payload>;
    type Responder<T>
        = EntryResponder
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub type LeaderId = leader_id_adv::LeaderId<u64, u64>;
pub type Payload = EntryPayload<Command, openraft::Membership<u64, BasicNode>>;
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub type VoteQuestion = openraft::raft::VoteRequest<TypeConfig>;
pub type VoteAnswer = openraft::raft::VoteResponse<TypeConfig>;
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub type AppendResult = openraft::raft::StreamAppendResult<TypeConfig>;
pub type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
type WriteResult = ClientWriteResult<TypeConfig>;

/// How the proposal of one entry ended.
pub enum Proposed {
    /// Applied at this log index.
    Applied { log_index: u64, outcomes: Vec<Outcome> },
    /// Raft did not append it, because this node does not lead.
    NotAppended,
    /// Unknown whether it will be committed: another leader may still do so, or Raft is stopping.
    Unknown,
}

impl From<WriteResult> for Proposed {
    fn from(result: WriteResult) -> Proposed {
        match result {
            Ok(written) => Proposed::Applied { log_index: written.log_id.index, outcomes: written.data.outcomes },
            Err(ClientWriteError::ForwardToLeader(_)) => Proposed::NotAppended,
            Err(_) => Proposed::Unknown,
        }
    }
}

type OnDone = Box<dyn FnOnce(Proposed) + Send>;

/// Calls a closure with the result of one proposed entry as soon as the entry is applied. It runs on Raft's thread,
/// also when Raft drops the proposal.
pub struct EntryResponder {
    on_done: Option<OnDone>,
}

impl EntryResponder {
    pub fn new(on_done: impl FnOnce(Proposed) + Send + 'static) -> EntryResponder {
        EntryResponder { on_done: Some(Box::new(on_done)) }
    }

    fn finish(&mut self, end: Proposed) {
        if let Some(on_done) = self.on_done.take() {
            on_done(end);
        }
    }
}

impl<T: Send + 'static> Responder<TypeConfig, T> for EntryResponder {
    fn on_complete(mut self, result: T) {
        let mut slot = Some(result);
        // openraft uses the responder for write results only. Any other result counts as unknown.
        let result = (&mut slot as &mut dyn Any).downcast_mut::<Option<WriteResult>>().and_then(Option::take);
        self.finish(result.map_or(Proposed::Unknown, Proposed::from));
    }
}

impl Drop for EntryResponder {
    fn drop(&mut self) {
        self.finish(Proposed::Unknown);
    }
}
