//! An installation: its machines, their certificates and services, and `doctor`.

pub mod access;
pub mod authority;
pub mod doctor;
pub mod install;
pub mod setup;
