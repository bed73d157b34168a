//! What all crates of the client share: their error, the names of their metrics, the names of scheduled snapshots,
//! the numbers by which metadata waits for uploads, checksums, and the bounded table.

#[doc(hidden)]
pub mod crc;
pub mod error;
#[doc(hidden)]
pub mod loss_queue;
#[doc(hidden)]
pub mod lru;
pub mod metrics;
pub mod schedule;
pub mod uploads;
pub mod wait;

#[doc(hidden)]
pub use holdfast_daemon::{memory, random, suspend};
#[cfg(feature = "wildcard")]
#[doc(hidden)]
pub mod wildcard;
