//! What commands do with the trees of a mount: their walkers and planners. They have only the rights of their user, and
//! reach the volume by system calls and by `holdfast_fuse::control`.
//!
//! Invariant: nothing here reads arguments, prints or asks the user.

pub mod clone;
pub mod diff;
pub mod entry;
pub mod files;
pub mod progress;
pub mod summary;
pub mod undo;
pub mod untrash;
pub mod warmup;
