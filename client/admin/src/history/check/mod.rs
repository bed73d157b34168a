//! Compares the metadata of a volume with its objects: for what is missing or damaged, and for what nothing needs.

pub mod blocks;
pub mod fsck;
pub mod gc;
pub(crate) mod history;
mod mend;
pub(crate) mod mentions;
pub mod record;
mod replicas;
mod unreadable;
pub mod usage;
mod wrong;
