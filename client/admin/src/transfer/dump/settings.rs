//! Pure: the key `settings` in the first line of a dump. It has each setting that the other keys of that line lack,
//! and no secret.
//!
//! `Settings::of` and `Settings::add_to` name every field, so a new setting does not compile until it has a place here.

use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::custody::BACKUP_INTERVAL_MAX_S;
use holdfast_proto::limits::SCHEDULES_MAX;
use holdfast_proto::name::cookie;
use holdfast_proto::{pb, schedules};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct Settings {
    storage: Storage,
    trash_bytes_max: u64,
    keep_changes_seconds: u64,
    keep_changes_bytes: u64,
    keep_backups: Option<Retention>,
    history_seconds: u64,
    backup_interval_seconds: u64,
    /// The fingerprint of the key.
    backup_key: Option<u32>,
    has_reader_keys: bool,
    has_writer_keys: bool,
    snapshot_schedules: Vec<Schedule>,
    /// In the dump of a directory: the schedules of the directories above it.
    schedules_above: Vec<Schedule>,
    /// The settings of a later release.
    #[serde(flatten)]
    unknown: BTreeMap<String, Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
struct Storage {
    kind: String,
    url: String,
    options: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
struct Retention {
    hourly: u32,
    daily: u32,
    weekly: u32,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
struct Schedule {
    path: String,
    label: String,
    every_seconds: u64,
    keep: u32,
}

impl Schedule {
    fn of(schedule: pb::SnapshotSchedule) -> Schedule {
        let pb::SnapshotSchedule { path, label, every_s, keep, id: _, since: _ } = schedule;
        Schedule { path, label, every_seconds: every_s, keep }
    }

    /// `since`: seconds since 1970.
    fn to_record(&self, since: i64) -> pb::SnapshotSchedule {
        let Schedule { path, label, every_seconds, keep } = self.clone();
        let id = cookie(format!("{label}{path}").as_bytes());
        pb::SnapshotSchedule { path, label, every_s: every_seconds, keep, id, since }
    }
}

impl Settings {
    pub fn of(volume: &pb::VolumeSettings) -> Settings {
        let pb::VolumeSettings {
            // A loaded volume is a new one, with its own.
            id: _,
            name: _,
            uuid: _,
            created: _,
            restored: _,
            // A secret, which `load` derives again.
            derived_key: _,
            // These have their own keys in the first line.
            block_size: _,
            capacity_bytes: _,
            inodes_max: _,
            trash_days: _,
            inline_max: _,
            storage,
            trash_bytes_max,
            keep_changes_s,
            keep_changes_bytes,
            retention,
            history_s,
            backup_interval_s,
            backup_key,
            role_keys,
            snapshot_schedules,
        } = volume.clone();
        let pb::Storage { kind, url, options, secrets: _, sealed: _, role: _ } = storage.unwrap_or_default();
        let pb::RoleKeys { reader, writer } = *role_keys.unwrap_or_default();
        Settings {
            storage: Storage { kind, url, options },
            trash_bytes_max,
            keep_changes_seconds: keep_changes_s,
            keep_changes_bytes,
            keep_backups: retention.map(|pb::Retention { hourly, daily, weekly }| Retention { hourly, daily, weekly }),
            history_seconds: history_s,
            backup_interval_seconds: backup_interval_s,
            backup_key,
            has_reader_keys: reader.is_some(),
            has_writer_keys: writer.is_some(),
            snapshot_schedules: snapshot_schedules.into_iter().map(Schedule::of).collect(),
            schedules_above: Vec::new(),
            unknown: BTreeMap::new(),
        }
    }

    /// For a dump that has only this directory, as its root.
    #[must_use]
    pub fn below(mut self, directory: &str) -> Settings {
        let top = Path::new("/").join(directory);
        for schedule in std::mem::take(&mut self.snapshot_schedules) {
            if let Ok(rest) = Path::new(&schedule.path).strip_prefix(&top) {
                let path = format!("/{}", rest.to_string_lossy());
                self.snapshot_schedules.push(Schedule { path, ..schedule });
            } else if top.starts_with(&schedule.path) {
                self.schedules_above.push(schedule);
            }
        }
        self
    }

    /// Whether `holdfast config` could have set them. The cluster does not check those of a dump.
    pub fn are_valid(&self) -> bool {
        self.keep_backups.is_none_or(|retention| retention.hourly > 0)
            && self.backup_interval_seconds <= BACKUP_INTERVAL_MAX_S
            && self.snapshot_schedules.len() <= SCHEDULES_MAX
            && self.snapshot_schedules.iter().all(|schedule| schedules::is_valid(&schedule.to_record(0)))
    }

    /// The store of the dumped volume, without credentials.
    pub fn storage(&self) -> pb::Storage {
        let Storage { kind, url, options } = self.storage.clone();
        pb::Storage { kind, url, options, ..Default::default() }
    }

    /// Sets all but the options of the store. The schedules begin when the volume is created.
    pub fn add_to(&self, volume: &mut pb::VolumeSettings) {
        let Settings {
            storage: _,
            trash_bytes_max,
            keep_changes_seconds,
            keep_changes_bytes,
            keep_backups,
            history_seconds,
            backup_interval_seconds,
            backup_key,
            has_reader_keys,
            has_writer_keys,
            ref snapshot_schedules,
            schedules_above: _,
            unknown: _,
        } = *self;
        volume.trash_bytes_max = trash_bytes_max;
        volume.keep_changes_s = keep_changes_seconds;
        volume.keep_changes_bytes = keep_changes_bytes;
        volume.retention =
            keep_backups.map(|Retention { hourly, daily, weekly }| pb::Retention { hourly, daily, weekly });
        volume.history_s = history_seconds;
        volume.backup_interval_s = backup_interval_seconds;
        volume.backup_key = backup_key;
        // A role without keys gets none. Without the role, its clients would get the full keys.
        let reader = has_reader_keys.then(pb::Storage::default);
        let writer = has_writer_keys.then(pb::Storage::default);
        volume.role_keys = (has_reader_keys || has_writer_keys).then(|| Box::new(pb::RoleKeys { reader, writer }));
        let created = volume.created.unwrap_or_default().sec;
        volume.snapshot_schedules = snapshot_schedules.iter().map(|schedule| schedule.to_record(created)).collect();
    }

    /// What is left to the operator after a load.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.backup_key.is_some_and(|key| key != 0) {
            let note = "backups need the key that those of the dumped volume have: give it to upkeep, or run `holdfast \
                        config --forget-backup-key`";
            notes.push(note.to_owned());
        }
        if self.has_reader_keys || self.has_writer_keys {
            let note = "the volume has store keys by role, which no dump contains: those clients get no keys until you \
                        run `holdfast keys set` or `holdfast keys remove`";
            notes.push(note.to_owned());
        }
        for Schedule { path, label, .. } in &self.schedules_above {
            notes.push(format!(
                "the schedule {} of {} was above the dumped directory, and is left out: `holdfast config \
                 --snapshot-every` sets one",
                label.printable(),
                path.printable()
            ));
        }
        for (name, value) in &self.unknown {
            notes.push(format!("this version lacks the setting {}, so {value} is left out", name.printable()));
        }
        notes
    }
}
