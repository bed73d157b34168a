//! The network services for clients, operators and peers. They know frames, streams and batches, but of single
//! operations only the bounds.

pub mod activity;
pub mod admin_http;
pub mod admin_service;
pub mod admission;
pub mod audit;
mod connection_limit;
mod dump;
mod early_ack;
pub mod file_audit;
pub mod handshake;
pub mod leader_index;
pub mod leases;
pub mod listener;
pub mod meta_service;
pub mod outbox;
pub mod owners;
pub mod principal;
pub mod propose;
pub mod push;
pub mod raft_service;
pub mod read_gate;
pub mod relay;
pub mod session_rate;
pub mod shape;
pub mod signature;
pub mod standing;
pub mod status;
pub mod unsaved;
pub mod upkeep;
pub mod verify;
