//! Makes the state durable: `durable` is a memtable over sled. holdfast_rules::store defines the stored bytes.

pub mod blocks;
pub mod checkpoint;
pub mod checkpoint_dir;
mod columns;
mod cursor;
pub(crate) mod disk_ops;
pub mod drain;
pub mod durable;
pub(crate) mod failure;
pub mod freeing;
pub mod image_dir;
pub mod journal;
pub mod journal_chain;
pub mod merge;
pub mod packed;
pub mod run;
pub mod scratch;
pub mod sled_image;
pub mod undo;
