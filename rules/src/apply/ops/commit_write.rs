//! Commit write: makes slices part of a file, once all their blocks are durable in the object store. Small slices may
//! bring their bytes with them instead. This also works on a held orphan, whose writers have it open.
//!
//! A slice id is committed only once. The slice then has one piece, and more where it is copied or cut (slices.rs).
//! Small slices may share an object: then one commit names all pieces of it.
//!
#![doc = include_str!("commits.md")]

use crate::apply::attributes::{flags, inode};
use crate::apply::changes;
use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::data::chunk::Chunk;
use crate::apply::data::slices::{self, end_of};
use crate::apply::data::write_history::{self, Write};
use crate::apply::data::{give_way, truncate};
use crate::apply::quotas::quota;
use crate::store::inode_record::{Appends, Inode, SlicePiece};
use crate::store::records::{SliceRefs, Stamp, Usage};
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{CHUNK_BYTES, FILE_BYTES_MAX, INLINE_VOLUME_BYTES_MAX};
use holdfast_proto::{FsErrno, pb, slice_id};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// How far the time of a write may be ahead of the cluster's clock.
const AHEAD_MAX_SEC: i64 = 1;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::CommitWriteOp) -> Ruling<pb::EntryReply> {
    if op.slices.len() > cx.rules.commit_slices_max {
        return Err(Stop::Failed(pb::FailureCode::TooLarge));
    }
    let mut inode = inode::load_file(txn, cx, op.ino)?;
    check_condition(cx, &inode, op)?;
    let mut usage = read::usage(txn, cx.volume)?;
    let is_ordered = cx.supports_requested(Feature::WriteHistory);
    let may_take_over = cx.supports_requested(Feature::SliceTakeover);
    let predecessors = if may_take_over { give_way::take_over(txn, cx, &inode, op)? } else { BTreeSet::new() };
    check_slices(&usage, |session| session == cx.session || predecessors.contains(&session), &op.slices)?;
    let mut slices = placed(cx, &inode, op, usage.block_bytes)?;
    let mut size_min = inode.size;
    if is_ordered {
        give_way::check_merged(txn, cx, &inode, op)?;
        let fit = give_way::fit(txn, cx, &inode, op)?;
        size_min = size_min.max(fit.size_min);
        if !fit.kept.is_empty() {
            slices = Cow::Owned(give_way::parts_outside(&slices, fit.kept, usage.block_bytes));
        }
    }
    slices.iter().try_for_each(|slice| flags::check_writes(&inode, end_of(slice) - u64::from(slice.len)))?;
    let new_size = slices.iter().map(end_of).fold(size_min, u64::max);
    if new_size > FILE_BYTES_MAX {
        return Err(FsErrno::FBig.into());
    }
    truncate::check_grows(txn, cx, &inode, new_size)?;
    if !is_accepted(cx, op) || usage.used_bytes.checked_add(new_size).is_none() {
        quota::check_size(txn, cx, &usage, &inode, new_size)?;
    }
    check_inline(cx, &usage, op)?;
    cx.orders.require(slices.len())?;
    if op.slices.is_empty() {
        announce(txn, cx, &mut inode, op)?;
        return Ok(pb::EntryReply { attr: Some(inode.to_attr()), ..Default::default() });
    }

    let is_append = op.appended_at.is_some() && slices.iter().all(|slice| is_behind(slice, inode.size));
    let appended_since = inode.appended_since();
    let usage_before = usage;
    let inode_before = inode;
    quota::count_size(txn, cx, &mut usage, &inode, new_size)?;
    lay(txn, cx, &mut usage, &mut inode, &slices)?;
    inode.size = new_size;
    delete_unused(txn, cx, &mut usage, op, &slices)?;
    let found_version = inode.data_version;
    let times = times_of_write(cx, &inode, op);
    inode.data_version = cx.version_after(found_version);
    write_history::record(txn, cx, &inode_before, inode.data_version, write_of(op, &slices))?;
    if is_append && cx.supports(Feature::LateAppends) {
        inode.appends = Some(Appends { from: appended_since, through: inode.data_version });
    }
    inode::note_write(txn, cx, &mut inode, op.kill_priv)?;
    if let Some(WriteTimes { mtime, ctime }) = times {
        inode.mtime = mtime;
        inode.ctime = ctime;
    }
    inode::save(txn, cx, &inode);
    changes::of_inode(txn, cx.volume, pb::ChangeKind::Written, &inode)?;
    if usage != usage_before {
        txn.put(&keys::usage(cx.volume), &usage);
    }
    Ok(pb::EntryReply { attr: Some(inode.to_attr()), found_version, ..Default::default() })
}

/// Puts the pieces into the file, and raises its size.
fn lay(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    usage: &mut Usage,
    inode: &mut Inode,
    pieces: &[pb::Piece],
) -> Result<(), StoreError> {
    // Counted first, because a later slice of this commit may hide an earlier one.
    for group in pieces.chunk_by(are_of_one_object).filter(|group| group.len() > 1) {
        txn.put(&keys::slice_refs(cx.volume, group[0].slice_id), &SliceRefs(group.len() as u64));
    }
    for piece in pieces {
        let chunk = Chunk { volume: cx.volume, ino: inode.ino, number: piece.chunk, block_bytes: usage.block_bytes };
        if is_behind(piece, inode.size) {
            chunk.append(txn, cx, usage, SlicePiece::from_wire(piece))?;
        } else {
            chunk.lay(txn, cx, usage, SlicePiece::from_wire(piece))?;
        }
        inode.size = inode.size.max(end_of(piece));
    }
    Ok(())
}

/// Lists the slices as deleted of which no part was `laid` into the file.
fn delete_unused(
    txn: &mut Txn<'_>,
    cx: &Context<'_>,
    usage: &mut Usage,
    op: &pb::CommitWriteOp,
    laid: &[pb::Piece],
) -> Result<(), StoreError> {
    if op.late.is_none() && op.spared.is_empty() {
        return Ok(());
    }
    let mut settled: BTreeSet<u64> = laid.iter().map(|piece| piece.slice_id).collect();
    for slice in op.slices.iter().filter(|slice| settled.insert(slice.slice_id)) {
        slices::drop_name(txn, usage, cx.volume, &SlicePiece::from_wire(slice), cx.log_index)?;
    }
    Ok(())
}

/// The commit for the history of its file. Late data gets its own time, so the rest of that data does not give way.
fn write_of(op: &pb::CommitWriteOp, laid: &[pb::Piece]) -> Write {
    let written = give_way::written_by(op, laid);
    match op.late {
        Some(late) => Write::Late(written, late.time.unwrap_or_default().into()),
        None => Write::Ranges(written),
    }
}

/// ESTALE if the commit is conditional, and another change has superseded its data.
fn check_condition(cx: &Context<'_>, inode: &Inode, op: &pb::CommitWriteOp) -> Ruling<()> {
    if !op.is_late || !cx.supports(Feature::AcceptedWrites) || op.found_version == inode.data_version {
        return Ok(());
    }
    if op.appended_at.is_none() {
        return Err(FsErrno::Stale.into());
    }
    if cx.rehearses() {
        // Only the nodes know which changes were appends. Below `Feature::LateAppends` they record none.
        return Err(StoreError::Unknown(inode.ino).into());
    }
    let has_only_grown = (inode.appended_since()..inode.data_version).contains(&op.found_version);
    if has_only_grown { Ok(()) } else { Err(FsErrno::Stale.into()) }
}

/// Whether a slice begins at or behind the end of a file of this size.
fn is_behind(slice: &pb::Piece, size: u64) -> bool {
    end_of(slice) - u64::from(slice.len) >= size
}

struct WriteTimes {
    mtime: Stamp,
    ctime: Stamp,
}

/// The times of a file after the commit. None: both are the time of the commit.
fn times_of_write(cx: &Context<'_>, before: &Inode, op: &pb::CommitWriteOp) -> Option<WriteTimes> {
    let mtime = written_at(cx, before.data_version, op)?;
    let ctime = match op.is_seen.filter(|_| cx.supports_requested(Feature::CommitCtimes)) {
        Some(true) => mtime.max(before.ctime),
        // Somebody has touched the file since the write. An mtime behind the ctime was set to the future.
        Some(false) if mtime <= before.mtime.min(before.ctime) => return None,
        // Incremental backups take a file whose ctime is later than their last run.
        Some(false) => mtime.max(cx.now),
        None if mtime >= before.ctime => mtime,
        None => cx.now,
    };
    Some(WriteTimes { mtime, ctime })
}

/// Shows the time of a write whose data comes later. It never replaces the times of a newer change.
fn announce(txn: &mut Txn<'_>, cx: &mut Context<'_>, inode: &mut Inode, op: &pb::CommitWriteOp) -> Ruling<()> {
    let Some(written) = written_at(cx, inode.data_version, op) else { return Ok(()) };
    if cx.supports_requested(Feature::AnnouncedWrites) && written > inode.ctime && !flags::is_frozen(inode) {
        inode.mtime = written;
        inode.ctime = written;
        inode::save(txn, cx, inode);
        changes::of_inode(txn, cx.volume, pb::ChangeKind::Written, inode)?;
    }
    Ok(())
}

/// Clients keep to the limits by themselves before they accept a write (client/vfs/src/writer/room.rs).
pub(in crate::apply) fn is_accepted(cx: &Context<'_>, op: &pb::CommitWriteOp) -> bool {
    op.is_accepted && cx.supports(Feature::AcceptedWrites)
}

/// Where the slices go. Appended ones (O_APPEND) follow the end of the file. If that is not where the client knew it,
/// they move, and one that crosses the border of a chunk becomes two.
fn placed<'a>(
    cx: &Context<'_>,
    inode: &Inode,
    op: &'a pb::CommitWriteOp,
    block_bytes: u32,
) -> Ruling<Cow<'a, [pb::Piece]>> {
    // Older versions do not know this field, and leave slices where they are.
    let Some(end) = op.appended_at.filter(|end| cx.supports(Feature::MovedAppends) && *end != inode.size) else {
        return Ok(Cow::Borrowed(&op.slices));
    };
    let mut moved = Vec::with_capacity(op.slices.len() + 1);
    for slice in &op.slices {
        let behind = end_of(slice).checked_sub(u64::from(slice.len)).and_then(|start| start.checked_sub(end));
        let start = inode.size + behind.ok_or(FsErrno::Inval)?;
        if start + u64::from(slice.len) > FILE_BYTES_MAX {
            return Err(FsErrno::FBig.into());
        }
        let (chunk, chunk_offset) = slices::locate(start);
        let whole = SlicePiece { chunk_offset, ..SlicePiece::from_wire(slice) };
        let here = (CHUNK_BYTES - chunk_offset).min(slice.len);
        if here == slice.len {
            moved.push(whole.into_wire(chunk));
            continue;
        }
        let rest = whole.part(CHUNK_BYTES..chunk_offset + slice.len, block_bytes);
        moved.push(whole.part(chunk_offset..CHUNK_BYTES, block_bytes).into_wire(chunk));
        moved.push(SlicePiece { chunk_offset: 0, ..rest }.into_wire(chunk + 1));
    }
    Ok(Cow::Owned(moved))
}

/// The time of the write, if the client names it, and nobody else has changed the data since.
fn written_at(cx: &Context<'_>, found_version: u64, op: &pb::CommitWriteOp) -> Option<Stamp> {
    // Older versions do not know this field, and stamp each commit.
    let written =
        op.written.filter(|time| cx.supports(Feature::WriteTimes) && time.nsec < 1_000_000_000).map(Stamp::from)?;
    // The clock of a new leader may be behind that of the last one by this much.
    let latest = Stamp { sec: cx.now.sec.saturating_add(AHEAD_MAX_SEC), ..cx.now };
    (found_version == op.found_version && written <= latest).then_some(written)
}

/// EINVAL for invalid slices: outside of their chunk or of their own data, without their checksums, named twice, only a
/// part of their object, or numbered by a session that is not the client's own (the upper half of a slice id). So
/// nobody can commit what another client left behind.
fn check_slices(usage: &Usage, is_own: impl Fn(u64) -> bool, slices: &[pb::Piece]) -> Ruling<()> {
    let is_sound = |slice: &pb::Piece| {
        let hole = slice.slice_id == 0;
        let blocks_count = slice.slice_len.div_ceil(usage.block_bytes.max(1)) as usize;
        slices::is_within_bounds(slice)
            && (!hole || slice.slice_len == 0)
            && slice.block_crc32c.len() == blocks_count
            && (hole || is_own(slice_id::session(slice.slice_id)))
            && (slice.slice_offset == 0 || blocks_count == 1)
    };
    let mut ids = BTreeSet::new();
    let mut is_whole_and_new = |group: &[pb::Piece]| {
        let pb::Piece { slice_id, slice_len, .. } = group[0];
        let bytes: u64 = group.iter().map(|slice| u64::from(slice.len)).sum();
        slice_id == 0 || ((slice_len == 0 || bytes == u64::from(slice_len)) && ids.insert(slice_id))
    };
    let are_sound = slices.iter().all(is_sound) && slices.chunk_by(share_object).all(&mut is_whole_and_new);
    if are_sound { Ok(()) } else { Err(FsErrno::Inval.into()) }
}

/// Whether `next` is a later part of the same object.
fn share_object(slice: &pb::Piece, next: &pb::Piece) -> bool {
    slice.slice_len > 0
        && (slice.slice_id, slice.slice_len) == (next.slice_id, next.slice_len)
        && slice.block_crc32c == next.block_crc32c
        && slice.slice_offset + slice.len <= next.slice_offset
}

/// The same for slices that were checked, and perhaps parted since.
fn are_of_one_object(slice: &pb::Piece, next: &pb::Piece) -> bool {
    slice.slice_len > 0 && slice.slice_id == next.slice_id
}

/// ENOBUFS where the volume has no room for these inline slices.
fn check_inline(cx: &Context<'_>, usage: &Usage, op: &pb::CommitWriteOp) -> Ruling<()> {
    let bytes: u64 = op.slices.iter().map(|slice| slice.data.len() as u64).sum();
    let has_room = bytes <= u64::from(usage.inline_max)
        && usage.inline_bytes + bytes <= INLINE_VOLUME_BYTES_MAX
        && !(cx.tight && is_accepted(cx, op));
    if bytes == 0 || has_room || cx.is_answered() { Ok(()) } else { Err(FsErrno::NoBufs.into()) }
}

#[cfg(test)]
#[path = "commit_write_test.rs"]
mod tests;
