//! Imported pieces: how many bytes each source has in files, and whether a file is still what an import has made.

use crate::apply::attributes::xattr;
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::keys::{self, SETTLED, kind};
use crate::store::source_record::{self, Source};
use crate::store::{KvRead, StoreError, read, txn::Txn};
use holdfast_proto::import::EMPTY_ORIGIN;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb;
use holdfast_proto::xattr::{ACL_ACCESS, NO_TRASH};
use prost::Message;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Counts the imported pieces that a log entry has added and removed. Call it after the last operation, so that none
/// can forget it.
pub(crate) fn count_changes(txn: &mut Txn<'_>, volume: u32) -> Result<(), StoreError> {
    growth(txn, volume)?.into_iter().try_for_each(|(id, bytes)| count(txn, volume, id, bytes))
}

/// By source: the bytes that the log entry has added to files so far, or taken from them.
pub fn growth(txn: &Txn<'_>, volume: u32) -> Result<BTreeMap<u64, i64>, StoreError> {
    let all = keys::all_slices(volume);
    let changed = txn.changed(&all, &all.end());
    if changed.is_empty() || source_record::sources(txn, volume, 1)?.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut growth = BTreeMap::<u64, i64>::new();
    for key in changed {
        for (stored, sign) in [(txn.base().get(&key)?, -1), (txn.get(&key)?, 1)] {
            let piece = stored.map(|stored| SlicePiece::decode(&stored)).transpose()?;
            if let Some(SlicePiece { origin: Some(origin), len, .. }) = piece {
                *growth.entry(origin.source).or_default() += sign * i64::from(len);
            }
        }
    }
    growth.retain(|_, bytes| *bytes != 0);
    Ok(growth)
}

/// Adds to the bytes of a source. In a dump, the source may follow its pieces: until then its record has no URL.
pub fn count(txn: &mut Txn<'_>, volume: u32, id: u64, bytes: i64) -> Result<(), StoreError> {
    let mut source = source_record::source(txn, volume, id)?.unwrap_or(pb::Source { id, ..Default::default() });
    source.shown_bytes = source.shown_bytes.saturating_add_signed(bytes);
    txn.put(&keys::numbered(volume, kind::SOURCE, id), &Source(source));
    Ok(())
}

/// Stores how a source is reached. Its count stays.
pub(crate) fn put_source(txn: &mut Txn<'_>, volume: u32, source: &pb::Source) -> Result<(), StoreError> {
    let shown_bytes = source_record::source(txn, volume, source.id)?.map_or(0, |known| known.shown_bytes);
    txn.put(&keys::numbered(volume, kind::SOURCE, source.id), &Source(pb::Source { shown_bytes, ..source.clone() }));
    Ok(())
}

/// The object that a file shows from its beginning on, if the file shows nothing else. Also returns how many pieces
/// were looked at.
pub(crate) fn origin_of(
    view: &dyn KvRead,
    volume: u32,
    file: &Inode,
) -> Result<(Option<pb::Origin>, usize), StoreError> {
    if !file.is_regular() {
        return Ok((None, 0));
    }
    if file.size == 0 {
        // An import gives a file the object's time as both. Every write changes one of them.
        let stored = read::xattr(view, volume, file.ino, EMPTY_ORIGIN)?.filter(|_| file.mtime == file.btime);
        return Ok((stored.and_then(|stored| pb::Origin::decode(stored.0).ok()), 0));
    }
    let (mut first, mut end, mut looked, mut is_plain) = (None::<pb::Origin>, 0, 0, true);
    let all = keys::slices(volume, file.ino);
    read::slices(view, &all, &all.end(), |read::StoredSlice { chunk, order, piece, .. }| {
        let start = u64::from(chunk) * u64::from(CHUNK_BYTES) + u64::from(piece.chunk_offset);
        let goes_on = |origin: &pb::Origin| {
            origin.offset.saturating_add(piece.slice_offset.into()) == start
                && first.get_or_insert_with(|| origin.clone()).is_same_object(origin)
        };
        is_plain = order & SETTLED != 0 && start == end && piece.origin.as_deref().is_some_and(goes_on);
        (end, looked) = (start + u64::from(piece.len), looked + 1);
        if is_plain { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok((first.filter(|_| is_plain && end == file.size), looked))
}

/// Whether a new file can take the place of this one with all that it has: owner, mode and ACL.
pub fn is_replaceable(view: &dyn KvRead, volume: u32, file: &Inode) -> Result<bool, StoreError> {
    let names = if file.xattrs == 0 { Vec::new() } else { xattr::names(view, volume, file.ino)? };
    let has_others = names.iter().any(|name| name != ACL_ACCESS && name != EMPTY_ORIGIN && name != NO_TRASH);
    Ok(file.is_regular() && file.nlink == 1 && !file.read_only && !has_others)
}
