//! Blocks: the immutable pieces in which the bytes of files are stored. Nothing here knows of files or of the cluster.
//!
//! From the top: `read` verifies blocks and keeps them in memory. `BlockStore` finds a block in the cache on disk, on a
//! stage or in the bucket. `Bucket` gives it its name and its format there. `object` moves plain objects.

mod body;
mod bucket;
pub mod buffer;
pub mod cache;
pub mod codec;
mod disk_health;
mod error;
pub mod group;
pub mod imports;
pub mod keys;
pub mod object;
mod outage;
pub mod read;
pub mod replica;
mod retries;
pub mod staging;
mod store;

pub use bucket::{Bucket, Listed};
pub use error::{BlockError, Flaw};
pub use retries::Retries;
pub use store::BlockStore;
