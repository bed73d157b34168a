//! What all commands need of a volume: its storage and keys, its objects and their owner, its directories and tokens,
//! and the catalog of its backups.

pub(crate) mod catalog;
pub mod inspection;
#[doc(hidden)]
pub mod keys;
pub(crate) mod objects;
#[doc(hidden)]
pub mod owner;
pub(crate) mod records;
pub(crate) mod refusals;
pub mod storage;
#[doc(hidden)]
pub mod tokens;
pub mod tree;
pub(crate) mod waiting;
