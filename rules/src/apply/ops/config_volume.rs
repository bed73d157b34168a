//! Config volume: changes limits, the time in the trash, and the object store's options and credentials. All values are
//! absolute. The objects may also have moved, if nobody uses the volume.

use crate::apply::changes;
use crate::apply::context::{Context, Ruling};
use crate::apply::volumes::{schedules, volume};
use crate::store::records::Settings;
use crate::store::{backup_record, catalog_record, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, limits, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ConfigVolumeOp) -> Ruling<pb::VolumeReply> {
    let id = read::volume_named(txn, &op.name)?.ok_or(FsErrno::NoEnt)?;
    let mut settings = read::settings(txn, id)?;
    let mut usage = read::usage(txn, id)?;

    let moves = op.moves && cx.supports(Feature::MovedBuckets);
    if moves && read::sessions(txn)?.iter().any(|(_, session)| session.volume == id) {
        return Err(FsErrno::Busy.into());
    }
    cx.volume = id;
    let trash_days = op.trash_days.unwrap_or(settings.trash_days);
    let inline_max = op.inline_max.unwrap_or(settings.inline_max);
    if trash_days > limits::TRASH_DAYS_MAX || inline_max > limits::INLINE_BYTES_MAX {
        return Err(FsErrno::Inval.into());
    }
    if let Some(schedule) = op.snapshot_schedule.as_deref().filter(|_| cx.supports(Feature::SnapshotSchedules)) {
        schedules::change(&mut settings.snapshot_schedules, schedule, cx.now.sec)?;
    }
    if trash_days > 0 {
        volume::make_trash(txn, cx)?;
    }
    settings.trash_days = trash_days;
    settings.inline_max = inline_max;
    // A limit below the current usage only refuses growth.
    settings.capacity_bytes = op.capacity_bytes.unwrap_or(settings.capacity_bytes);
    settings.inodes_max = op.inodes_max.unwrap_or(settings.inodes_max);
    if let (Some(storage), Some(new)) = (&mut settings.storage, &op.storage) {
        if moves {
            // Nobody knows whether the backups were copied, too.
            if cx.supports(Feature::PlacedBackups) && storage.url != new.url && read::backups(txn, id)?.is_some() {
                backup_record::keep_all(txn, id, cx.now);
                if cx.supports(Feature::Catalog) {
                    catalog_record::forget_unpinned(txn, id)?;
                }
            }
            (storage.kind, storage.url) = (new.kind.clone(), new.url.clone());
        }
        storage.options = new.options.clone();
        storage.secrets = new.secrets.clone();
        storage.sealed = new.sealed.clone();
    }
    if cx.supports(Feature::Changes) {
        settings.keep_changes_s = op.keep_changes_s.unwrap_or(settings.keep_changes_s);
        settings.keep_changes_bytes = op.keep_changes_bytes.unwrap_or(settings.keep_changes_bytes);
        changes::log::tend(txn, &settings, cx.now)?;
    }
    if cx.supports(Feature::Custody) {
        settings.retention = op.retention.or(settings.retention);
        settings.backup_key = op.backup_key.or(settings.backup_key);
    }
    if cx.supports(Feature::Catalog) {
        settings.history_s = op.history_s.unwrap_or(settings.history_s);
        settings.backup_interval_s = op.backup_interval_s.unwrap_or(settings.backup_interval_s);
    }
    if let Some(new) = op.role_keys.as_deref().filter(|_| cx.supports(Feature::RoleKeys)) {
        set_role_keys(&mut settings, new);
    }
    if op.derived_key.is_some() && cx.supports(Feature::DerivedKeys) {
        settings.derived_key.clone_from(&op.derived_key);
    }
    if cx.supports(Feature::TrashLimit) {
        settings.trash_bytes_max = op.trash_bytes_max.unwrap_or(settings.trash_bytes_max);
    }
    usage.capacity_bytes = settings.capacity_bytes;
    usage.inodes_max = settings.inodes_max;
    usage.trash_days = settings.trash_days;
    usage.inline_max = settings.inline_max;
    txn.put(&keys::usage(id), &usage);
    txn.put(&keys::settings(id), &Settings(settings.clone()));
    Ok(pb::VolumeReply { settings: Some(settings) })
}

fn set_role_keys(settings: &mut pb::VolumeSettings, new: &pb::RoleKeys) {
    let old = settings.role_keys.take().unwrap_or_default();
    if new.reader.is_some() || new.writer.is_some() {
        let reader = new.reader.clone().or(old.reader);
        let writer = new.writer.clone().or(old.writer);
        settings.role_keys = Some(Box::new(pb::RoleKeys { reader, writer }));
    }
}
