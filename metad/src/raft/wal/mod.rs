//! Raft's log and vote on this node's disk, in a write-ahead log. An append counts only after its flush, and a start
//! tells a torn end from a lost one.

mod core_wait;
pub mod log_flush;
pub(crate) mod log_mark;
pub mod log_store;
pub(crate) mod tail_ring;
mod torn_tail;
pub(crate) mod wal_types;
