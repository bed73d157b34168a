//! Volumes that come from JuiceFS or from a dump, or move to another bucket.

pub mod juicefs;
pub mod juicefs_commands;
pub mod juicefs_mounts;
pub mod juicefs_names;
pub mod load;
pub mod load_parts;
mod load_settings;
pub mod new_place;
