//! Commands that work on a volume through the cluster, without a mount. `holdfast_admin` does the work.

pub mod backup;
pub mod config;
pub mod destroy;
pub mod dump;
pub mod export;
pub mod format;
pub mod fsck;
pub mod gc;
pub mod import;
pub(crate) mod keys;
pub mod list;
pub mod load;
pub(crate) mod owner;
pub mod quota;
pub mod replica;
pub mod restore;
pub mod status;
mod stores;
mod unprotected;
pub mod upkeep;
pub mod usage;
pub mod watch;
