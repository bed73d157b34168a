//! What all crates of the client share: their error, the names of their metrics, the names of scheduled snapshots,
//! the numbers by which metadata waits for uploads, checksums, and the bounded table.

pub mod crc;
pub mod error;
pub mod loss_queue;
pub mod lru;
pub mod metrics;
pub mod object_error;
pub mod schedule;
pub mod uploads;
pub mod wait;
pub mod wildcard;

pub use holdfast_daemon::{memory, random, suspend};
