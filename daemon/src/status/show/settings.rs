//! Pure: the settings of a volume. They show the names of credentials and the ids of access keys, but no secret.

use super::time;
use crate::credentials::access_key;
use holdfast_proto::{limits, pb, role_keys};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The option of a store that has the sealed key of an encrypted volume.
const DATA_KEY: &str = "data_key";

#[derive(Serialize)]
pub struct Settings {
    pub name: String,
    pub storage: Storage,
    /// 0: no limit.
    pub capacity_bytes: u64,
    /// 0: no limit.
    pub inodes_max: u64,
    pub encrypted: bool,
    pub encrypted_backups: bool,
    pub(super) snapshot_schedules: Vec<Value>,
    #[serde(flatten)]
    only_printed: Value,
}

#[derive(Serialize)]
pub struct Storage {
    pub kind: String,
    /// The way to the bucket: its URL, its options, and which credentials it has. None leaves these keys out.
    #[serde(flatten)]
    pub access: Option<Value>,
}

pub fn settings(settings: &pb::VolumeSettings) -> Settings {
    let storage = settings.storage.clone().unwrap_or_default();
    let backup_key = settings.backup_key.filter(|key| *key != 0);
    let keep_changes_bytes = match settings.keep_changes_bytes {
        0 => limits::CHANGES_BYTES_DEFAULT,
        bytes => bytes,
    };
    Settings {
        name: settings.name.clone(),
        storage: Storage { kind: storage.kind.clone(), access: Some(access(&storage, settings.role_keys.as_deref())) },
        capacity_bytes: settings.capacity_bytes,
        inodes_max: settings.inodes_max,
        encrypted: storage.options.contains_key(DATA_KEY),
        encrypted_backups: settings.derived_key.is_some() || backup_key.is_some(),
        snapshot_schedules: settings.snapshot_schedules.iter().map(schedule).collect(),
        only_printed: json!({
            "id": settings.id,
            "uuid": hex::encode(&settings.uuid),
            "block_size": settings.block_size,
            "trash_days": settings.trash_days,
            "trash_bytes_max": settings.trash_bytes_max,
            "inline_max": settings.inline_max,
            "keep_changes_seconds": settings.keep_changes_s,
            "keep_changes_bytes": keep_changes_bytes,
            "keep_backups": settings.retention.map(retention),
            "history_seconds": settings.history_s,
            "backup_interval_seconds": settings.backup_interval_s,
            "backup_key": backup_key.map(|key| format!("{key:08x}")),
            "created": settings.created.as_ref().map(time),
        }),
    }
}

fn access(storage: &pb::Storage, roles: Option<&pb::RoleKeys>) -> Value {
    let id_of = |(role, keys)| (role_keys::name(role), access_key::id(keys));
    json!({
        "url": storage.url,
        "options": storage.options,
        "credentials": storage.secrets.keys().chain(storage.sealed.keys()).collect::<Vec<_>>(),
        "access_key": access_key::id(storage),
        "role_access_keys": role_keys::each(roles).map(id_of).collect::<BTreeMap<_, _>>(),
        "role": role_keys::name(storage.role()),
        "roles": role_keys::each(roles).map(|(role, _)| role_keys::name(role)).collect::<Vec<_>>(),
    })
}

fn schedule(schedule: &pb::SnapshotSchedule) -> Value {
    json!({ "path": schedule.path, "label": schedule.label, "every_seconds": schedule.every_s, "keep": schedule.keep })
}

fn retention(retention: pb::Retention) -> Value {
    json!({ "hourly": retention.hourly, "daily": retention.daily, "weekly": retention.weekly })
}
