//! A volume's history and upkeep: backups, replicas, restores, checks, and their schedule.

pub mod backup;
pub mod check;
pub(crate) mod probe;
#[doc(hidden)]
pub mod replica;
pub mod restore;
#[doc(hidden)]
pub mod schedule;
