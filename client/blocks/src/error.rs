//! Pure: why a block was not read, and the checks of its bytes.

use crate::codec::sums::{self, crc32c};
use crate::keys::BlockName;
use crate::object::ObjectError;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_proto::slice_id;

/// What is wrong with a block, although the store has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    #[error("it is missing")]
    Missing,
    #[error("it is missing, and may still be on the disk of the mount that wrote it")]
    NotUploaded,
    /// None of its bytes may be used: a checksum is no protection against a forger.
    #[error("it cannot be decrypted or decompressed")]
    Undecodable,
    /// Of an imported block.
    #[error("it has changed since, or is gone")]
    Changed,
    #[error("it is imported, and its source is unknown")]
    NoSource,
    #[error("it has {found} bytes instead of {wanted}")]
    Length { found: u64, wanted: u32 },
    #[error("its checksum is {found:08x} instead of {wanted:08x}")]
    Checksum { found: u32, wanted: u32 },
}

impl Flaw {
    /// That of a block which the store does not have.
    pub fn missing(name: BlockName) -> Flaw {
        if slice_id::may_be_staged(name.slice_id) { Flaw::NotUploaded } else { Flaw::Missing }
    }

    /// # Errors
    /// An object of this size cannot be the block.
    pub fn check_size(name: BlockName, found: u64) -> Result<(), Flaw> {
        sums::is_size(name.len, found).then_some(()).ok_or(Flaw::Length { found, wanted: name.len })
    }

    /// The block in an object, without the checksums behind it. `wanted`: its checksum, if metadata has one.
    ///
    /// # Errors
    /// The object has another length, or other bytes.
    pub fn check(name: BlockName, wanted: Option<u32>, object: &Bytes) -> Result<Bytes, Flaw> {
        Flaw::check_size(name, object.len() as u64)?;
        let bytes = object.slice(..name.len as usize);
        match wanted.map(|wanted| (crc32c(&bytes), wanted)) {
            Some((found, wanted)) if found != wanted => Err(Flaw::Checksum { found, wanted }),
            _ => Ok(bytes),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    #[error("block {0}: {1}")]
    Flawed(BlockName, Flaw),
    /// The store has failed or refused.
    #[error(transparent)]
    Store(ObjectError),
}

impl BlockError {
    /// What an error of the store means for a block.
    pub fn of(name: BlockName, error: ObjectError) -> BlockError {
        match error {
            ObjectError::NotFound(_) => BlockError::Flawed(name, Flaw::missing(name)),
            other => BlockError::Store(other),
        }
    }

    pub fn is_missing(&self) -> bool {
        matches!(self, BlockError::Flawed(_, Flaw::Missing | Flaw::NotUploaded))
    }
}

impl From<BlockError> for ClientError {
    fn from(error: BlockError) -> ClientError {
        match error {
            BlockError::Flawed(_, Flaw::NotUploaded) => ClientError::NotUploaded(error.to_string()),
            BlockError::Flawed(..) => ClientError::Damaged(error.to_string()),
            BlockError::Store(error) => error.into(),
        }
    }
}
