//! Snapshots on a schedule.
