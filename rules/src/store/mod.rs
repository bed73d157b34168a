//! The state as `apply` and `query` see it: two traits over sorted pairs of keys and values. `keys` and `records`
//! define the stored bytes. metad/src/store makes them durable.
//!
//! proto/src/upgrades.md says how a record may change.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

pub mod backup_record;
pub(crate) mod catalog_record;
pub(crate) mod change_record;
pub mod clone_record;
pub mod codec;
pub mod custody_record;
pub(crate) mod gap_record;
pub mod inode_record;
mod key;
pub mod keys;
pub mod kind;
pub mod known;
pub mod level_record;
pub mod lock_record;
pub mod loss_record;
pub mod machine_record;
pub mod mem_store;
pub mod memtable;
pub mod node_record;
pub mod owner_record;
pub mod quota_record;
pub mod read;
pub mod records;
pub mod removal_record;
pub mod replica_record;
pub mod revocation_record;
pub mod slot_record;
pub mod source_record;
pub(crate) mod token_record;
pub mod totals_record;
pub mod txn;
pub mod upkeep_record;
pub mod write_history_record;

/// Storage failed. This is never an answer to a client: the node stops.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{context}")]
    Io {
        context: String,
        #[source]
        source: std::io::Error,
    },
    #[error("record kind {kind:#04x} has version {found}, but this metad knows only up to {newest}: start a newer one")]
    RecordVersion { kind: u8, found: u8, newest: u8 },
    #[error("damaged {what}: {detail}")]
    Damaged { what: &'static str, detail: String },
    /// Only for a mount that works ahead of the cluster with the records that it has.
    #[error("this mount does not know the records of inode {0}")]
    Unknown(u64),
    #[error("the store stopped after a failure ({0}): restart the node")]
    Poisoned(String),
}

/// New values of keys. None deletes a key. A batch is applied as one step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch(pub BTreeMap<Bytes, Option<Bytes>>);

/// Called by a scan for each pair, in ascending order, until it breaks.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// The state at one applied log index.
pub trait KvRead {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;
    /// Visits the pairs of [start, end) in key order.
    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError>;
}

/// A store that moves from one applied index to the next.
pub trait KvCommit: Send + Sync + 'static {
    /// Runs `read` on the newest state, which does not change meanwhile.
    fn view<R>(&self, read: impl FnOnce(&dyn KvRead) -> R) -> R;
    /// Makes the batch of log entry `index` visible, as one step. Indexes ascend.
    fn commit(&self, index: u64, batch: Batch) -> Result<(), StoreError>;
}
