//! What all crates of the client share: their error, the names of their metrics, the names of scheduled snapshots,
//! the numbers by which metadata waits for uploads, checksums, the bounded table, and the inode number.

pub mod crc;
pub mod error;
mod ino;
pub mod loss_queue;
pub mod lru;
pub mod metrics;
pub mod object_error;
pub mod schedule;
pub mod uploads;
pub mod wait;
pub mod wildcard;

pub use holdfast_daemon::process::{memory, random, suspend};
pub use ino::{HasIno, Ino};
