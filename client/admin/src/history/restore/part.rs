//! Selects one path of a backup: all that is below it, and the directories above it. The selection is sent as the
//! records of a dump, so that the nodes count links, usage and quotas anew.

use super::state::State;
use crate::spill::Spill;
use crate::transfer::bits::Bits;
use crate::transfer::load::pieces::{self, Pieces};
use crate::transfer::path_search::{PathSearch, Subtree};
use holdfast_common::error::ClientError;
use holdfast_proto::account::Account;
use holdfast_proto::checksums::blocks_of;
use holdfast_proto::pb::{self, dump_record::Record};
use holdfast_rules::query::readable;
use holdfast_rules::store::keys::{self, kind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

pub struct Part<'a> {
    /// The names of the path, each with its directory.
    steps: Vec<(u64, &'a [u8])>,
    /// Directories of which all names are wanted.
    below: Bits,
    inodes: Bits,
    pieces: Pieces,
    block_bytes: u32,
}

impl<'a> Part<'a> {
    /// Reads a state up to its last name.
    pub async fn find(path: &'a Path, mut state: State<'_>, block_bytes: u32) -> Result<Part<'a>, ClientError> {
        let (mut search, mut entries) = (PathSearch::new(path.as_os_str().as_bytes()), Spill::default());
        let names = search.names.clone();
        while let Some(pair) = state.next().await?.filter(|pair| pair.key.first() <= Some(&kind::DENTRY)) {
            let Some(Record::Name(entry)) = record(&pair)? else { continue };
            if entry.kind() == pb::FileKind::Directory || names.last() == Some(&&entry.name[..]) {
                search.add(entry.parent, &entry.name, entry.ino)?;
            }
            entries.push([entry.parent, entry.ino])?;
        }
        let Subtree { above, top, below } = search.end()?.ok_or_else(|| {
            ClientError::Failed(format!(
                "nothing was restored: the volume had no {path:?} at that time; write the path from the volume's \
                 root, or choose an earlier time (--at)"
            ))
        })?;
        let (mut inodes, mut entries) = (Bits::default(), entries.sorted()?);
        for ino in above.iter().chain([&top]) {
            inodes.insert(*ino);
        }
        while let Some([parent, ino]) = entries.next().await? {
            if below.contains(parent) {
                inodes.insert(ino);
            }
        }
        let steps = above.into_iter().zip(names).collect();
        Ok(Part { steps, below, inodes, pieces: Pieces::new(block_bytes), block_bytes })
    }

    /// The records that are due after this pair of the state.
    pub fn take(&mut self, pair: &pb::StatePair) -> Result<Vec<Record>, ClientError> {
        match record(pair)?.filter(|record| self.wants(record)) {
            Some(Record::Piece(piece)) => self.take_piece(piece),
            // The file counted in the directory of another of its names.
            Some(Record::Inode(attr)) if !self.inodes.contains(attr.quota) => {
                Ok(vec![Record::Inode(pb::Attr { quota: 0, ..attr })])
            }
            other => Ok(Vec::from_iter(other)),
        }
    }

    fn wants(&self, record: &Record) -> bool {
        match record {
            Record::Inode(attr) => self.inodes.contains(attr.ino),
            Record::Name(entry) => {
                self.below.contains(entry.parent) || self.steps.contains(&(entry.parent, &entry.name))
            }
            Record::Piece(piece) => self.inodes.contains(piece.key.unwrap_or_default().ino),
            Record::Symlink(link) => self.inodes.contains(link.ino),
            Record::Xattr(attribute) => self.inodes.contains(attribute.ino),
            Record::Quota(quota) => self.inodes.contains(quota.ino) || Account::of(quota.ino).is_some(),
            Record::Source(_) => true,
            Record::Shared(_) => false,
        }
    }

    /// `Pieces` cuts and joins pieces of one block each, as a dump has them.
    fn take_piece(&mut self, found: pb::FilePiece) -> Result<Vec<Record>, ClientError> {
        let pb::PieceKey { ino, order, .. } = found.key.unwrap_or_default();
        let damaged = || ClientError::Damaged(format!("a piece of inode {ino} in the backup"));
        let piece = found.slice.filter(pieces::is_sound).ok_or_else(damaged)?;
        if !piece.has_objects() {
            return self.pieces.add(ino, order, piece);
        }
        let mut due = Vec::new();
        for block in blocks_of(piece.slice_offset, piece.len, self.block_bytes) {
            let slice_offset = piece.slice_offset.max(block * self.block_bytes);
            let len = (piece.slice_offset + piece.len).min((block + 1).saturating_mul(self.block_bytes)) - slice_offset;
            let chunk_offset = piece.chunk_offset + (slice_offset - piece.slice_offset);
            let block_crc32c = Vec::from_iter(piece.checksum(block, self.block_bytes));
            let one = pb::Piece { chunk_offset, len, slice_offset, block_crc32c, ..piece.clone() };
            due.extend(self.pieces.add(ino, order, one)?);
        }
        Ok(due)
    }

    /// The last pieces, and id and count of each slice with several pieces.
    pub fn end(mut self) -> Result<(Vec<Record>, Spill<[u64; 2]>), ClientError> {
        let (last, mut shared) = (self.pieces.flush()?, Spill::default());
        self.pieces.shared(|record| match record {
            Record::Shared(slice) => shared.push([slice.slice_id, slice.pieces]),
            _ => Ok(()),
        })?;
        Ok((last, shared))
    }
}

fn record(pair: &pb::StatePair) -> Result<Option<Record>, ClientError> {
    let found = readable::record(&keys::in_volume(0, &pair.key), &pair.value);
    Ok(found.map_err(|error| ClientError::Damaged(format!("the backup: {error}")))?.and_then(|found| found.record))
}
