//! Commands that take a path, and ask the mount that has it.

pub mod clone;
pub mod compact;
pub mod debug;
pub mod diff;
mod failures;
pub mod info;
pub mod profile;
pub mod quota;
pub mod rmr;
pub mod snapshot;
pub mod stats;
pub mod summary;
pub mod undo;
pub mod untrash;
mod version_list;
pub mod versions;
pub mod warmup;
pub mod who;
