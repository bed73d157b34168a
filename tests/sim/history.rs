//! The history of a run: what clients asked and were answered, and the backups. oracle.rs judges it.

use crate::ahead::{OwnRead, Step};
use crate::backup::Backup;
use bytes::Bytes;
use holdfast_proto::pb;

/// The answer to a mutation or query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Reply(Bytes),
    Errno(u32),
}

/// (session, slot, seq).
pub type Key = (u64, u32, u64);

#[derive(Clone, Debug)]
pub struct Mutated {
    /// Client, and number of the operation. Each operation must take effect once.
    pub meant: (u64, u64),
    /// Usually one key. A planted bug may have sent the operation with several.
    pub keys: Vec<Key>,
    /// Directories and files that it names.
    pub inos: Vec<u64>,
    pub answered: Option<Answered>,
}

#[derive(Clone, Debug)]
pub struct Answered {
    pub at: u64,
    pub index: u64,
    pub answer: Answer,
}

#[derive(Clone, Debug)]
pub struct ReadBack {
    pub client: u64,
    /// Time at which the answered request was sent.
    pub asked: u64,
    pub query: pb::Query,
    pub answered: Answered,
}

#[derive(Default)]
pub struct History {
    pub mutated: Vec<Mutated>,
    pub reads: Vec<ReadBack>,
    pub steps: Vec<Step>,
    pub own_reads: Vec<OwnRead>,
    /// Owners that have lost what they had not sent.
    pub robbed: Vec<u64>,
    /// Steps that those owners have lost.
    pub lost: usize,
    pub backups: Vec<Backup>,
    pub wrong: Vec<String>,
}

impl History {
    /// Steps that were answered ahead of the cluster, and still wait to be confirmed.
    pub fn unsent(&self) -> usize {
        self.steps.iter().filter(|step| step.sent.is_none()).count() - self.lost
    }
}
