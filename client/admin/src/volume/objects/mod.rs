//! The objects in the bucket of a volume: which there are, which are missing, and who else has them.

pub(crate) mod deletion;
pub mod listing;
pub(crate) mod marker;
pub mod pages;
pub mod search;
pub(crate) mod sharing;
