//! Snapshots on a schedule, and snapshots and clones in the CSI driver.

mod claims;
mod contents;
pub mod diff;
mod schedule;
pub mod tree_clones;
mod upkeep;
