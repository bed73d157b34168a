//! Note backup: records the range of log indexes for which a volume has backups. Objects that these need are not
//! deleted.

use crate::apply::context::{Context, Ruling};
use crate::store::backup_record::Recovery;
use crate::store::records::Backups;
use crate::store::{StoreError, catalog_record, custody_record, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, custody, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::NoteBackupOp) -> Ruling<pb::Empty> {
    let volume = read::volume_named(txn, &op.name)?.ok_or(FsErrno::NoEnt)?;
    if op.oldest_index > op.newest_index || op.newest_index > cx.log_index {
        return Err(FsErrno::Inval.into());
    }
    if cx.supports(Feature::PlacedBackups) {
        let pb::VolumeSettings { uuid, storage, .. } = read::settings(txn, volume)?;
        if !op.uuid.is_empty() && (op.uuid != uuid || op.url != storage.unwrap_or_default().url) {
            return Err(FsErrno::Stale.into());
        }
        if let Some(recovery) = &op.recovery {
            txn.put(&keys::recovery(volume), &Recovery(**recovery));
        }
    }
    if cx.supports(Feature::Custody) {
        update_custody(txn, cx, volume, op)?;
    }
    if cx.supports(Feature::Catalog) && op.recovery.is_some() {
        catalog_record::forget_unpinned(txn, volume)?;
    }
    txn.put(&keys::backups(volume), &Backups { oldest: op.oldest_index, newest: op.newest_index, noted: cx.now });
    Ok(pb::Empty {})
}

fn update_custody(txn: &mut Txn<'_>, cx: &Context<'_>, volume: u32, op: &pb::NoteBackupOp) -> Result<(), StoreError> {
    let now = cx.now.sec;
    let mut record = custody_record::of(txn, volume)?;
    if custody_record::have_backups_expired(txn, volume, now)? {
        record.expired_before = now;
    }
    if cx.supports(Feature::Catalog) {
        record.backup_age_s = 0;
        record.aged = now;
    }
    // The operator may have gone over to single backups.
    if op.newest_index > 0 && custody::has_stopped_following(&record, now) {
        record.followed = 0;
    }
    custody_record::put(txn, volume, record);
    // The lost nodes may come back, and go on with the same objects.
    if op.recovery.is_some() {
        custody_record::inherit(txn, volume, now)?;
    }
    Ok(())
}
