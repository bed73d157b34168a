//! Makes the state durable: `durable` is a memtable over sled. holdfast_rules::store defines the stored bytes.
//!
#![doc = include_str!("storage.md")]

pub mod blocks;
pub mod checkpoint;
pub(crate) mod checkpoint_dir;
mod columns;
mod cursor;
pub(crate) mod disk_ops;
pub mod drain;
pub mod durable;
pub(crate) mod failure;
pub(crate) mod freeing;
pub mod image_dir;
pub mod journal;
pub(crate) mod journal_chain;
pub(crate) mod merge;
pub mod packed;
pub mod run;
pub mod scratch;
pub(crate) mod sled_image;
pub(crate) mod undo;
