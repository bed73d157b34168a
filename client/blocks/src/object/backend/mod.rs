//! The stores themselves: a directory, a server, and the doubles of tests. Each implements `Backend`.

#[cfg(any(test, feature = "testing"))]
pub mod fault;
pub mod kinds;
pub mod local;
#[cfg(any(test, feature = "testing"))]
pub mod memory;
pub mod opened;
pub mod remote;
