//! The requests of a client and its session, as state under one lock (`core`). Nothing here waits or uses the network.

pub mod answers;
pub mod clock;
pub(crate) mod core;
pub mod flight;
mod interest;
pub mod retry;
pub mod session;
pub mod slots;
mod slow_disks;
