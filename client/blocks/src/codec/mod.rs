//! How the bytes of a block become those of an object: checksums, compression and encryption.
//! Calls go forward: key -> formats -> frames -> {cipher, sums}.

pub mod base64;
pub mod cipher;
pub mod formats;
pub mod frames;
pub mod juicefs_key;
pub mod key;
pub mod sums;
