//! The manifest of a backup, `whole.json`. It is written last, so a backup without one is incomplete.

use holdfast_blocks::codec::formats;
use holdfast_blocks::keys::PREFIX;
use holdfast_proto::date::rfc3339;
use holdfast_proto::ownership::{OWNS, SESSIONS_SKIPPED};
use holdfast_proto::pb;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The newest format that this program reads.
pub(super) const VERSION: u32 = 2;
/// The version without `formats`, which older programs know.
const PLAIN_VERSION: u32 = 1;

/// The contents of `whole.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Backup {
    pub version: u32,
    pub volume: String,
    /// 32 hex digits.
    pub uuid: String,
    pub block_size: u32,
    pub capacity_bytes: u64,
    pub inodes_max: u64,
    pub trash_days: u32,
    #[serde(default)]
    pub inline_max: u32,
    /// When the volume was formatted. All times are seconds since 1970.
    pub created: i64,
    /// When the backup began.
    pub made: i64,
    /// Log index of the state, in the log of its cluster.
    pub log_index: u64,
    /// The lowest session number that the cluster had not used.
    pub next_session: u64,
    /// Names of the objects with the state, in order.
    pub parts: Vec<String>,
    /// Stored size of all parts.
    pub bytes: u64,
    /// Prefix of the volume's objects, if it is not the usual one.
    #[serde(default)]
    pub prefix: Option<String>,
    /// Which objects below that prefix the volume may delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owns: Option<String>,
    /// How the volume's objects are stored, as options of its storage.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub formats: BTreeMap<String, String>,
    /// By the key of `--key`, except for this file.
    #[serde(default)]
    pub is_encrypted: bool,
    /// Time of the newest changes that are stored beside the backup.
    #[serde(skip)]
    pub changes_until: Option<i64>,
    /// The backup is kept until then.
    #[serde(skip)]
    pub held_until: Option<i64>,
}

impl Backup {
    /// A new backup, without parts.
    pub fn of(settings: &pb::VolumeSettings, made: i64) -> Backup {
        let formats = settings.storage.as_ref().map(formats::options_of).unwrap_or_default();
        Backup {
            version: if formats.is_empty() { PLAIN_VERSION } else { VERSION },
            volume: settings.name.clone(),
            uuid: hex::encode(&settings.uuid),
            block_size: settings.block_size,
            capacity_bytes: settings.capacity_bytes,
            inodes_max: settings.inodes_max,
            trash_days: settings.trash_days,
            inline_max: settings.inline_max,
            created: settings.created.map_or(0, |time| time.sec),
            made,
            log_index: 0,
            next_session: 0,
            parts: Vec::new(),
            bytes: 0,
            prefix: settings.storage.as_ref().and_then(|storage| storage.options.get(PREFIX)).cloned(),
            owns: settings.storage.as_ref().and_then(|storage| storage.options.get(OWNS)).cloned(),
            formats,
            is_encrypted: false,
            changes_until: None,
            held_until: None,
        }
    }

    /// Name of its directory.
    pub fn name(&self) -> String {
        format!("{:012}-{}", self.made, self.uuid.get(..8).unwrap_or_default())
    }

    /// Whether `name` can return this.
    pub(crate) fn is_name(name: &str) -> bool {
        let is_hex = |part: &str, len| part.len() == len && part.bytes().all(|byte| byte.is_ascii_hexdigit());
        name.split_once('-').is_some_and(|(made, uuid)| is_hex(made, 12) && is_hex(uuid, 8))
    }

    pub fn made(&self) -> String {
        rfc3339(self.made)
    }

    /// Time of the newest state that it can give back.
    pub fn until(&self) -> i64 {
        self.changes_until.unwrap_or(self.made).max(self.made)
    }

    /// The first session number after a restoration that leaves this backup in use.
    pub fn session_after_restore(&self) -> u64 {
        (self.next_session + SESSIONS_SKIPPED).min(u32::MAX.into())
    }

    /// Whether the volume was restored after this backup. Then its log indexes are those of another log, and its
    /// objects may be unknown to the metadata. `next_session`: of the volume's cluster, after the backup. Only a
    /// restoration or a recovery skips so many numbers, or a load: then more objects are kept than necessary.
    pub fn is_before_restore(&self, next_session: u64) -> bool {
        next_session >= self.next_session + SESSIONS_SKIPPED / 2
    }

    /// Whether the volume has gone back in time since this backup. If it has done so without a skip, the backup may
    /// know sessions that the cluster has not reached.
    pub fn is_of_another_history(&self, next_session: u64) -> bool {
        self.is_before_restore(next_session) || self.next_session > next_session
    }

    /// The volume's settings, on the store where its objects are now.
    pub fn settings(&self, mut storage: pb::Storage) -> pb::VolumeSettings {
        storage.options.extend(self.formats.clone());
        storage.options.extend(self.prefix.clone().map(|prefix| (PREFIX.to_owned(), prefix)));
        storage.options.extend(self.owns.clone().map(|owns| (OWNS.to_owned(), owns)));
        pb::VolumeSettings {
            name: self.volume.clone(),
            uuid: hex::decode(&self.uuid).unwrap_or_default().into(),
            storage: Some(storage),
            block_size: self.block_size,
            capacity_bytes: self.capacity_bytes,
            inodes_max: self.inodes_max,
            trash_days: self.trash_days,
            inline_max: self.inline_max,
            created: Some(pb::TimeSpec { sec: self.created, nsec: 0 }),
            ..Default::default()
        }
    }
}

/// The log that a backup's indexes belong to. Each restore, load and recovery begins another one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// Cluster id. Empty: a version before 0.6 has made the backup.
    pub cluster: String,
    pub volume_id: u32,
}

/// All of `whole.json`. `Backup` cannot grow, because programs build it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    #[serde(flatten)]
    pub backup: Backup,
    #[serde(default)]
    pub history: History,
    /// The objects with changes have the second of each change. Versions before 0.10 stored none.
    #[serde(default)]
    pub has_seconds: bool,
}
