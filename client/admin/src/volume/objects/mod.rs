//! The objects in the bucket of a volume: which there are, which are missing, and who else has them.

pub mod deletion;
pub mod listing;
pub mod marker;
pub mod pages;
pub mod search;
pub mod sharing;
