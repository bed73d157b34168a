//! The objects in the bucket of a volume: which there are, which are missing, and whose they are.

pub mod listing;
pub mod search;
pub mod sharing;
