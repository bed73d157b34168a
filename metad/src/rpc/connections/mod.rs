//! Incoming connections, before any request: the listening port, limits, the TLS handshake, and who the caller is.

pub(crate) mod connection_limit;
pub(crate) mod handshake;
pub mod listener;
pub(crate) mod principal;
pub(crate) mod revocable;
