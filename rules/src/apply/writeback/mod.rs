//! The rules of `--writeback`: which session owns a directory (`owner`), and the operations that its mount does there
//! ahead of the cluster (`ahead`).

pub mod ahead;
pub mod owner;
