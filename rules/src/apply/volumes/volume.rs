//! What a new volume begins with: checked settings, a root directory, and a trash where the volume keeps removed files.

use crate::apply::attributes::inode;
use crate::apply::context::{Context, Ruling};
use crate::apply::tree::trash;
use crate::store::records::{Settings, Usage, VolumeRef};
use crate::store::{keys, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::account::Owners;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::{FsErrno, Name, ROOT_INO, TRASH_INO, limits, schedules};

/// The settings without what older nodes cannot decode.
pub(in crate::apply) fn at_level(cx: &Context<'_>, wanted: &pb::VolumeSettings) -> pb::VolumeSettings {
    let mut settings = wanted.clone();
    if !cx.supports(Feature::Changes) {
        settings.keep_changes_s = 0;
        settings.keep_changes_bytes = 0;
    }
    if !cx.supports(Feature::Custody) {
        settings.retention = None;
        settings.backup_key = None;
    }
    if !cx.supports(Feature::Catalog) {
        settings.history_s = 0;
        settings.backup_interval_s = 0;
    }
    if !cx.supports(Feature::RoleKeys) {
        settings.role_keys = None;
    }
    if !cx.supports(Feature::DerivedKeys) {
        settings.derived_key = None;
    }
    if !cx.supports(Feature::BackupFindings) {
        settings.restored = None;
    }
    if !cx.supports(Feature::TrashLimit) {
        settings.trash_bytes_max = 0;
    }
    // No rule has checked those of a backup.
    settings.snapshot_schedules.retain(|it| cx.supports(Feature::SnapshotSchedules) && schedules::is_valid(it));
    settings.snapshot_schedules.truncate(limits::SCHEDULES_MAX);
    settings
}

/// EINVAL for settings that no volume can have.
pub fn check_settings(settings: &pb::VolumeSettings) -> Ruling<()> {
    let block = settings.block_size;
    let sound = limits::volume_name_ok(&settings.name)
        && settings.uuid.len() == 16
        && settings.storage.is_some()
        && settings.trash_days <= limits::TRASH_DAYS_MAX
        && settings.inline_max <= limits::INLINE_BYTES_MAX
        && block.is_power_of_two()
        && (limits::BLOCK_BYTES_MIN..=limits::BLOCK_BYTES_MAX).contains(&block);
    if sound { Ok(()) } else { Err(FsErrno::Inval.into()) }
}

/// Owner and mode of a new root directory. EINVAL for a mode with more than permission bits.
pub(crate) fn root_directory(cx: &Context<'_>, wanted: Option<pb::RootDirectory>) -> Ruling<pb::RootDirectory> {
    let root = wanted.unwrap_or(pb::RootDirectory { uid: cx.creds.uid, gid: cx.creds.gid, mode: 0o755 });
    if root.mode > 0o7777 { Err(FsErrno::Inval.into()) } else { Ok(root) }
}

/// The usage of a volume without files.
pub(crate) fn new_usage(settings: &pb::VolumeSettings) -> Usage {
    Usage {
        next_ino: ROOT_INO + 1,
        capacity_bytes: settings.capacity_bytes,
        inodes_max: settings.inodes_max,
        block_bytes: settings.block_size,
        trash_days: settings.trash_days,
        inline_max: settings.inline_max,
        ..Usage::default()
    }
}

/// Writes a new volume with an empty root directory.
pub fn write_new(txn: &mut Txn<'_>, cx: &Context<'_>, settings: &pb::VolumeSettings, root: pb::RootDirectory) {
    let volume = settings.id;
    let root =
        inode::blank(cx, ROOT_INO, FileKind::Directory, root.mode, Owners { uid: root.uid, gid: root.gid }, ROOT_INO);
    txn.put(&keys::volume_name(&settings.name), &VolumeRef(volume));
    txn.put(&keys::settings(volume), &Settings(settings.clone()));
    txn.put(&keys::usage(volume), &new_usage(settings));
    txn.put(&keys::inode(volume, ROOT_INO), &root);
}

/// Creates the trash directory if there is none. EEXIST if a user's file has its name; then nothing is written.
pub fn make_trash(txn: &mut Txn<'_>, cx: &mut Context<'_>) -> Ruling<()> {
    if read::inode(txn, cx.volume, TRASH_INO)?.is_some() {
        return Ok(());
    }
    if read::dentry(txn, cx.volume, ROOT_INO, trash::NAME)?.is_some() {
        return Err(FsErrno::Exist.into());
    }
    let name = Name::new(Bytes::from_static(trash::NAME))?;
    let dir = inode::blank(cx, TRASH_INO, FileKind::Directory, trash::MODE, Owners::ROOT, ROOT_INO);
    inode::save(txn, cx, &dir);
    cx.changed_name(ROOT_INO, &name);
    Ok(())
}
