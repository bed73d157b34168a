//! How all programs connect to a `host:port`. Once a name has been resolved, no connection waits for DNS again.
//!
//! - A name is looked up again periodically, and when a connection has failed. A failed lookup changes nothing.
//! - Names are resolved before they are needed. A node keeps those of all members current. A client resolves them when
//!   it attaches to a leader, and when the members change.
//! - All addresses are tried, with IPv6 and IPv4 in turn. The one that worked comes first the next time. One that
//!   failed, was silent, or showed a wrong certificate comes last.
//! - The last address that worked is kept even if DNS no longer lists it, because the new answer may be wrong. It is
//!   tried last. The certificate, the cluster id and the store id show whether the right node is still there.
//!
//! Connections to object stores never use an address that DNS has withdrawn. They wait up to 200 ms for a lookup that
//! is under way, because the addresses of large stores change often.
//!
//! The answers are only in memory, so a node, a mount or a remount that starts needs DNS once. A node that starts
//! without DNS still follows and votes, because the others connect to it.

mod addresses;
pub mod dial;
pub mod listen;
pub mod local_user;
pub mod resolver;
pub mod timeout;
pub mod tls;
