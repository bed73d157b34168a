//! TLS, certificates, grants and encryption.

pub mod access;
pub mod access_keys;
mod bucket_directory;
mod encrypted_backups;
pub mod encryption;
pub mod grant_limits;
pub mod grants;
pub mod keystreams;
pub mod listeners;
pub mod renewal;
pub mod secrets;
pub mod tls;
pub mod tokens;
