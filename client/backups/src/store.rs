//! Reads and writes the backups of a volume's metadata, in the volume's own bucket. Each is a directory:
//!
//! ```text
//!   backup-VOLUME/<seconds since 1970>-<8 digits of the volume's uuid>/
//!     begun-<random>            written first: no other backup may use this directory; without it, it is given up
//!     part-<number>_<crc32c>    pb::DumpFrame: pairs of the state, in order; compressed
//!     index-<seconds since 1970>-0_<crc32c>   pb::DumpFrame: the first key of each part, if there are several
//!     whole.json                written last: without it, the backup is incomplete
//!     changes-<seconds since 1970>-<number>_<crc32c>    pb::DumpFrame: later changes, in the order of their numbers
//!     complete-<seconds since 1970>-<number>_<crc32c>   so many objects have all changes until then (completeness.rs)
//!     settings-<seconds since 1970>-<number>_<crc32c>   pb::DumpFrame: settings and grants; the newest one counts
//!     unneeded-<seconds since 1970>-<number>_<crc32c>   pb::DumpFrame: blocks of a replica that no file needs
//!     held-<seconds since 1970>-<host>-<random>    a restore or a mount reads the backup, so it is kept until then
//!     held-999999999999-pinned              the operator has pinned it
//!     segment-*                 of an object that the store refuses as too large (segments.rs)
//!     held-<seconds since 1970>-old-clients   ignored: versions 0.6 to 0.8 wrote it for earlier ones
//!     pruning-<seconds since 1970>-<random>   a job is about to delete the backup, so it takes no new hold
//!     followed                  a job appends changes to the backup, or has done so
//!     deferred                  ignored: versions before 0.10 wrote it with --backup-interval
//!     lacking                   a replica lacks blocks of the state, because their writer has not uploaded them
//! ```

pub use super::keys::{chosen_keys, keys_of, load_keys};
pub use super::manifest::{Backup, History};

use super::chain::{Chain, Numbered};
use super::changes::{self, Changes};
use super::damaged::DamagedObjects;
use super::manifest::{Manifest, VERSION};
use super::replay::{Recording, Replay};
use super::segments;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::codec::sums::crc32c;
use holdfast_blocks::object::{self, ObjectError, Store};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_proto::pb;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::{Arc, Mutex, PoisonError};

/// Before the volume's name, in the bucket.
pub const BACKUPS_PREFIX: &str = "backup-";
pub const MANIFEST: &str = "whole.json";
pub(crate) const CHANGES: &str = "changes-";
pub(crate) const COMPLETE: &str = "complete-";
const SETTINGS: &str = "settings-";
pub(crate) const INDEX: &str = "index-";
pub(crate) const PART: &str = "part-";
pub(crate) const BEGUN: &str = "begun-";
pub const HELD: &str = "held-";
pub(crate) const OLD_CLIENTS: &str = "-old-clients";
pub const FOLLOWED: &str = "followed";
pub const LACKING: &str = "lacking";
pub const UNNEEDED: &str = "unneeded-";

/// A manifest of this size names four TiB of metadata.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// What a restore decompresses of one object. Most have 8 MiB.
const FRAME_BYTES_MAX: u64 = 2 << 30;
/// Objects that are read at the same time.
pub(crate) const REQUESTS_MAX: usize = 16;

/// The storage whose folder is spelled like the one that has the backups of a volume.
pub(crate) async fn find_folder(typed: pb::Storage, volume: &str) -> Result<pb::Storage, ClientError> {
    crate::bucket::find_folder(typed, &format!("{BACKUPS_PREFIX}{volume}/")).await
}

/// The same, but also looks where versions up to 0.6 kept the backups. `typed`: the value of `--bucket`.
pub async fn locate(
    mut storage: pb::Storage,
    typed: &str,
    volume: &str,
    operator: &dyn crate::Operator,
) -> Result<pb::Storage, ClientError> {
    crate::bucket::legacy::locate(&mut storage, typed, &format!("{BACKUPS_PREFIX}{volume}/"), operator).await?;
    find_folder(storage, volume).await
}

/// A backup, with what the listing of the bucket says about it.
#[derive(Clone, Debug)]
pub struct Stored {
    pub backup: Backup,
    pub history: History,
    /// The state names blocks that their writer had not uploaded, so the replica lacks them.
    pub lacks_blocks: bool,
    pub changes: Chain,
    /// The first part that the manifest names and the bucket lacks.
    pub missing_part: Option<String>,
    /// The object with the newest settings. Versions before 0.5 stored none.
    pub settings: Option<Numbered>,
    /// The objects that list the replica's blocks which this backup does not need.
    pub unneeded: Vec<Numbered>,
}

impl Stored {
    /// `listed` is sorted.
    fn of(Manifest { backup, history, has_seconds }: Manifest, listed: &[(String, u64)]) -> Stored {
        let dir = format!("{}/", backup.name());
        let from_dir = listed[listed.partition_point(|(key, _)| *key < dir)..].iter().map(|(key, _)| &**key);
        let keys: BTreeSet<&str> = from_dir.take_while(|key| key.starts_with(&dir)).collect();
        let numbered = |kind| {
            let prefix = format!("{dir}{kind}");
            keys.iter().filter_map(move |key| Numbered::parse(&prefix, key))
        };
        let marks = numbered(COMPLETE).collect();
        let changes = Chain { lacks_seconds: !has_seconds, marks, ..Chain::new(numbered(CHANGES).collect()) };
        let settings = numbered(SETTINGS).max();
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

    /// Makes its damaged parts and changes count as missing.
    fn leave_out(&mut self, damaged: &DamagedObjects) {
        let name = self.backup.name();
        if let Some(part) = self.backup.parts.iter().find(|part| damaged.contains(&format!("{name}/{part}"))) {
            self.missing_part = Some(part.clone());
        }
        if let Some(number) = self.changes.usable.iter().position(|object| damaged.contains(&object.key)) {
            self.changes.end_before(number);
            self.backup.changes_until = self.changes.until();
        }
    }

    /// Says which of its objects is missing.
    pub fn damage(&self) -> Option<String> {
        let gap = self.changes.gap.map(|gap| format!("{CHANGES}*-{:08}_*", gap.number));
        let object = self.missing_part.clone().or(gap)?;
        let made = self.backup.made();
        Some(format!("the object {object} of the backup of {made} is missing or damaged"))
    }
}

/// The place of an object among those of its kind in one backup.
#[derive(Clone, Copy, Debug)]
pub struct Sequence {
    /// Seconds since 1970.
    pub time: i64,
    /// How many were written before it.
    pub number: u64,
}

/// All backups of one volume in one bucket.
#[derive(Debug)]
pub struct Backups {
    pub store: Store,
    /// The bucket.
    pub(crate) storage: Arc<pb::Storage>,
    /// The keys that encrypt backups. Empty: backups are not encrypted.
    keys: Arc<KeyRing>,
    /// The manifests of the last listing, by key and size. They never change, so each is read once.
    manifests: Mutex<BTreeMap<(String, u64), Manifest>>,
    /// None: listings do not depend on earlier reads.
    damaged: Option<DamagedObjects>,
}

impl Backups {
    /// # Errors
    /// The settings of the store are wrong.
    pub fn open(storage: &pb::Storage, volume: &str, keys: impl Into<Arc<KeyRing>>) -> Result<Backups, ClientError> {
        Backups::open_rotating(storage, volume, keys.into(), None)
    }

    pub fn open_rotating(
        storage: &pb::Storage,
        volume: &str,
        keys: Arc<KeyRing>,
        rotation: Option<&Arc<object::rotation::Rotation>>,
    ) -> Result<Backups, ClientError> {
        let store = object::open_rotating(storage, &format!("{BACKUPS_PREFIX}{volume}/"), Arc::default(), rotation)?;
        Ok(Backups { store, storage: Arc::new(storage.clone()), keys, manifests: Mutex::default(), damaged: None })
    }

    /// Reads add the objects with a wrong checksum to `damaged`, and listings treat those as missing.
    pub fn avoiding(self, damaged: &DamagedObjects) -> Backups {
        Backups { damaged: Some(damaged.clone()), ..self }
    }

    fn uncached(&self, keys: Arc<KeyRing>) -> Backups {
        Backups {
            store: self.store.clone(),
            storage: self.storage.clone(),
            keys,
            manifests: Mutex::default(),
            damaged: self.damaged.clone(),
        }
    }

    /// All complete backups, oldest first.
    ///
    /// # Errors
    /// The store does not answer, or a backup is of a newer version.
    pub async fn list(&self) -> Result<Vec<Backup>, ClientError> {
        Ok(self.stored().await?.into_iter().map(|stored| stored.backup).collect())
    }

    /// All complete backups with their objects, oldest first.
    pub async fn stored(&self) -> Result<Vec<Stored>, ClientError> {
        self.stored_among(self.store.list("").await.map_err(store_error)?).await
    }

    /// The same by a listing of all their objects.
    pub(crate) async fn stored_among(&self, mut listed: Vec<(String, u64)>) -> Result<Vec<Stored>, ClientError> {
        if let Some((link, _)) = listed.iter().find(|(key, _)| Backup::is_name(key)) {
            return Err(ClientError::Failed(format!(
                "backup {link} is a symbolic link or a file: put its directory back, or remove it"
            )));
        }
        // A full disk or a killed process leaves an empty object. No sound one is empty.
        listed.retain(|(_, size)| *size > 0);
        segments::drop_incomplete(&mut listed);
        listed.sort_unstable();
        let manifests = listed.iter().filter(|(key, size)| key.ends_with(MANIFEST) && *size <= MANIFEST_BYTES_MAX);
        let objects: Vec<(String, u64)> = manifests.cloned().collect();
        let cache = || self.manifests.lock().unwrap_or_else(PoisonError::into_inner);
        cache().retain(|object, _| objects.binary_search(object).is_ok());
        let read = |object: (String, u64)| async move {
            let cached = cache().get(&object).cloned();
            let manifest = if cached.is_some() { cached } else { self.manifest(&object.0).await? };
            Ok::<_, ClientError>((object, manifest))
        };
        let mut manifests = futures::stream::iter(objects).map(read).buffered(REQUESTS_MAX);
        let mut found = Vec::new();
        while let Some(((key, size), manifest)) = manifests.try_next().await? {
            let Some(manifest) = manifest else { continue };
            if manifest.backup.version > VERSION {
                let version = manifest.backup.version;
                return Err(ClientError::Failed(format!(
                    "{key} has version {version}, this program knows only {VERSION}: upgrade it"
                )));
            }
            cache().insert((key, size), manifest.clone());
            let mut stored = Stored::of(manifest, &listed);
            if let Some(damaged) = &self.damaged {
                stored.leave_out(damaged);
            }
            found.push(stored);
        }
        found.sort_by_key(|stored| stored.backup.made);
        Ok(found)
    }

    /// One backup as the bucket has it now. None: its manifest is missing or damaged.
    pub async fn reread(&self, backup: &Backup) -> Result<Option<Stored>, ClientError> {
        let listed = self.store.list(&backup.name()).await.map_err(store_error)?;
        Ok(self.uncached(self.keys.clone()).stored_among(listed).await?.pop())
    }

    /// Reads a manifest. None: it is damaged, or another command has deleted it since the listing.
    async fn manifest(&self, key: &str) -> Result<Option<Manifest>, ClientError> {
        let text = match self.store.get(key).await {
            Err(error @ ObjectError::NotFound(_)) => {
                // One 404 proves nothing, and would cost the backup its objects.
                let listed = self.store.list(key.split('/').next().unwrap_or_default()).await.map_err(store_error)?;
                return if listed.iter().any(|(other, _)| other == key) { Err(store_error(error)) } else { Ok(None) };
            }
            text => text.map_err(store_error)?,
        };
        let manifest = serde_json::from_slice(&text);
        Ok(manifest.inspect_err(|error| tracing::warn!("{key} is damaged, so that backup is left out: {error}")).ok())
    }

    /// Writes the next part of the state.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn add_part(&self, backup: &mut Backup, pairs: Vec<pb::StatePair>) -> Result<(), ClientError> {
        let name = format!("{PART}{:05}", backup.parts.len());
        backup.is_encrypted = !self.keys.is_empty();
        let body = self.pack(&backup.name(), &name, &pb::DumpFrame { pairs, ..Default::default() })?;
        let part = format!("{name}_{:08x}", crc32c(&body));
        backup.bytes += body.len() as u64;
        let key = format!("{}/{part}", backup.name());
        segments::put(&self.store, &key, body, backup.block_size).await.map_err(store_error)?;
        backup.parts.push(part);
        Ok(())
    }

    /// Writes the first key of each part that has one, so that a mount fetches only the parts that it needs.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn add_index(&self, backup: &Backup, first_keys: Vec<Bytes>) -> Result<(), ClientError> {
        if backup.parts.len() <= 1 {
            return Ok(());
        }
        let pairs = first_keys.into_iter().map(|key| pb::StatePair { key, value: Bytes::new() }).collect();
        let frame = pb::DumpFrame { pairs, ..Default::default() };
        self.add_numbered(backup, INDEX, Sequence { time: backup.made, number: 0 }, &frame).await
    }

    /// Completes the backup. Only now it counts.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn finish(&self, backup: &Backup, history: &History) -> Result<(), ClientError> {
        let manifest = Manifest { backup: backup.clone(), history: history.clone(), has_seconds: true };
        let text = serde_json::to_vec_pretty(&manifest).context("cannot write the manifest")?;
        self.store.put(&format!("{}/{MANIFEST}", backup.name()), text.into()).await.map_err(store_error)
    }

    /// # Errors
    /// The part cannot be read, or is damaged.
    pub async fn part(&self, backup: &Backup, part: &str) -> Result<Vec<pb::StatePair>, ClientError> {
        self.frame(&format!("{}/{part}", backup.name())).await.map(|frame| frame.pairs)
    }

    /// Adds changes since the backup.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn add_changes(&self, backup: &Backup, at: Sequence, changes: &Changes) -> Result<(), ClientError> {
        self.add_numbered(backup, CHANGES, at, &changes.to_frame()).await
    }

    /// Adds the settings as they are now.
    pub async fn add_settings(
        &self,
        backup: &Backup,
        at: Sequence,
        settings: pb::BackupSettings,
    ) -> Result<(), ClientError> {
        let frame = pb::DumpFrame { settings: Some(settings), ..Default::default() };
        self.add_numbered(backup, SETTINGS, at, &frame).await
    }

    pub async fn add_numbered(
        &self,
        backup: &Backup,
        kind: &str,
        at: Sequence,
        frame: &pb::DumpFrame,
    ) -> Result<(), ClientError> {
        let name = format!("{kind}{:012}-{:08}", at.time, at.number);
        let body = self.pack(&backup.name(), &name, frame)?;
        let key = format!("{}/{name}_{:08x}", backup.name(), crc32c(&body));
        segments::put(&self.store, &key, body, backup.block_size).await.map_err(store_error)
    }

    pub async fn settings(&self, object: &Numbered) -> Result<pb::BackupSettings, ClientError> {
        Ok(self.frame(&object.key).await?.settings.unwrap_or_default())
    }

    /// The changes in these objects, until the end of the second `time`.
    ///
    /// # Errors
    /// They cannot be read, or are damaged.
    pub async fn changes(&self, objects: &[Numbered], time: i64) -> Result<Replay, ClientError> {
        // An hour may have 1800 objects, so read many at once.
        let mut frames = futures::stream::iter(objects).map(|object| self.frame(&object.key)).buffered(REQUESTS_MAX);
        let mut recording = Recording::default();
        while let Some(object) = frames.try_next().await? {
            changes::until(object, time).into_iter().try_for_each(|frame| recording.take(frame))?;
        }
        recording.replay()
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
    pub async fn frame(&self, key: &str) -> Result<pb::DumpFrame, ClientError> {
        let frame = self.unpack(key, self.body(key).await?, FRAME_BYTES_MAX)?;
        pb::DumpFrame::decode(&frame[..]).map_err(|error| ClientError::Damaged(format!("{key}: {error}")))
    }

    /// The same for an object of `backup`, which may be from before the encryption began. None: its checksum is right,
    /// but these keys do not decrypt it.
    pub async fn frame_of(&self, backup: &Backup, key: &str) -> Result<Option<pb::DumpFrame>, ClientError> {
        let body = self.body(key).await?;
        let keys = if backup.is_encrypted { self.keys.clone() } else { Arc::default() };
        let frame = match self.uncached(keys).unpack(key, body, FRAME_BYTES_MAX) {
            Err(_) if backup.is_encrypted => return Ok(None),
            frame => frame?,
        };
        pb::DumpFrame::decode(frame).map(Some).map_err(|error| ClientError::Damaged(format!("{key}: {error}")))
    }

    /// Reads such an object as it is stored, and verifies its checksum. That needs no key.
    pub async fn body(&self, key: &str) -> Result<Bytes, ClientError> {
        let body = segments::get(&self.store, key).await.map_err(store_error)?;
        if !key.ends_with(&format!("_{:08x}", crc32c(&body))) {
            if let Some(damaged) = &self.damaged {
                damaged.add(key);
            }
            return Err(ClientError::Damaged(format!("{key}: the checksum does not match the name")));
        }
        Ok(body)
    }

    /// Decrypts and decompresses a body.
    pub fn unpack(&self, key: &str, body: Bytes, bytes_max: u64) -> Result<Bytes, ClientError> {
        let damaged = |error: &dyn std::fmt::Display| ClientError::Damaged(format!("{key}: {error}"));
        let place = key.rsplit_once('_').map_or(key, |(place, _)| place);
        let packed = match self.keys.is_empty() {
            true => body,
            false => self.keys.open(place, &body).ok_or_else(|| damaged(&"the key does not decrypt it"))?.into(),
        };
        let mut frame = Vec::new();
        let decoder = zstd::stream::Decoder::with_buffer(&packed[..]).map_err(|error| damaged(&error))?;
        decoder.take(bytes_max + 1).read_to_end(&mut frame).map_err(|error| damaged(&error))?;
        if frame.len() as u64 > bytes_max {
            return Err(damaged(&format!("it has more than {} MiB", bytes_max >> 20)));
        }
        Ok(frame.into())
    }

    /// The same backups with other keys.
    pub(crate) fn with_keys(self, keys: KeyRing) -> Backups {
        Backups { keys: keys.into(), ..self }
    }

    /// Says that a job appends changes to the backup.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn mark_followed(&self, backup: &Backup) -> Result<(), ClientError> {
        let text = Bytes::from_static(b"Changes are appended to this backup.\n");
        self.store.put(&format!("{}/{FOLLOWED}", backup.name()), text).await.map_err(store_error)
    }

    /// # Errors
    /// The store refuses it. Then the backup is kept until the time that `hold` was given.
    pub async fn release(&self, held: &str) -> Result<(), ClientError> {
        self.store.delete(held).await.map_err(store_error)
    }
}

/// The time in the name of an object of this kind. None for other objects.
fn time_in(backup: &Backup, kind: &str, key: &str) -> Option<i64> {
    let name = key.strip_prefix(&backup.name())?.strip_prefix('/')?.strip_prefix(kind)?;
    name.split('-').next()?.parse().ok()
}

pub fn store_error(error: ObjectError) -> ClientError {
    error.into()
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
