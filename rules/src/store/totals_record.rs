//! The records from which the totals of a tree are added up (apply/totals).
//!
//! ```text
//! TOTALS   files | subdirectories | bytes | blocks | unsure | owner (u64 each) | is public (u8)
//! HOLES    bytes u64; nothing if they are unknown
//! COUNTED  the first inode that is not counted, u64; u64::MAX once all are
//! ```

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::{KvRead, StoreError, read};
use std::ops::{Add, Neg};

/// What some entries of a directory add up to. The numbers wrap, so a difference is a sum too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sums {
    /// Names of all that is no directory.
    pub files: u64,
    pub subdirs: u64,
    /// st_size.
    pub bytes: u64,
    /// st_blocks.
    pub blocks: u64,
    /// Files that the other numbers leave out: they have names elsewhere, or their holes are unknown.
    pub unsure: u64,
}

impl Sums {
    pub(crate) fn to_array(self) -> [u64; 5] {
        [self.files, self.subdirs, self.bytes, self.blocks, self.unsure]
    }

    pub fn from_array([files, subdirs, bytes, blocks, unsure]: [u64; 5]) -> Sums {
        Sums { files, subdirs, bytes, blocks, unsure }
    }
}

impl Add for Sums {
    type Output = Sums;
    fn add(self, other: Sums) -> Sums {
        let (these, others) = (self.to_array(), other.to_array());
        Sums::from_array(std::array::from_fn(|at| these[at].wrapping_add(others[at])))
    }
}

impl Neg for Sums {
    type Output = Sums;
    fn neg(self) -> Sums {
        Sums::from_array(self.to_array().map(u64::wrapping_neg))
    }
}

/// A directory, with what a walk would otherwise have to read from its inode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub sums: Sums,
    /// `Inode.owner`.
    pub owner: u64,
    /// Every user may list it and look at its entries.
    pub is_public: bool,
}

impl Record for Totals {
    const KIND: u8 = kind::TOTALS;
    const SIZE_HINT: usize = 49;
    fn write(&self, out: &mut Writer) {
        self.sums.to_array().into_iter().chain([self.owner]).for_each(|field| out.u64(field));
        out.u8(self.is_public.into());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let sums = Sums::from_array([input.u64()?, input.u64()?, input.u64()?, input.u64()?, input.u64()?]);
        Ok(Totals { sums, owner: input.u64()?, is_public: input.bool()? })
    }
}

/// A file's size less the bytes of its pieces. It wraps while a truncation is unfinished. No record: 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holes {
    Bytes(u64),
    /// Pieces have hidden each other, or there were too many to count.
    Unknown,
}

impl Holes {
    pub const NONE: Holes = Holes::Bytes(0);
}

impl Record for Holes {
    const KIND: u8 = kind::HOLES;
    const SIZE_HINT: usize = 8;
    fn write(&self, out: &mut Writer) {
        if let Holes::Bytes(bytes) = self {
            out.u64(*bytes);
        }
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(if input.is_empty() { Holes::Unknown } else { Holes::Bytes(input.u64()?) })
    }
}

/// Totals and holes are right for the inodes below this number. No record: they mean nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counted(pub u64);

impl Counted {
    pub const ALL: Counted = Counted(u64::MAX);

    pub fn has(self, ino: u64) -> bool {
        ino < self.0
    }
}

impl Record for Counted {
    const KIND: u8 = kind::COUNTED;
    const SIZE_HINT: usize = 8;
    fn write(&self, out: &mut Writer) {
        out.u64(self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Counted(input.u64()?))
    }
}

pub fn counted(view: &dyn KvRead, volume: u32) -> Result<Option<Counted>, StoreError> {
    read::record(view, &keys::counted(volume))
}

pub fn holes(view: &dyn KvRead, volume: u32, ino: u64) -> Result<Holes, StoreError> {
    Ok(read::record(view, &keys::holes(volume, ino))?.unwrap_or(Holes::NONE))
}

pub fn totals(view: &dyn KvRead, key: &keys::Key) -> Result<Option<Totals>, StoreError> {
    read::record(view, key)
}
