//! Empty trash: deletes the oldest entries whose time is over, or whose room the volume needs. The leader only names
//! the volume. What is deleted follows from the state's own clock, settings and usage. From feature level 6 on,
//! evict_trash.rs makes the room.

use crate::apply::context::{Context, Ruling};
use crate::apply::tree::trash_notes::{self, Entry};
use crate::apply::tree::trash_space::{self, Space};
use crate::apply::tree::{dir, removal, trash};
use crate::store::inode_record::Inode;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::{Name, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::EmptyTrashOp) -> Ruling<pb::Empty> {
    cx.volume = op.volume;
    if txn.get(&keys::usage(op.volume))?.is_none() {
        return Ok(pb::Empty {});
    }
    let expired = trash::due(txn, op.volume, cx.now, BACKGROUND_BATCH_MAX)?;
    if expired.is_empty() && !cx.supports(Feature::FairTrash) {
        evict(txn, cx)?;
    }
    for (parent, name) in expired {
        delete(txn, cx, parent, &name)?;
    }
    Ok(pb::Empty {})
}

/// Deletes the oldest entries until the volume is within its limits, or one batch is done.
fn evict(txn: &mut Txn<'_>, cx: &mut Context<'_>) -> Result<(), StoreError> {
    let mut needed = trash_space::to_evict(txn, cx.volume)?;
    if needed == Space::NONE {
        return Ok(());
    }
    let oldest = trash::oldest(txn, cx.volume, trash::INO_END, BACKGROUND_BATCH_MAX)?;
    let mut sizes = Vec::new();
    for (parent, name) in &oldest {
        sizes.push(find(txn, cx, *parent, name)?.map_or(0, |inode| inode.charge_bytes()));
    }
    // Directories and notes free no bytes, and `untrash` needs them. They stay unless they fill the whole batch.
    let spares_empty = needed.inodes == 0 && sizes.iter().any(|size| *size > 0);
    for ((parent, name), size) in oldest.into_iter().zip(sizes) {
        if needed == Space::NONE {
            break;
        }
        if spares_empty && size == 0 {
            continue;
        }
        delete(txn, cx, parent, &name)?;
        if trash::is_hour(parent) {
            needed.bytes = needed.bytes.saturating_sub(size);
            needed.inodes = needed.inodes.saturating_sub(1);
            record_loss(txn, cx, parent, &name)?;
        }
    }
    Ok(())
}

/// Lets `untrash` report that the former directory of an evicted entry is incomplete.
pub(super) fn record_loss(txn: &mut Txn<'_>, cx: &mut Context<'_>, hour: u64, name: &Name) -> Result<(), StoreError> {
    let Some(entry) = Entry::parse(name.as_bytes()) else { return Ok(()) };
    let Some(mut hour) = read::inode(txn, cx.volume, hour)? else { return Ok(()) };
    trash_notes::skip(txn, cx, &mut hour, entry.parent)
}

pub(super) fn find(txn: &Txn<'_>, cx: &Context<'_>, parent: u64, name: &Name) -> Result<Option<Inode>, StoreError> {
    let Some(dentry) = read::dentry(txn, cx.volume, parent, name.as_bytes())? else { return Ok(None) };
    read::inode(txn, cx.volume, dentry.ino)
}

pub(super) fn delete(txn: &mut Txn<'_>, cx: &mut Context<'_>, parent: u64, name: &Name) -> Result<(), StoreError> {
    let Some(mut dir) = read::inode(txn, cx.volume, parent)? else { return Ok(()) };
    let Some(victim) = find(txn, cx, parent, name)? else { return Ok(()) };
    dir::remove_entry(txn, cx, &mut dir, name, &victim);
    removal::lose_name(txn, cx, parent, name, victim, removal::Cause::LeavesTrash).map(drop)
}
