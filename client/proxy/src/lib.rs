//! Both ends of a token's way to its volume. `server` is the proxy, and trusts nothing that it receives. `store` is
//! what the token's client has in the place of a bucket.
//!
#![doc = include_str!("tokens.md")]

pub mod server;
pub mod store;

/// A block travels in messages of this size.
const PART_BYTES: usize = 256 << 10;
