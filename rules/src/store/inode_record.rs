//! The INODE and SLICE records: the attributes of an inode, and where the bytes of a file are.
//!
//! ```text
//! INODE        kind u8 | mode | nlink | uid | gid | rdev (u32 each) | size u64
//!              | atime mtime ctime btime (i64, u32 each)
//!              | generation | data version | parent | entries | orphaned at (u64 each)
//!              | marks of xattrs u32, quota u64, owner u64, read-only u8 and uncharged u8, where they are not 0
//!              Version 2 begins with: appends from u64 | through u64
//! SLICE        slice id u64 | chunk offset | len | slice offset | slice len (u32 each) | crc32c of each block u32
//! ```

use super::StoreError;
use super::codec::{Reader, Record, Writer};
use super::keys::kind;
use super::records::{Stamp, read_kind};
use super::source_record::{read_origin, write_origin};
use bytes::Bytes;
use holdfast_proto::checksums::{blocks_of, index_of};
use holdfast_proto::pb::{self, FileKind};
use std::ops::Range;

/// Size of a directory in stat(2), bytes.
const DIRECTORY_SIZE_BYTES: u64 = 4096;

/// An inode; its number is in its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inode {
    pub ino: u64,
    pub kind: FileKind,
    /// Permission bits, 0o7777.
    pub mode: u32,
    pub nlink: u32,
    pub uid: u32,
    pub gid: u32,
    pub rdev: u32,
    /// For a directory 0, or in the trash the directory that it was in before. For an hour of the trash, the sum of the
    /// sizes of its files.
    pub size: u64,
    pub atime: Stamp,
    pub mtime: Stamp,
    pub ctime: Stamp,
    pub btime: Stamp,
    /// Log index at which the inode was created. In a snapshot, see `holdfast_proto::stat::source_ino`.
    pub generation: u64,
    /// Log index of the last change of the data.
    pub data_version: u64,
    /// The directory that the inode is in: ".." of a directory, and for others see apply/tree/home. 0: its names are in
    /// several directories.
    pub parent: u64,
    /// For a directory, its number of entries. For a file in the trash, the directory that it was in before.
    pub entries: u64,
    /// Log index at which the inode lost its last name. 0 while it has one.
    pub orphaned_at: u64,
    /// Which extended attributes the inode has: bits of `holdfast_proto::xattr::mark`.
    pub xattrs: u32,
    /// The directory whose quota counts the inode (apply/quotas/quota.rs). 0: none.
    pub quota: u64,
    /// For a directory, the owner that it was given to (apply/writeback/owner.rs). 0: none.
    pub owner: u64,
    /// It is part of a snapshot, and never changes.
    pub read_only: bool,
    /// It is part of a snapshot that root has made, and counts in no quota of a user or group.
    pub uncharged: bool,
    /// The last run of appends. It never leaves the nodes, because clients before version 0.9 cannot decode it.
    pub appends: Option<Appends>,
}

/// Two data versions of a file, between which all changes were appends. Other changes leave the pair as it is, so it
/// counts only while `through` is the file's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appends {
    pub from: u64,
    pub through: u64,
}

impl Inode {
    pub fn is_dir(&self) -> bool {
        self.kind == FileKind::Directory
    }

    pub fn is_regular(&self) -> bool {
        self.kind == FileKind::Regular
    }

    pub fn is_orphan(&self) -> bool {
        self.nlink == 0
    }

    /// Bytes that count in the volume's usage while the inode has a name.
    pub(crate) fn charge_bytes(&self) -> u64 {
        if self.is_regular() { self.size } else { 0 }
    }

    /// The oldest data version since which all changes were appends.
    pub fn appended_since(&self) -> u64 {
        let current = self.appends.filter(|appends| appends.through == self.data_version);
        current.map_or(self.data_version, |appends| appends.from)
    }

    /// The record for a mount or a backup.
    pub fn exported(self) -> Inode {
        Inode { appends: None, ..self }
    }

    pub fn to_attr(&self) -> pb::Attr {
        pb::Attr {
            ino: self.ino,
            generation: self.generation,
            kind: self.kind.into(),
            mode: self.mode,
            nlink: self.nlink,
            uid: self.uid,
            gid: self.gid,
            rdev: self.rdev,
            size: if self.is_dir() { DIRECTORY_SIZE_BYTES } else { self.size },
            atime: Some(self.atime.into()),
            mtime: Some(self.mtime.into()),
            ctime: Some(self.ctime.into()),
            btime: Some(self.btime.into()),
            data_version: self.data_version,
            parent: self.parent,
            xattrs: self.xattrs,
            quota: self.quota,
            read_only: self.read_only,
            uncharged: self.uncharged,
            // query/holes.rs counts them.
            holes: 0,
        }
    }

    /// The record of a file with a name, from its attributes. None for a directory: its record has more.
    pub fn of_file(attr: &pb::Attr) -> Option<Inode> {
        let stamp = |time: Option<pb::TimeSpec>| time.unwrap_or_default().into();
        (attr.kind() != FileKind::Directory && attr.nlink > 0).then(|| Inode {
            ino: attr.ino,
            kind: attr.kind(),
            mode: attr.mode,
            nlink: attr.nlink,
            uid: attr.uid,
            gid: attr.gid,
            rdev: attr.rdev,
            size: attr.size,
            atime: stamp(attr.atime),
            mtime: stamp(attr.mtime),
            ctime: stamp(attr.ctime),
            btime: stamp(attr.btime),
            generation: attr.generation,
            data_version: attr.data_version,
            parent: attr.parent,
            entries: 0,
            orphaned_at: 0,
            xattrs: attr.xattrs,
            quota: attr.quota,
            owner: 0,
            read_only: attr.read_only,
            uncharged: attr.uncharged,
            appends: None,
        })
    }

    /// # Errors
    /// Stored data is damaged.
    pub fn from_stored(ino: u64, bytes: &[u8]) -> Result<Inode, StoreError> {
        Ok(Inode { ino, ..Inode::decode(bytes)? })
    }
}

fn write_stamp(stamp: Stamp, out: &mut Writer) {
    out.i64(stamp.sec);
    out.u32(stamp.nsec);
}

fn read_stamp(input: &mut Reader<'_>) -> Result<Stamp, StoreError> {
    Ok(Stamp { sec: input.i64()?, nsec: input.u32()? })
}

impl Record for Inode {
    const KIND: u8 = kind::INODE;
    const VERSION: u8 = 2;
    const SIZE_HINT: usize = 1 + 20 + 8 + 48 + 40 + 4;

    fn version(&self) -> u8 {
        if self.appends.is_some() { 2 } else { 1 }
    }

    fn write(&self, out: &mut Writer) {
        if let Some(Appends { from, through }) = self.appends {
            out.u64(from);
            out.u64(through);
        }
        out.u8(self.kind as i32 as u8);
        for field in [self.mode, self.nlink, self.uid, self.gid, self.rdev] {
            out.u32(field);
        }
        out.u64(self.size);
        for stamp in [self.atime, self.mtime, self.ctime, self.btime] {
            write_stamp(stamp, out);
        }
        for field in [self.generation, self.data_version, self.parent, self.entries, self.orphaned_at] {
            out.u64(field);
        }
        // Written only if they are not 0, so that the record of a plain inode stays as in older versions.
        if (self.xattrs, self.quota, self.owner) != (0, 0, 0) || self.read_only {
            out.u32(self.xattrs);
        }
        if (self.quota, self.owner) != (0, 0) || self.read_only {
            out.u64(self.quota);
        }
        if self.owner != 0 || self.read_only {
            out.u64(self.owner);
        }
        if self.read_only {
            out.u8(1);
            if self.uncharged {
                out.u8(1);
            }
        }
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let appends =
            if input.version == 1 { None } else { Some(Appends { from: input.u64()?, through: input.u64()? }) };
        let inode = Inode {
            ino: 0,
            kind: read_kind(input)?,
            mode: input.u32()?,
            nlink: input.u32()?,
            uid: input.u32()?,
            gid: input.u32()?,
            rdev: input.u32()?,
            size: input.u64()?,
            atime: read_stamp(input)?,
            mtime: read_stamp(input)?,
            ctime: read_stamp(input)?,
            btime: read_stamp(input)?,
            generation: input.u64()?,
            data_version: input.u64()?,
            parent: input.u64()?,
            entries: input.u64()?,
            orphaned_at: input.u64()?,
            xattrs: if input.is_empty() { 0 } else { input.u32()? },
            quota: if input.is_empty() { 0 } else { input.u64()? },
            owner: if input.is_empty() { 0 } else { input.u64()? },
            read_only: !input.is_empty() && input.bool()?,
            uncharged: !input.is_empty() && input.bool()?,
            appends,
        };
        if inode.uncharged && !inode.read_only {
            Err(input.damaged("uncharged outside of a snapshot"))
        } else {
            Ok(inode)
        }
    }
}

/// A piece: shows a part of a slice in a chunk. Its file, chunk and order are in its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlicePiece {
    /// 0 is a hole: zeros.
    pub slice_id: u64,
    pub chunk_offset: u32,
    pub len: u32,
    pub slice_offset: u32,
    /// 0 for an inline piece.
    pub slice_len: u32,
    pub block_crc32c: Vec<u32>,
    /// The `len` bytes of an inline piece. Such a piece belongs to nobody else: a copy gets bytes of its own.
    pub data: Bytes,
    /// Where the bytes of an imported piece are. Nothing counts such pieces, and no object goes with the last one.
    pub origin: Option<Box<pb::Origin>>,
}

impl SlicePiece {
    pub fn is_inline(&self) -> bool {
        self.slice_id != 0 && self.slice_len == 0
    }

    /// Whether it shows a part of the volume's own objects. A hole, an inline and an imported piece do not.
    pub fn has_objects(&self) -> bool {
        self.slice_len != 0 && self.origin.is_none()
    }

    /// Bytes that it has with it: inline data, or the name of its object.
    pub(crate) fn carried_bytes(&self) -> usize {
        self.data.len() + self.origin.as_ref().map_or(0, |origin| origin.text_bytes())
    }

    /// Without an origin, so that no write can make a file show a source.
    pub fn from_wire(slice: &pb::Piece) -> SlicePiece {
        SlicePiece {
            slice_id: slice.slice_id,
            chunk_offset: slice.chunk_offset,
            len: slice.len,
            slice_offset: slice.slice_offset,
            slice_len: slice.slice_len,
            block_crc32c: slice.block_crc32c.clone(),
            data: slice.data.clone(),
            origin: None,
        }
    }

    pub fn into_wire(self, chunk: u32) -> pb::Piece {
        pb::Piece {
            chunk,
            chunk_offset: self.chunk_offset,
            len: self.len,
            slice_id: self.slice_id,
            slice_offset: self.slice_offset,
            slice_len: self.slice_len,
            block_crc32c: self.block_crc32c,
            data: self.data,
            origin: self.origin,
        }
    }

    pub fn hole(chunk_offset: u32, len: u32) -> SlicePiece {
        let (block_crc32c, data) = (Vec::new(), Bytes::new());
        SlicePiece { slice_id: 0, chunk_offset, len, slice_offset: 0, slice_len: 0, block_crc32c, data, origin: None }
    }

    fn checksum(&self, block: u32, block_bytes: u32) -> Option<u32> {
        let list = &self.block_crc32c;
        list.get(index_of(block, self.slice_offset, self.slice_len, list.len(), block_bytes)?).copied()
    }

    /// The part of the piece in `range`, which must lie within it. It has only the checksums of the blocks that it
    /// shows.
    pub fn part(&self, range: Range<u32>, block_bytes: u32) -> SlicePiece {
        let skipped = if self.slice_id == 0 { 0 } else { range.start.saturating_sub(self.chunk_offset) };
        let (slice_offset, len) = (self.slice_offset.saturating_add(skipped), range.end.saturating_sub(range.start));
        let shown = if self.has_objects() { blocks_of(slice_offset, len, block_bytes) } else { 0..0 };
        let block_crc32c = shown.filter_map(|block| self.checksum(block, block_bytes)).collect();
        let SlicePiece { slice_id, slice_len, .. } = *self;
        let data = match self.is_inline() {
            true => self.data.slice(skipped as usize..(skipped + len) as usize),
            false => Bytes::new(),
        };
        let origin = self.origin.clone();
        SlicePiece { slice_id, chunk_offset: range.start, len, slice_offset, slice_len, block_crc32c, data, origin }
    }

    /// This piece and the next as one. Only valid if `goes_on_as` is true.
    pub fn joined(&self, next: &SlicePiece, block_bytes: u32) -> SlicePiece {
        let len = self.len.saturating_add(next.len);
        let known = |block| self.checksum(block, block_bytes).or_else(|| next.checksum(block, block_bytes));
        let block_crc32c = match self.has_objects() {
            true => blocks_of(self.slice_offset, len, block_bytes).filter_map(known).collect(),
            false => Vec::new(),
        };
        let data = [&self.data[..], &next.data].concat().into();
        SlicePiece { len, block_crc32c, data, origin: self.origin.clone(), ..*self }
    }

    /// Whether `next` follows directly, both in the slice and in the chunk.
    pub(crate) fn goes_on_as(&self, next: &SlicePiece) -> bool {
        (self.slice_id, self.slice_len) == (next.slice_id, next.slice_len)
            && self.chunk_end() == u64::from(next.chunk_offset)
            && u64::from(self.slice_offset) + u64::from(self.len) == u64::from(next.slice_offset)
    }

    /// First byte of the chunk after the piece. u64, so that damaged records cannot overflow it.
    pub(crate) fn chunk_end(&self) -> u64 {
        u64::from(self.chunk_offset) + u64::from(self.len)
    }
}

impl Record for SlicePiece {
    const KIND: u8 = kind::SLICE;
    const VERSION: u8 = 2;
    const SIZE_HINT: usize = 24 + 8;

    fn version(&self) -> u8 {
        if self.origin.is_some() { 2 } else { 1 }
    }

    fn write(&self, out: &mut Writer) {
        out.u64(self.slice_id);
        for field in [self.chunk_offset, self.len, self.slice_offset, self.slice_len] {
            out.u32(field);
        }
        if let Some(origin) = &self.origin {
            return write_origin(origin, out);
        }
        for &crc in &self.block_crc32c {
            out.u32(crc);
        }
        out.rest(&self.data);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let mut piece = SlicePiece {
            slice_id: input.u64()?,
            chunk_offset: input.u32()?,
            len: input.u32()?,
            slice_offset: input.u32()?,
            slice_len: input.u32()?,
            block_crc32c: Vec::with_capacity(1),
            data: Bytes::new(),
            origin: None,
        };
        if input.version == 2 {
            piece.origin = Some(read_origin(input)?.into());
            return if piece.slice_len == 0 {
                Err(input.damaged("an imported piece without a slice"))
            } else {
                Ok(piece)
            };
        }
        if piece.is_inline() {
            piece.data = Bytes::copy_from_slice(input.rest());
            let is_whole = piece.data.len() == piece.len as usize;
            return if is_whole { Ok(piece) } else { Err(input.damaged("an inline piece without all its bytes")) };
        }
        while !input.is_empty() {
            piece.block_crc32c.push(input.u32()?);
        }
        Ok(piece)
    }
}

#[cfg(test)]
#[path = "inode_record_test.rs"]
mod tests;
