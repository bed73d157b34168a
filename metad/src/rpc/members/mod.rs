//! The service for other nodes, and who may take part in Raft. A node with an empty disk must be admitted first.
//!
#![doc = include_str!("membership.md")]

pub(crate) mod admission;
pub mod raft_service;
pub mod standing;
