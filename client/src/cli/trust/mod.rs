//! Commands that say who may use a cluster: certificates and grants.

pub mod access;
pub mod cert;
mod revocation;
pub mod setup;
pub mod token;
