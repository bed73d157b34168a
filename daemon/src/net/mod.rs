//! How all programs connect to a `host:port`. Once a name has been resolved, no connection waits for DNS again.

mod addresses;
pub mod dial;
pub mod resolver;
pub mod timeout;
