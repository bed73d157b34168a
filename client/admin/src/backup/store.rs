//! Reads and writes the backups of a volume's metadata, in the volume's own bucket. Each is a directory:
//!
//! ```text
//!   backup-VOLUME/<seconds since 1970>-<8 digits of the volume's uuid>/
//!     begun-<random>            written first: no other backup may use this directory
//!     part-<number>_<crc32c>    pb::DumpFrame: pairs of the state, in order; compressed
//!     whole.json                written last: without it, the backup is incomplete
//!     changes-<seconds since 1970>-<number>_<crc32c>    pb::DumpFrame: later changes, in the order of their numbers
//!     settings-<seconds since 1970>-<number>_<crc32c>   pb::DumpFrame: settings and grants; the newest one counts
//!     unneeded-<seconds since 1970>-<number>_<crc32c>   pb::DumpFrame: blocks of a replica that no file needs
//!     held-<seconds since 1970>-<random>    a restoration reads the backup, so it is kept until then
//!     held-999999999999-pinned              the operator has pinned it
//!     held-<seconds since 1970>-old-clients   only versions before 0.6 take this for a hold
//!     lacking                   a replica lacks blocks of the state, because their writer has not uploaded them
//! ```

use super::chain::{Chain, Numbered};
use super::changes::Changes;
use super::replay::{Recording, Replay};
use crate::objects::listing::REQUESTS_MAX;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::codec::formats;
use holdfast_blocks::codec::sums::crc32c;
use holdfast_blocks::keys::PREFIX;
use holdfast_blocks::object::{self, ObjectError, ObjectStore};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_daemon::key_ring::KeyRing;
use holdfast_proto::date::rfc3339;
use holdfast_proto::ownership::OWNS;
use holdfast_proto::pb;
use prost::Message;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Before the volume's name, in the bucket.
pub const BACKUPS_PREFIX: &str = "backup-";
pub const WHOLE: &str = "whole.json";
const CHANGES: &str = "changes-";
const SETTINGS: &str = "settings-";
const BEGUN: &str = "begun-";
pub(super) const HELD: &str = "held-";
pub(super) const OLD_CLIENTS: &str = "-old-clients";
pub(super) const LACKING: &str = "lacking";
pub(super) const UNNEEDED: &str = "unneeded-";
const VERSION: u32 = 2;
/// The version without `formats`, which older programs know.
const PLAIN_VERSION: u32 = 1;

/// A restoration skips so many session numbers, because later sessions than those of the backup have written objects,
/// too. No object name is used twice.
pub const SESSIONS_SKIPPED: u64 = 1 << 20;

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
    /// Seconds since 1970.
    pub created: i64,
    pub made: i64,
    /// Log index of the state, in the log of its cluster.
    pub log_index: u64,
    pub next_session: u64,
    pub parts: Vec<String>,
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
            uuid: settings.uuid.iter().map(|byte| format!("{byte:02x}")).collect(),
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
    pub(super) fn name(&self) -> String {
        format!("{:012}-{}", self.made, self.uuid.get(..8).unwrap_or_default())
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
    pub(crate) fn is_of_another_history(&self, next_session: u64) -> bool {
        self.is_before_restore(next_session) || self.next_session > next_session
    }

    /// The volume's settings, on the store where its objects are now.
    pub fn settings(&self, mut storage: pb::Storage) -> pb::VolumeSettings {
        storage.options.extend(self.formats.clone());
        storage.options.extend(self.prefix.clone().map(|prefix| (PREFIX.to_owned(), prefix)));
        storage.options.extend(self.owns.clone().map(|owns| (OWNS.to_owned(), owns)));
        let digits = |at: usize| self.uuid.get(at..at + 2).and_then(|two| u8::from_str_radix(two, 16).ok());
        pb::VolumeSettings {
            name: self.volume.clone(),
            uuid: (0..32).step_by(2).filter_map(digits).collect(),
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

/// The keys of backups in a file. Without a file, backups are not encrypted.
///
/// # Errors
/// Usage, if the file has no key.
pub fn load_keys(file: Option<&Path>) -> Result<KeyRing, ClientError> {
    file.map_or(Ok(KeyRing::default()), KeyRing::load).map_err(ClientError::Usage)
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
#[derive(Serialize, Deserialize)]
struct Whole {
    #[serde(flatten)]
    backup: Backup,
    #[serde(default)]
    history: History,
}

/// A backup, with what the listing of the bucket says about it.
#[derive(Clone, Debug)]
pub struct Stored {
    pub backup: Backup,
    pub history: History,
    pub lacks_blocks: bool,
    pub changes: Chain,
    pub missing_part: Option<String>,
    /// The newest ones. Versions before 0.5 stored none.
    pub settings: Option<Numbered>,
    pub unneeded: Vec<Numbered>,
}

impl Stored {
    fn of(Whole { backup, history }: Whole, listed: &[(String, u64)]) -> Stored {
        let dir = format!("{}/", backup.name());
        let keys: BTreeSet<&str> = listed.iter().map(|(key, _)| &**key).filter(|key| key.starts_with(&dir)).collect();
        let numbered = |kind| {
            let prefix = format!("{dir}{kind}");
            keys.iter().filter_map(move |key| Numbered::parse(&prefix, key))
        };
        let (changes, settings) = (Chain::new(numbered(CHANGES).collect()), numbered(SETTINGS).max());
        let holds = keys.iter().filter(|key| !key.ends_with(OLD_CLIENTS));
        let held_until = holds.filter_map(|key| time_in(&backup, HELD, key)).max();
        let missing_part = backup.parts.iter().find(|part| !keys.contains(&*format!("{dir}{part}"))).cloned();
        Stored {
            backup: Backup { changes_until: changes.until(), held_until, ..backup },
            history,
            lacks_blocks: keys.contains(&*format!("{dir}{LACKING}")),
            changes,
            missing_part,
            settings,
            unneeded: numbered(UNNEEDED).collect(),
        }
    }

    /// Says which of its objects is missing.
    pub fn damage(&self) -> Option<String> {
        let gap = self.changes.gap.map(|(number, _)| format!("{CHANGES}*-{number:08}_*"));
        let (object, made) = (self.missing_part.clone().or(gap)?, self.backup.made());
        Some(format!("the object {object} of the backup of {made} is missing"))
    }
}

/// All backups of one volume.
#[derive(Debug)]
pub struct Backups {
    pub(super) store: Arc<dyn ObjectStore>,
    /// Empty: backups are not encrypted.
    keys: Arc<KeyRing>,
}

impl Backups {
    /// # Errors
    /// The settings of the store are wrong.
    pub fn open(storage: &pb::Storage, volume: &str, keys: impl Into<Arc<KeyRing>>) -> Result<Backups, ClientError> {
        Backups::open_rotating(storage, volume, keys.into(), None)
    }

    pub(super) fn open_rotating(
        storage: &pb::Storage,
        volume: &str,
        keys: Arc<KeyRing>,
        rotation: Option<&Arc<object::rotation::Rotation>>,
    ) -> Result<Backups, ClientError> {
        let store = object::open_rotating(storage, &format!("{BACKUPS_PREFIX}{volume}/"), Arc::default(), rotation)?;
        Ok(Backups { store, keys })
    }

    /// Creates the place for backups.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn prepare(&self) -> Result<(), ClientError> {
        self.store.prepare().await.map_err(of_store)
    }

    /// All complete backups, oldest first.
    ///
    /// # Errors
    /// The store does not answer, or a backup is of a newer version.
    pub async fn list(&self) -> Result<Vec<Backup>, ClientError> {
        Ok(self.stored().await?.into_iter().map(|stored| stored.backup).collect())
    }

    /// The same with their objects.
    pub async fn stored(&self) -> Result<Vec<Stored>, ClientError> {
        let mut listed = self.store.list("").await.map_err(of_store)?;
        // A full disk or a killed process leaves an empty object. No sound one is empty.
        listed.retain(|(_, size)| *size > 0);
        let mut found = Vec::new();
        for (key, _) in listed.iter().filter(|(key, _)| key.ends_with(WHOLE)) {
            let Some(whole) = self.whole(key).await? else { continue };
            if whole.backup.version > VERSION {
                let version = whole.backup.version;
                return Err(ClientError::Failed(format!(
                    "{key} has version {version}, this program knows only {VERSION}: upgrade it"
                )));
            }
            found.push(Stored::of(whole, &listed));
        }
        found.sort_by_key(|stored| stored.backup.made);
        Ok(found)
    }

    /// None: the backup is damaged, or another command has deleted it since the listing.
    async fn whole(&self, key: &str) -> Result<Option<Whole>, ClientError> {
        let text = match self.store.get(key).await {
            Err(error @ ObjectError::NotFound(_)) => {
                // One 404 proves nothing, and would cost the backup its objects.
                let listed = self.store.list(key.split('/').next().unwrap_or_default()).await.map_err(of_store)?;
                return if listed.iter().any(|(other, _)| other == key) { Err(of_store(error)) } else { Ok(None) };
            }
            text => text.map_err(of_store)?,
        };
        let whole = serde_json::from_slice(&text);
        Ok(whole.inspect_err(|error| tracing::warn!("{key} is damaged, so that backup is left out: {error}")).ok())
    }

    /// A new backup with a directory of its own. Two of the same second would mix their parts and changes.
    pub async fn begin(&self, settings: &pb::VolumeSettings, now: impl Fn() -> i64) -> Result<Backup, ClientError> {
        loop {
            let backup = Backup::of(settings, now());
            let claim = format!("{}/{BEGUN}{:016x}", backup.name(), random::number());
            self.store.put(&claim, Bytes::from_static(b"A backup has begun here.\n")).await.map_err(of_store)?;
            if self.store.list(&backup.name()).await.map_err(of_store)?.iter().all(|(key, _)| *key == claim) {
                return Ok(backup);
            }
            self.release(&claim).await?;
            tokio::time::sleep(Duration::from_millis(random::number() % 1000)).await;
        }
    }

    /// # Errors
    /// The store refuses it.
    pub async fn add_part(&self, backup: &mut Backup, pairs: Vec<pb::StatePair>) -> Result<(), ClientError> {
        let name = format!("part-{:05}", backup.parts.len());
        backup.is_encrypted = !self.keys.is_empty();
        let body = self.pack(&backup.name(), &name, &pb::DumpFrame { pairs, ..Default::default() })?;
        let part = format!("{name}_{:08x}", crc32c(&body));
        backup.bytes += body.len() as u64;
        self.store.put(&format!("{}/{part}", backup.name()), body).await.map_err(of_store)?;
        backup.parts.push(part);
        Ok(())
    }

    /// Completes the backup. Only now it counts.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn finish(&self, backup: &Backup, history: &History) -> Result<(), ClientError> {
        let whole = Whole { backup: backup.clone(), history: history.clone() };
        let text = serde_json::to_vec_pretty(&whole).map_err(|error| ClientError::Failed(error.to_string()))?;
        self.store.put(&format!("{}/{WHOLE}", backup.name()), text.into()).await.map_err(of_store)
    }

    /// # Errors
    /// The part cannot be read, or is damaged.
    pub async fn part(&self, backup: &Backup, part: &str) -> Result<Vec<pb::StatePair>, ClientError> {
        self.frame(&format!("{}/{part}", backup.name())).await.map(|frame| frame.pairs)
    }

    /// Adds changes since the backup. `at`: their time, and how many were added before.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn add_changes(&self, backup: &Backup, at: (i64, u64), changes: &Changes) -> Result<(), ClientError> {
        self.add_numbered(backup, CHANGES, at, &changes.to_frame()).await
    }

    /// Adds the settings as they are now. `at`: as in `add_changes`.
    pub async fn add_settings(
        &self,
        backup: &Backup,
        at: (i64, u64),
        settings: pb::BackupSettings,
    ) -> Result<(), ClientError> {
        let frame = pb::DumpFrame { settings: Some(settings), ..Default::default() };
        self.add_numbered(backup, SETTINGS, at, &frame).await
    }

    pub(super) async fn add_numbered(
        &self,
        backup: &Backup,
        kind: &str,
        at: (i64, u64),
        frame: &pb::DumpFrame,
    ) -> Result<(), ClientError> {
        let name = format!("{kind}{:012}-{:08}", at.0, at.1);
        let body = self.pack(&backup.name(), &name, frame)?;
        let key = format!("{}/{name}_{:08x}", backup.name(), crc32c(&body));
        self.store.put(&key, body).await.map_err(of_store)
    }

    pub async fn settings(&self, object: &Numbered) -> Result<pb::BackupSettings, ClientError> {
        Ok(self.frame(&object.key).await?.settings.unwrap_or_default())
    }

    /// The changes in these objects.
    ///
    /// # Errors
    /// They cannot be read, or are damaged.
    pub async fn changes(&self, objects: &[Numbered]) -> Result<Replay, ClientError> {
        // An hour may have 1800 objects, so read many at once.
        let mut frames = futures::stream::iter(objects).map(|object| self.frame(&object.key)).buffered(REQUESTS_MAX);
        let mut changes = Recording::default();
        while let Some(frame) = frames.try_next().await? {
            changes.take(frame)?;
        }
        changes.replay()
    }

    /// # Errors
    /// Usage, if a key is missing or must not be given.
    pub fn check_key(&self, backup: &Backup) -> Result<(), ClientError> {
        let why = match (backup.is_encrypted, self.keys.is_empty()) {
            (true, true) => "is encrypted: name the file with its key (--key)",
            (false, false) => "is not encrypted: leave out --key and HOLDFAST_BACKUP_KEY",
            _ => return Ok(()),
        };
        Err(ClientError::Usage(format!("the backup of {} {why}", backup.made())))
    }

    /// Compressed, and encrypted if there is a key. An object that is moved to another place does not decrypt.
    fn pack(&self, backup: &str, name: &str, frame: &pb::DumpFrame) -> Result<Bytes, ClientError> {
        let failed = |why: &str| ClientError::Failed(format!("cannot make {backup}/{name}: {why}"));
        let packed = zstd::bulk::compress(&frame.encode_to_vec(), zstd::DEFAULT_COMPRESSION_LEVEL);
        let packed = packed.map_err(|error| failed(&error.to_string()))?;
        if self.keys.is_empty() {
            return Ok(packed.into());
        }
        let sealed = self.keys.seal(&format!("{backup}/{name}"), &packed);
        sealed.map(Bytes::from).ok_or_else(|| failed("it cannot be encrypted"))
    }

    /// Reads an object whose name ends with its checksum.
    pub(super) async fn frame(&self, key: &str) -> Result<pb::DumpFrame, ClientError> {
        let body = self.store.get(key).await.map_err(of_store)?;
        if !key.ends_with(&format!("_{:08x}", crc32c(&body))) {
            return Err(ClientError::Damaged(format!("{key}: the checksum does not match the name")));
        }
        let damaged = |error: &dyn std::fmt::Display| ClientError::Damaged(format!("{key}: {error}"));
        let place = key.rsplit_once('_').map_or(key, |(place, _)| place);
        let packed = match self.keys.is_empty() {
            true => body.to_vec(),
            false => self.keys.open(place, &body).ok_or_else(|| damaged(&"the key does not decrypt it"))?,
        };
        let frame = zstd::stream::decode_all(&packed[..]).map_err(|error| damaged(&error))?;
        pb::DumpFrame::decode(&frame[..]).map_err(|error| damaged(&error))
    }

    /// Keeps a backup until some time, whatever `holdfast backup --keep` says. Returns what `release` needs.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn hold(&self, backup: &Backup, until: i64) -> Result<String, ClientError> {
        let key = format!("{}/{HELD}{until:012}-{:08x}", backup.name(), random::number() as u32);
        self.store.put(&key, Bytes::from_static(b"A restoration reads this backup.\n")).await.map_err(of_store)?;
        Ok(key)
    }

    /// # Errors
    /// The store refuses it. Then the backup is kept until the time that `hold` was given.
    pub async fn release(&self, held: &str) -> Result<(), ClientError> {
        self.store.delete(held).await.map_err(of_store)
    }
}

/// The time in the name of an object of this kind. None for other objects.
fn time_in(backup: &Backup, kind: &str, key: &str) -> Option<i64> {
    let name = key.strip_prefix(&backup.name())?.strip_prefix('/')?.strip_prefix(kind)?;
    name.split('-').next()?.parse().ok()
}

pub(super) fn of_store(error: ObjectError) -> ClientError {
    ClientError::Object(error.to_string())
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
