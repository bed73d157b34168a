//! An installation: its machines, their certificates and services, and `doctor`.

pub mod access;
pub mod authority;
#[doc(hidden)]
pub mod doctor;
#[doc(hidden)]
pub mod install;
pub mod setup;
