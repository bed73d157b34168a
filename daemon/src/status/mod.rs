//! What is said about a cluster: its nodes and volumes as JSON, and the findings of `doctor`.

pub mod clusters;
pub mod findings;
pub mod nodes;
pub mod show;
pub mod sickness;
