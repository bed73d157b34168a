//! Release slices: dates deleted slices that no backup names back to log index 0, so that no backup keeps them. Mounts
//! of all versions then delete their objects. Slices that a copier or a clone may need stay as they are.

use crate::apply::clone;
use crate::apply::context::{Context, Ruling};
use crate::store::records::Deleted;
use crate::store::{catalog_record, keys, read, replica_record, txn::Txn};
use holdfast_proto::custody::CATALOG_ENTRIES_MAX;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::{FsErrno, pb};
use std::collections::BTreeSet;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ReleaseSlicesOp) -> Ruling<pb::Empty> {
    if op.slice_ids.len() > BACKGROUND_BATCH_MAX || op.examined.len() > CATALOG_ENTRIES_MAX {
        return Err(FsErrno::Inval.into());
    }
    let examined: BTreeSet<i64> = op.examined.iter().copied().collect();
    let is_overlooked =
        |entry: &pb::CatalogEntry| entry.log_index < op.deleted_until && !examined.contains(&entry.made);
    // After a move or a recovery, the cluster does not know its backups.
    let knows_backups = read::backups(txn, op.volume)?.is_some_and(|backups| backups.newest > 0);
    if !knows_backups || catalog_record::of(txn, op.volume)?.backups.iter().any(is_overlooked) {
        return Err(FsErrno::Stale.into());
    }
    let for_copiers = replica_record::needs_deleted_after(txn, op.volume, cx.now.sec)?;
    let until = op.deleted_until.min(for_copiers).min(clone::needs_deleted_after(txn, op.volume)?);
    for &slice_id in &op.slice_ids {
        let key = keys::deleted(op.volume, slice_id);
        if let Some(deleted) = read::record::<Deleted>(txn, &key)?.filter(|deleted| deleted.index <= until) {
            txn.put(&key, &Deleted { index: 0, ..deleted });
        }
    }
    Ok(pb::Empty {})
}
