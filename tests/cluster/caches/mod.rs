//! The cache on disk, and cache groups.

pub mod cache_groups;
pub mod cache_room;
pub mod disk_cache;
pub mod kernel_names;
pub mod metadata;
pub mod warmup;
