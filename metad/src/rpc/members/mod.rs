//! The service for other nodes, and who may take part in Raft. A node with an empty disk must be admitted first.

pub mod admission;
pub mod raft_service;
pub mod standing;
