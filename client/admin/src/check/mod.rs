//! Compares the metadata of a volume with its objects: for what is missing or damaged, and for what nothing needs.

pub mod blocks;
pub mod fsck;
pub mod gc;
mod mend;
pub(crate) mod mentions;
mod newest_backup;
#[doc(hidden)]
pub mod record;
mod replicas;
mod unreadable;
