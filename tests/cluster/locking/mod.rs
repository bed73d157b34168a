//! File locks across machines, and the fencing of programs that have lost a lock.

pub mod directories;
pub mod ended_sessions;
pub mod fence;
pub mod limits;
pub mod lmdb;
pub mod locks;
pub mod sqlite;
mod who;
