//! What all commands need of a volume: its storage and keys, its objects and their owner, its directories and tokens,
//! and the catalog of its backups.

pub(crate) mod catalog;
pub mod dirs;
pub mod inspection;
pub mod keys;
pub(crate) mod objects;
pub mod owner;
pub(crate) mod records;
pub(crate) mod refusals;
pub mod series;
pub mod storage;
pub mod token_removal;
pub mod tokens;
pub mod tree;
pub(crate) mod waiting;
