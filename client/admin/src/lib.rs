//! What commands do to a volume without a mount.

pub mod tree;
