//! What administrators do to volumes and clusters without a mount. Nothing here reads arguments or prints: the work
//! takes plain options, returns a report, and speaks to an [`Operator`] on its way.
//!
//! Each folder uses only those to its right: `installation -> lifecycle -> history -> transfer -> volume`.

pub mod access_keys;
pub mod boxed;
mod history;
mod installation;
mod lifecycle;
pub mod machines;
mod transfer;
mod volume;

pub use history::{backup, check, restore};
pub use history::{replica, schedule};
pub use holdfast_backups::operator::{self, Operator};
pub use holdfast_backups::time;
pub use holdfast_common::wildcard;
pub use installation::{access, doctor, install};
pub use installation::{authority, setup};
pub use lifecycle::{create, destroy, existing, reconfigure};
pub use transfer::{dump, export, import, load};
pub use volume::{dirs, inspection, series, storage, tree};
pub use volume::{keys, owner, token_removal, tokens};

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
