//! Note backup: records the range of log indexes for which a volume has backups. Objects that these need are not
//! deleted.

use crate::apply::context::{Context, Ruling};
use crate::store::backup_record::Recovery;
use crate::store::records::Backups;
use crate::store::{keys, read, txn::Txn};
use holdfast_proto::version::LaterFeature;
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::NoteBackupOp) -> Ruling<pb::Empty> {
    let volume = read::volume_named(txn, &op.name)?.ok_or(FsErrno::NoEnt)?;
    if op.oldest_index > op.newest_index || op.newest_index > cx.log_index {
        return Err(FsErrno::Inval.into());
    }
    if LaterFeature::PlacedBackups.is_at(cx.level) {
        let pb::VolumeSettings { uuid, storage, .. } = read::settings(txn, volume)?;
        if !op.uuid.is_empty() && (op.uuid != uuid || op.url != storage.unwrap_or_default().url) {
            return Err(FsErrno::Stale.into());
        }
        if let Some(recovery) = &op.recovery {
            txn.put(&keys::recovery(volume), &Recovery(**recovery));
        }
    }
    txn.put(&keys::backups(volume), &Backups { oldest: op.oldest_index, newest: op.newest_index, noted: cx.now });
    Ok(pb::Empty {})
}
