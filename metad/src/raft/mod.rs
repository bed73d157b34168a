//! Consensus. Only this module names openraft and raft-log. Others use `node::RaftNode` to read and propose, and
//! `node::start` to run it.
//!
#![doc = include_str!("log.md")]

pub mod convert;
pub mod node;
pub mod peers;
pub mod state;
pub mod types;
pub mod wal;
