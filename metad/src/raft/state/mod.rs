//! The replicated state as openraft sees it: applies committed entries, sends and receives snapshots, and keeps recent
//! changes for backups.

pub mod history;
pub(super) mod replay;
pub mod snapshot;
pub(super) mod snapshot_inbox;
pub mod state_machine;
mod steps;
