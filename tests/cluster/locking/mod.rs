//! File locks across machines, and the fencing of programs that have lost a lock.

pub mod fence;
pub mod lmdb;
pub mod locks;
