//! Snapshots on a schedule, and snapshots and clones in the CSI driver.

mod claims;
mod schedule;
