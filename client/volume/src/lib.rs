//! A Holdfast volume for Rust programs, without a mount.
//!
//! A [`Volume`] is a client like a mount: it sees the same files, and keeps the same promises. Names and attributes are
//! linearizable, and a file that is opened has all data of every close before. Each change happens exactly once, also
//! when the leader of the cluster dies. It runs in a tokio runtime, and needs neither root nor FUSE.
//!
//! ```
//! use holdfast_volume::{Options, Volume};
//!
//! # holdfast_tests::library::example(async |url| {
//! // Such as holdfast://10.0.0.1:9460,10.0.0.2:9460,10.0.0.3:9460/data
//! let volume = Volume::open(Options::new(url)?).await?;
//! volume.create_dir_all("models/v1").await?;
//! volume.write("models/v1/weights", vec![7; 100_000]).await?;
//! volume.clone_tree("models/v1", "models/v2").await?;
//! assert_eq!(volume.metadata("models/v2/weights").await?.len, 100_000);
//! volume.close().await?;
//! # Ok(()) });
//! ```
//!
//! Paths begin at the root of the volume, with or without a slash. Neither `..` nor a symbolic link leads above it.

#![warn(missing_docs)]

#[cfg(feature = "layers")]
mod advice;
mod attributes;
mod error;
mod file;
#[cfg(feature = "layers")]
#[doc(hidden)]
pub mod layers;
#[cfg(not(feature = "layers"))]
#[allow(dead_code, reason = "some of it is only for Holdfast's own programs")]
mod layers;
mod listing;
mod many;
mod metadata;
mod options;
mod past;
mod paths;
mod volume;
mod watch;

pub use attributes::Usage;
pub use error::{Error, Result, Unsaved};
pub use file::{File, OpenOptions};
pub use holdfast_blocks::codec::key::KeyError;
pub use holdfast_proto::FsErrno as Errno;
pub use listing::{DirEntry, ReadDir};
pub use many::Wanted;
pub use metadata::{FileType, Metadata};
pub use options::Options;
pub use past::Past;
pub use volume::Volume;
pub use watch::{Change, ChangeKind, Cursor, Since, Watch};
