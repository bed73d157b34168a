//! The reference filesystem: as simple as possible, in memory, for calls by root. Pure: no clock, no randomness, no
//! files.

pub mod bytes;
mod calls;
pub mod hold;
pub mod locks;
pub mod tree;
pub mod xattrs;

pub use tree::Model;
