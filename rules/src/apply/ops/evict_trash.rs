//! Evict trash: deletes entries of the trash before their time. The leader chooses them (query/eviction.rs). An entry
//! stays unless the volume still needs its room.

use super::empty_trash::{delete, find, record_loss};
use crate::apply::context::{Context, Ruling};
use crate::apply::tree::{trash, trash_space};
use crate::store::{KvRead, custody_record, keys, txn::Txn};
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::{FsErrno, Name, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::EvictTrashOp) -> Ruling<pb::EvictTrashReply> {
    cx.volume = op.volume;
    txn.get(&keys::settings(op.volume))?.ok_or(FsErrno::NoEnt)?;
    let mut needed = trash_space::to_evict(txn, op.volume)?;
    let mut evicted = pb::EvictTrashReply::default();
    for entry in op.entries.iter().take(BACKGROUND_BATCH_MAX).filter(|entry| trash::is_hour(entry.parent)) {
        let Ok(name) = Name::new(entry.name.clone()) else { continue };
        let Some(inode) = find(txn, cx, entry.parent, &name)? else { continue };
        let bytes = inode.charge_bytes();
        let makes_room = needed.inodes > 0 || (needed.bytes > 0 && bytes > 0);
        if !makes_room || (inode.is_dir() && inode.entries > 0) {
            continue;
        }
        delete(txn, cx, entry.parent, &name)?;
        record_loss(txn, cx, entry.parent, &name)?;
        needed.bytes = needed.bytes.saturating_sub(bytes);
        needed.inodes = needed.inodes.saturating_sub(1);
        evicted.entries += 1;
        evicted.bytes = evicted.bytes.saturating_add(bytes);
    }
    if evicted.entries > 0 {
        let mut custody = custody_record::of(txn, op.volume)?;
        custody.evicted_entries += evicted.entries;
        custody.evicted = cx.now.sec;
        custody_record::put(txn, op.volume, custody);
    }
    Ok(evicted)
}
