//! Fallocate: reserves room for a range of a file, or deletes its data.
//!
//! Room means the volume's capacity, and a file is charged by its size, holes included (quota.rs). So a range below the
//! size has its room already, and reserving means growing. Deleting is bounded: the reply says how far it came.

use crate::apply::attributes::{flags, inode};
use crate::apply::changes;
use crate::apply::context::{Context, Ruling};
use crate::apply::data::chunk::Chunk;
use crate::apply::data::write_history::{self, Write};
use crate::apply::data::{slices, truncate};
use crate::apply::quotas::quota;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::records::Usage;
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::limits::{CHUNK_BYTES, FILE_BYTES_MAX};
use holdfast_proto::{FsErrno, pb};
use std::ops::Range;

/// linux/falloc.h
const KEEP_SIZE: u32 = 0x01;
const PUNCH_HOLE: u32 = 0x02;
const ZERO_RANGE: u32 = 0x10;

/// What the flags of fallocate(2) ask for.
struct Mode {
    keeps_size: bool,
    zeroes: bool,
}

impl Mode {
    /// EOPNOTSUPP for unsupported and unknown flags.
    fn new(flags: u32) -> Ruling<Mode> {
        match flags {
            0 => Ok(Mode { keeps_size: false, zeroes: false }),
            KEEP_SIZE => Ok(Mode { keeps_size: true, zeroes: false }),
            ZERO_RANGE => Ok(Mode { keeps_size: false, zeroes: true }),
            _ if flags == ZERO_RANGE | KEEP_SIZE || flags == PUNCH_HOLE | KEEP_SIZE => {
                Ok(Mode { keeps_size: true, zeroes: true })
            }
            _ => Err(FsErrno::OpNotSupp.into()),
        }
    }
}

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::FallocateOp) -> Ruling<pb::RangeReply> {
    let mode = Mode::new(op.mode)?;
    let mut inode = inode::load_file(txn, cx, op.ino)?;
    if mode.zeroes { flags::check_changes(&inode) } else { flags::check_grows(&inode) }?;
    if op.len == 0 {
        return Err(FsErrno::Inval.into());
    }
    let end = op.offset.checked_add(op.len).filter(|end| *end <= FILE_BYTES_MAX).ok_or(FsErrno::FBig)?;
    let new_size = if mode.keeps_size { inode.size } else { inode.size.max(end) };
    truncate::check_grows(txn, cx, &inode, new_size)?;
    let mut usage = read::usage(txn, cx.volume)?;
    quota::check_size(txn, cx, &usage, &inode, new_size)?;
    let erased_to = if mode.zeroes { end.min(inode.size) } else { op.offset };
    if erased_to > op.offset {
        let (first, _) = slices::locate(op.offset);
        let (last, _) = slices::locate(erased_to - 1);
        cx.orders.require(cx.rules.emptied_chunks_max.min((last - first) as usize + 1))?;
    }

    let before = usage;
    quota::count_size(txn, cx, &mut usage, &inode, new_size)?;
    let reached = erase(txn, cx, &mut usage, &inode, op.offset..erased_to)?;
    let done = if reached == erased_to { op.len } else { reached - op.offset };
    if mode.zeroes || new_size > inode.size {
        let version = cx.version_after(inode.data_version);
        let zeroed = mode.zeroes.then_some(op.offset..op.offset + done);
        write_history::record(txn, cx, &inode, version, Write::Zeros(zeroed))?;
        inode.data_version = version;
    }
    inode.size = new_size;
    inode::note_write(txn, cx, &mut inode, !cx.is_root())?;
    inode::save(txn, cx, &inode);
    changes::of_inode(txn, cx.volume, pb::ChangeKind::Written, &inode)?;
    if usage != before {
        txn.put(&keys::usage(cx.volume), &usage);
    }
    Ok(pb::RangeReply { attr: Some(inode.to_attr()), done })
}

/// Writes holes over a range of the file. Returns how far it came.
fn erase(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    usage: &mut Usage,
    inode: &Inode,
    Range { start: from, end: to }: Range<u64>,
) -> Result<u64, StoreError> {
    let mut at = from;
    for _ in 0..cx.rules.emptied_chunks_max {
        if at >= to {
            return Ok(to);
        }
        let ((first, _), (last, _)) = (slices::locate(at), slices::locate(to - 1));
        let Some(number) = slices::next_chunk(txn, cx.volume, inode.ino, first, last)? else {
            return Ok(to);
        };
        let chunk = Chunk { volume: cx.volume, ino: inode.ino, number, block_bytes: usage.block_bytes };
        let start = u64::from(number) * u64::from(CHUNK_BYTES);
        let end = to.min(start + u64::from(CHUNK_BYTES));
        let from = (at.max(start) - start) as u32;
        chunk.lay(txn, cx, usage, SlicePiece::hole(from, (end - start) as u32 - from))?;
        at = end;
    }
    Ok(at.min(to))
}

#[cfg(test)]
#[path = "fallocate_test.rs"]
mod tests;
