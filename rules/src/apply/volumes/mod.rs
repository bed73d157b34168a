//! Whole volumes: what a new one begins with, which records a backup contains, and how a dump is loaded.

pub mod lasting;
pub(super) mod load;
pub(crate) mod schedules;
pub(super) mod volume;

pub use volume::check_settings;
