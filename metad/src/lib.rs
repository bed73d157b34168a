//! metad: one node of the metadata cluster. Calls go one way: rpc -> raft -> rules -> store.

mod amount;
mod background;
pub mod blocking;
pub mod boot;
pub mod certificates;
pub mod clock;
mod cluster_clock;
pub mod config;
mod config_places;
mod disk_room;
pub mod error;
mod fitness;
pub mod identity;
pub mod memory;
mod memory_watch;
pub mod metrics;
pub mod page;
pub mod parts;
pub mod priority;
pub mod program;
pub mod raft;
mod recovery;
pub mod rpc;
pub mod sealing;
pub mod server;
mod starting;
pub mod store;
