//! Truncation: deletes the data beyond the new end, so that a later extension reads zeros there. A large file takes
//! several steps: the new size is valid at once, an OVERHANG key marks the rest, and the leader proposes to continue.
//! Until the end the file cannot grow.

use super::{pieces, slices};
use crate::apply::context::{Context, Ruling, Stop};
use crate::store::inode_record::Inode;
use crate::store::records::Usage;
use crate::store::{KvRead, StoreError, keys, read, records, txn::Txn};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::pb::FailureCode;
use std::ops::ControlFlow;

/// Pieces that each step may delete in any case.
const WORK_MIN: usize = 64;

/// Deletes what lies beyond the size of `inode`, as far as the work budget allows. The caller saves the usage.
pub fn cut(txn: &mut Txn<'_>, cx: &mut Context<'_>, usage: &mut Usage, inode: &Inode) -> Result<(), StoreError> {
    if bugs::planted(Bug::StaleTail) {
        return Ok(());
    }
    cx.work.earn(WORK_MIN);
    let (last_chunk, keep) = slices::locate(inode.size);
    let (mut found, mut is_all, limit) = (Vec::new(), true, cx.work.left());
    let mut visit = |slice: read::StoredSlice| {
        if slice.chunk == last_chunk && slice.piece.chunk_end() <= u64::from(keep) {
            return ControlFlow::Continue(());
        }
        is_all = found.len() < limit;
        if !is_all {
            return ControlFlow::Break(());
        }
        found.push(slice);
        ControlFlow::Continue(())
    };
    // Waiting pieces are ordered by time, settled pieces by where they end.
    let (first, settled) = (keys::chunk_slices(cx.volume, inode.ino, last_chunk), |end: u32| {
        keys::settled(cx.volume, inode.ino, last_chunk, end)
    });
    read::slices(txn, &first, &settled(0), &mut visit)?;
    read::slices(txn, &settled(keep + 1), &keys::slices(cx.volume, inode.ino).end(), &mut visit)?;
    cx.work.spend(found.len());
    for slice in found {
        pieces::remove(txn, usage, &keys::slice(cx.volume, inode.ino, slice.chunk, slice.order), &slice.piece);
        if slice.chunk == last_chunk && slice.piece.chunk_offset < keep {
            let rest = slice.piece.part(slice.piece.chunk_offset..keep, usage.block_bytes);
            let is_settled = slice.order & keys::SETTLED != 0;
            let key =
                if is_settled { settled(keep) } else { keys::slice(cx.volume, inode.ino, last_chunk, slice.order) };
            pieces::put(txn, usage, &key, &rest);
        } else {
            slices::drop_name(txn, usage, cx.volume, &slice.piece, cx.log_index)?;
        }
    }
    let key = keys::overhang(cx.volume, inode.ino);
    match (is_all, txn.get(&key)?.is_some()) {
        (true, true) => txn.delete(&key),
        (false, false) => {
            txn.put_bytes(&key, records::marker());
            cx.effects.orphaned.push(inode.ino);
        }
        _ => {}
    }
    Ok(())
}

/// Fails with "unavailable" if the file would grow during an unfinished truncation. The client retries a moment later.
pub(crate) fn check_grows(view: &dyn KvRead, cx: &Context<'_>, inode: &Inode, new_size: u64) -> Ruling<()> {
    if new_size > inode.size && view.get(&keys::overhang(cx.volume, inode.ino))?.is_some() {
        return Err(Stop::Failed(FailureCode::Unavailable));
    }
    Ok(())
}
