//! TLS, certificates, grants and encryption.

pub mod access;
mod bucket_directory;
mod encrypted_backups;
pub mod encryption;
pub mod grant_limits;
pub mod grants;
pub mod keystreams;
pub mod renewal;
pub mod tls;
pub mod tokens;
