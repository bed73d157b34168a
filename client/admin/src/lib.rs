//! What administrators do to volumes and clusters without a mount. Nothing here reads arguments or prints: the work
//! takes plain options, returns a report, and speaks to an [`Operator`] on its way.

pub mod authority;
pub mod backup;
mod bits;
#[doc(hidden)]
pub mod boxed;
pub mod check;
pub mod create;
mod dependence;
pub mod destroy;
#[doc(hidden)]
pub mod doctor;
pub mod dump;
pub mod export;
pub mod import;
pub mod inspection;
#[doc(hidden)]
pub mod install;
#[doc(hidden)]
pub mod keys;
pub mod load;
#[doc(hidden)]
pub mod machines;
mod objects;
#[doc(hidden)]
pub mod owner;
mod path_search;
mod places;
mod probe;
pub mod reconfigure;
#[doc(hidden)]
pub mod replica;
pub mod restore;
#[doc(hidden)]
pub mod schedule;
pub mod setup;
mod stale;
pub mod storage;
#[doc(hidden)]
pub mod tokens;
pub mod tree;
mod waiting;
mod walk;
mod watched;

pub use holdfast_backups::operator::{self, Operator};
pub use holdfast_backups::time;
#[doc(hidden)]
pub use holdfast_common::wildcard;

use holdfast_backups::spill;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::upkeep::Upkeep;
use std::time::Duration;

/// How long to wait for a leader.
const PATIENCE: Duration = Duration::from_secs(60);

/// The calls for the upkeep of the volume with this id. 0: the volume does not exist yet.
pub fn upkeep(config: MetaConfig, volume: u32) -> Upkeep {
    Upkeep { config, volume, patience: PATIENCE }
}
