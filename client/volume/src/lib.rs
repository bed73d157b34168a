//! A Holdfast volume for Rust programs, without a mount.

#[cfg(feature = "layers")]
mod advice;
mod error;
#[cfg(feature = "layers")]
#[doc(hidden)]
pub mod layers;
#[cfg(not(feature = "layers"))]
#[allow(dead_code, reason = "some of it is only for Holdfast's own programs")]
mod layers;
mod options;
mod volume;

pub use error::{Error, Result, Unsaved};
pub use holdfast_blocks::codec::key::KeyError;
pub use holdfast_proto::FsErrno as Errno;
pub use options::Options;
pub use volume::Volume;
