//! Notes: what the trash records beside the removed inodes, so that a tree comes back with all its names.
//!
//! A note is a symbolic link in an hour directory, called `<former directory>-<its own inode>=<inode>-<former name>`.
//! Its target is the former name in full. A removal leaves one if the inode has other names, or if the name of its
//! entry in the trash may be cut. A note is no link to the file: it changes no link count, and keeps no data alive.
//! Users cannot forge one, because only these rules choose what comes before the former name.
//!
//! If the trash does not keep something, the attribute `SKIPPED` of the hour names its former directory.

use super::{dir, trash};
use crate::apply::attributes::{inode, xattr};
use crate::apply::context::Context;
use crate::store::inode_record::Inode;
use crate::store::records::{Stamp, Symlink};
use crate::store::{StoreError, keys, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::account::Owners;
use holdfast_proto::limits::NAME_BYTES_MAX;
use holdfast_proto::pb::FileKind;
use holdfast_proto::xattr::{SKIPPED, skipped_in};

/// In `SKIPPED`: more directories have lost something than it can name.
pub const OTHERS: u64 = 0;
const SKIPPED_MAX: usize = 512;

/// What the name of an entry in an hour directory says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The former directory.
    pub parent: u64,
    /// The inode that had the name.
    pub ino: u64,
    /// The note's own inode. None: the entry is the removed inode itself.
    pub note: Option<u64>,
    /// The former name, or its beginning.
    pub name: &'a [u8],
}

impl Entry<'_> {
    /// None: no removal makes such a name.
    pub fn parse(stored: &[u8]) -> Option<Entry<'_>> {
        let mut parts = stored.splitn(3, |byte| *byte == b'-');
        let mut text = || std::str::from_utf8(parts.next()?).ok();
        let (parent, inodes) = (text()?.parse().ok()?, text()?);
        let (note, ino) = match inodes.split_once('=') {
            Some((note, ino)) => (Some(note.parse().ok()?), ino),
            None => (None, inodes),
        };
        Some(Entry { parent, ino: ino.parse().ok()?, note, name: parts.next()? })
    }

    /// The name in the hour directory. An inode's number comes first and makes it unique, also when it is cut.
    pub fn stored(self) -> Vec<u8> {
        let Entry { parent, ino, note, name } = self;
        let note = note.map(|note| format!("{note}=")).unwrap_or_default();
        let mut stored = [format!("{parent}-{note}{ino}-").as_bytes(), name].concat();
        stored.truncate(NAME_BYTES_MAX);
        stored
    }
}

/// Whether an entry of this name may lack the end of the former name.
pub fn may_be_cut(stored: &[u8]) -> bool {
    stored.len() >= NAME_BYTES_MAX
}

/// Adds a note of a name that was removed at this time. It counts as an inode of the volume. Returns its number.
pub(in crate::apply) fn add(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    hour: &mut Inode,
    removed: Entry<'_>,
    time: Stamp,
) -> Result<u64, StoreError> {
    let mut usage = read::usage(txn, cx.volume)?;
    let blank = inode::blank(cx, usage.next_ino, FileKind::Symlink, 0o777, Owners::ROOT, hour.ino);
    let note = Inode { size: removed.name.len() as u64, entries: removed.parent, ctime: time, ..blank };
    usage.next_ino += 1;
    usage.used_inodes += 1;
    txn.put(&keys::usage(cx.volume), &usage);
    txn.put(&keys::symlink(cx.volume, note.ino), &Symlink(Bytes::copy_from_slice(removed.name)));
    inode::save(txn, cx, &note);
    let name = trash::stored_name(Entry { note: Some(note.ino), ..removed }.stored())?;
    dir::add_entry(txn, cx, hour, &name, &note);
    Ok(note.ino)
}

/// Records that the trash does not have something that was removed from `parent`.
pub(in crate::apply) fn skip(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    hour: &mut Inode,
    parent: u64,
) -> Result<(), StoreError> {
    let known = xattr::get(txn, cx.volume, hour.ino, SKIPPED.as_bytes())?.map(|value| value.0).unwrap_or_default();
    let dirs = skipped_in(&known);
    let parent = if dirs.len() < SKIPPED_MAX || dirs.contains(&parent) { parent } else { OTHERS };
    if !dirs.contains(&parent) {
        xattr::put(txn, cx.volume, hour, SKIPPED.as_bytes(), [&known[..], &parent.to_le_bytes()].concat().into());
        inode::save(txn, cx, hour);
    }
    Ok(())
}

#[cfg(test)]
#[path = "trash_notes_test.rs"]
mod tests;
