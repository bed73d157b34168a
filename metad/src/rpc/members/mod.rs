//! The service for other nodes, and who may take part in Raft. A node with an empty disk must be admitted first.

pub(crate) mod admission;
pub mod raft_service;
pub mod standing;
