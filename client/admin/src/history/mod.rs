//! A volume's history and upkeep: backups, replicas, restores, checks, and their schedule.

pub mod backup;
pub mod check;
pub(crate) mod probe;
pub mod replica;
pub mod restore;
pub mod schedule;
