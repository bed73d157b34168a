//! The network services for clients, operators and peers. They know frames, streams and batches, but of single
//! operations only the bounds.

pub mod admin;
pub mod audit;
pub mod clients;
pub mod connections;
pub mod file_audit;
pub mod members;
pub mod requests;

// Other crates also know these modules by their short paths.
pub use admin::{admin_http, admin_service, upkeep, verify};
pub use clients::{activity, leases, meta_service, outbox, owners, push, relay, session_rate, unsaved};
pub use connections::{handshake, listener, principal};
pub use members::{admission, raft_service, standing};
pub use requests::{leader_index, propose, read_gate, shape, signature, status};
