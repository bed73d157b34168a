//! Totals: each directory has the sums of its own entries, under the number of its parent. So a tree is added up from
//! its directories alone (query/totals.rs), and a change costs the same at any depth.
//!
//! No operation knows of them: they follow from the records that a log entry has changed (`follow`). Backups and dumps
//! have none. A volume that was restored, repaired or made below level 2 is counted in steps (`count`).
//!
//! Sums over whole subtrees would answer at once, but each change would rewrite all directories above it, and a deep
//! tree would stall the state machine.
//!
//! `holdfast summary` lists directories until the volume is counted. It also lists a directory, and those above it, if:
//! - a file in it has names in other directories, and must count once;
//! - a file's holes are unknown: its pieces have hidden each other, or it had more than 4 096 when it was counted;
//! - a mount with `--writeback` owns it, and may have unsent changes;
//! - the caller may not list it, or it lies more than 256 levels below.
//!
//! Like `df`, totals lack what a program has written and not yet flushed. They include what another filesystem covers.

pub(super) mod count;
pub(super) mod follow;

use super::clone::workshop;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::keys::{self, Key, SETTLED};
use crate::store::totals_record::{self, Counted, Holes, Sums, Totals};
use crate::store::{StoreError, txn::Txn};
use holdfast_proto::limits::HOLES_FILE_BYTES_MIN;
use holdfast_proto::xattr::mark;
use holdfast_proto::{ROOT_INO, TRASH_INO, stat};
use std::collections::BTreeMap;

/// Each HOME key adds this to its directory: a tree has the file once, however many of its names are in it.
pub(crate) const OF_A_HOME: Sums = Sums { files: 0, subdirs: 0, bytes: 0, blocks: 0, unsure: 1 };

/// The directory that lists an inode. 0: none does, or several do.
pub(crate) fn listed_in(inode: &Inode) -> u64 {
    let is_unlisted = inode.is_orphan() || [ROOT_INO, TRASH_INO, workshop::INO].contains(&inode.ino);
    if is_unlisted { 0 } else { inode.parent }
}

/// What an inode adds to the directory that lists it.
pub(crate) fn share_of(inode: &Inode, holes: Holes) -> Sums {
    if inode.is_dir() {
        return Sums { subdirs: 1, ..Sums::default() };
    }
    let data_bytes = match holes {
        _ if inode.size < HOLES_FILE_BYTES_MIN => Some(inode.size),
        Holes::Bytes(holes) => inode.size.checked_sub(holes),
        Holes::Unknown => None,
    };
    data_bytes.map_or(OF_A_HOME, |data_bytes| Sums {
        files: inode.nlink.into(),
        bytes: inode.size,
        blocks: stat::blocks(inode.size, data_bytes),
        ..Sums::default()
    })
}

/// The holes of a file after a piece has come (`sign` 1) or gone (-1).
pub(crate) fn with_piece(holes: Holes, order: u64, piece: &SlicePiece, sign: i64) -> Holes {
    match holes {
        Holes::Bytes(_) if order & SETTLED == 0 => Holes::Unknown,
        Holes::Bytes(bytes) if piece.slice_id != 0 => {
            Holes::Bytes(bytes.wrapping_add_signed(-sign * i64::from(piece.len)))
        }
        same => same,
    }
}

/// None for what has no totals: a file, or a directory that was removed.
pub fn key_of(volume: u32, inode: &Inode) -> Option<Key> {
    (inode.is_dir() && !inode.is_orphan()).then(|| keys::totals(volume, listed_in(inode), inode.ino))
}

pub fn record_of(dir: &Inode, sums: Sums) -> Totals {
    Totals { sums, owner: dir.owner, is_public: dir.mode & 0o555 == 0o555 && dir.xattrs & mark::ACL_ACCESS == 0 }
}

/// Starts the totals of a volume that this log entry makes.
pub(super) fn begin(txn: &mut Txn<'_>, volume: u32) {
    txn.put(&keys::counted(volume), &Counted::ALL);
}

/// Voids the totals of a volume. The leader counts them anew.
pub(super) fn give_up(txn: &mut Txn<'_>, volume: u32) -> Result<(), StoreError> {
    if totals_record::counted(txn, volume)?.is_some() {
        txn.delete(&keys::counted(volume));
    }
    Ok(())
}

/// By directory: what its sums gain.
#[derive(Default)]
struct Gains(BTreeMap<u64, Sums>);

impl Gains {
    fn add(&mut self, dir: u64, gain: Sums) {
        if dir != 0 {
            let sums = self.0.entry(dir).or_default();
            *sums = *sums + gain;
        }
    }
}

/// Adds to the totals of a directory, and moves them along with it. A directory that is not counted yet has a record
/// only while its sums are not zero.
fn update(
    txn: &mut Txn<'_>,
    volume: u32,
    counted: Counted,
    [before, after]: [Option<&Inode>; 2],
    gain: Sums,
) -> Result<(), StoreError> {
    let old_key = before.and_then(|dir| key_of(volume, dir));
    let old = old_key.as_ref().map(|key| totals_record::totals(txn, key)).transpose()?.flatten();
    let sums = old.unwrap_or_default().sums + gain;
    let has_record = |dir: &&Inode| counted.has(dir.ino) || sums != Sums::default();
    let new = after.filter(has_record).and_then(|dir| Some((key_of(volume, dir)?, record_of(dir, sums))));
    let stays = old_key.as_deref() == new.as_ref().map(|(key, _)| &key[..]);
    if let Some(key) = old_key.filter(|_| old.is_some() && !stays) {
        txn.delete(&key);
    }
    if let Some((key, totals)) = new.filter(|(_, totals)| !stays || old != Some(*totals)) {
        txn.put(&key, &totals);
    }
    Ok(())
}

#[cfg(test)]
mod totals_test;
