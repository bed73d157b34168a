//! Moves data into and out of a volume: objects by import and export, metadata by dump and load.

pub(crate) mod bits;
pub(crate) mod dependence;
pub mod dump;
pub mod export;
pub mod import;
pub mod load;
pub(crate) mod path_search;
pub(crate) mod places;
pub(crate) mod stale;
pub(crate) mod walk;
pub(crate) mod watched;
