//! The stores themselves: a directory, a server, and stand-ins. Each makes one attempt for each call.

#[cfg(any(test, feature = "testing"))]
pub mod fault;
pub mod kinds;
pub mod local;
pub mod opened;
pub mod refusing;
pub mod remote;
