//! A mount on its machine: options, namespaces, privileges, sessions and outages.

pub mod containers;
pub mod costs;
pub mod exec;
pub mod flags;
pub mod fstab;
pub mod fstab_options;
pub mod guard;
pub mod hidden_callers;
pub mod internal_files;
pub mod kernel_flags;
pub mod kernels;
pub mod killed_jobs;
pub mod limits;
pub mod options;
pub mod outage;
pub mod past_flags;
pub mod permissions;
pub mod pid_namespace;
pub mod privileges;
pub mod scripts;
pub mod self_wait;
pub mod sessions;
pub mod signals;
pub mod sigterm;
pub mod surroundings;
pub mod suspend;
