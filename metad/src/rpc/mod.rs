//! The network services for clients, operators and peers. They know frames, streams and batches, but of single
//! operations only the bounds.

pub mod admin;
pub mod audit;
pub mod clients;
pub(crate) mod connections;
pub(crate) mod file_audit;
pub mod members;
pub mod requests;
