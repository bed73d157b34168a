//! The client's side of the metadata cluster. vfs and data use only `Meta`. Behind it is a `MetaClient`, or in tests
//! another implementation of `MetaApi`.
//!
//! client -> writeback -> connection -> requests -> {leases, transport} -> outcome

pub mod admin;
mod api;
pub mod cancellation;
pub mod checks;
pub mod client;
#[cfg(test)]
mod client_test;
pub mod config;
pub mod connection;
mod context;
pub mod cork;
pub mod leases;
mod meta;
pub mod outcome;
pub mod pages;
pub mod renewal;
pub mod requests;
#[cfg(test)]
mod test_fake;
pub mod token;
pub mod transport;
pub mod upkeep;
pub mod url;
pub mod verify;
pub mod walk;
pub mod writeback;

pub use api::{Answer, Deadline, Leasing, MetaApi, NameCache, Notice, Reply, WorkingAhead};
pub use client::MetaClient;
pub use context::MutationContext;
pub use meta::Meta;

use holdfast_proto::pb;
use std::sync::Arc;

/// Credentials of the client itself, for its own housekeeping.
pub fn own_creds() -> Arc<pb::Creds> {
    Arc::new(pb::Creds { uid: 0, gid: 0, groups: Vec::new() })
}
