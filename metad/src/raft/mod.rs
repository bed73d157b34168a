//! Consensus. Only this module names openraft and raft-log. Others use `node::RaftNode` to read and propose, and
//! `node::start` to run it.

pub mod convert;
pub mod node;
pub mod peers;
pub mod state;
pub mod types;
pub mod wal;

// Other crates also know these modules by their short paths.
pub use node::{changes, checkpointing, election, members, peer_calls, recovery, start, timing, transfer};
pub use peers::{addresses, channel, dial, heartbeat, network, peer_levels, pump, reach, strangers};
pub use state::{history, snapshot, state_machine};
pub use wal::{log_flush, log_mark, log_store, tail_ring, wal_types};
