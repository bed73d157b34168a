//! A past state of a volume, read in place from its backups. It never changes, and nothing is written to the bucket but
//! a hold.
//!
//! The queries of `rules` need only sorted records, so the client runs them itself, behind `MetaClient::frozen`. The
//! records are checked, but not rewritten as in a restore. Their log indexes still order the pieces of a file.
//! - One listing finds the backups and their changes. The manifests of all backups are read, unless they have more than
//!   32 MiB together.
//! - All changes up to the moment are fetched and sorted. They are at most as large as the backup, or 64 MiB.
//! - A query that lacks a part (8 MiB) fails with its number. The part is loaded, and the query runs again. So no
//!   thread waits for the store, and queries share each download.
//!
//! The object `index-*` has the first key of each part. It is encrypted like a part, because keys contain names.
//! Backups before version 0.6 have none, so a binary search loads the parts on its way. We rejected an embedded
//! database for the records: they arrive sorted and never change, so its inserts would only delay the first read.
//!
//! A hand-over passes on the name of the backup, the number of its changes, the state's time, and the id of the hold.
//! So the next server never resolves `--at` again. If the cluster does not answer then, it uses the last server's
//! settings.

pub mod frame;
mod hold;
mod objects;
mod request;
mod run;
mod state;
mod table;

pub use hold::Hold;
pub use request::{Living, Pinned, Request, parse_at};
pub use state::State;
pub use table::RecentParts;

use crate::choice::{Choice, take_key};
use crate::completeness::Unsaved;
use crate::damaged::DamagedObjects;
use crate::store::{Backup, Backups, Stored, load_keys};
use crate::survey::Survey;
use crate::{Operator, derived, time};
use holdfast_blocks::codec::cipher::Cipher;
use holdfast_blocks::codec::formats;
use holdfast_blocks::codec::key::{KeyError, KeyFile};
use holdfast_blocks::keys::volume_prefix;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_daemon::process::machine;
use holdfast_daemon::text::counted::counted;
use holdfast_proto::custody::{DEFAULT_RETENTION, HOUR_S};
use holdfast_proto::pb;
use holdfast_rules::apply::volumes::check_settings;
use objects::Objects;
use prost::Message;
use table::Table;

/// So many objects with changes take long enough to say so.
const MANY_CHANGES: usize = 200;
/// Of an object with settings, stored and decompressed.
const SETTINGS_BYTES_MAX: u64 = 1 << 20;

/// Where the backups of a volume are.
pub struct Place<'a> {
    pub storage: pb::Storage,
    pub volume: &'a str,
    /// The key of an encrypted volume.
    pub key: &'a KeyFile,
    /// None: no cluster was asked.
    pub living: Option<Living>,
}

/// An open past state.
pub struct Past {
    pub state: State,
    pub settings: pb::VolumeSettings,
    /// The volume had this state at the end of this second, since 1970.
    pub time: i64,
    /// Set if the state is older than the asked time, and changes in between may be missing.
    pub unsaved: Option<Unsaved>,
    pub pinned: Pinned,
    /// None: the keys do not allow one.
    pub hold: Option<Hold>,
}

impl Past {
    /// # Errors
    /// One line that names what to do.
    pub async fn open(place: Place<'_>, request: &Request, operator: &dyn Operator) -> Result<Past, ClientError> {
        let damaged = DamagedObjects::default();
        loop {
            let known_count = damaged.count();
            match Past::open_avoiding(&place, request, &damaged, operator).await {
                opened if damaged.explain(&opened, known_count, operator) => {}
                Err(error @ (ClientError::Failed(_) | ClientError::Caused(_))) if known_count > 0 => {
                    return Err(ClientError::Damaged(error.to_string()));
                }
                opened => return opened,
            }
        }
    }

    async fn open_avoiding(
        place: &Place<'_>,
        request: &Request,
        damaged: &DamagedObjects,
        operator: &dyn Operator,
    ) -> Result<Past, ClientError> {
        let volume = place.volume;
        let backups = Backups::open(&place.storage, volume, keys_in(&request.backup_key)?)?.avoiding(damaged);
        let listed = backups.store.list("").await.map_err(|error| place.no_backups(&format!(" ({error})")))?;
        objects::check_manifests(&listed)?;
        let mut all = backups.stored_among(listed.clone()).await?;
        if all.is_empty() {
            return Err(place.no_backups(""));
        }
        // Version 0.5 names the cluster of a backup only in its settings.
        for stored in all.iter_mut().filter(|stored| stored.history.cluster.is_empty()) {
            stored.history.cluster = saved_settings(&backups, stored, &listed).await.unwrap_or_default().cluster;
        }
        let survey = Survey::new(all.clone(), &listed);
        let review = move |choice: &mut Choice| survey.review(choice, request.at, operator);
        let Choice { backup, changes, time, unsaved, .. } =
            request.choose(&mut all, volume, place.living.as_ref(), review)?;
        unsaved.iter().for_each(|unsaved| operator.remark(&unsaved.warning()));
        if request.backup_key == KeyFile::None {
            crate::choice::warn_if_unvouched(&backup, &all, operator);
        }
        let settings = place.settings(&backup, &all)?;
        let derived = place.derived_key(&backups, &backup, &all, &settings).await?;
        let backups = with_fitting_key(backups, &backup, &request.backup_key, derived, operator)?;
        let hold_id = request.pinned.as_ref().map_or_else(random::number, |pinned| pinned.hold_id);
        let hold =
            Hold { storage: place.storage.clone(), volume: volume.to_owned(), backup: backup.name(), id: hold_id };
        let held = hold.renew().await;
        if let Err(error) = &held {
            let expiry = time::show(expiry(&backups, &backup, &all, &listed).await);
            operator.remark(&format!(
                "warning: cannot hold the backup, so it may expire at {expiry}, and reads then fail with EIO; `holdfast \
                 backup --pin {}` keeps it ({error})",
                backup.made()
            ));
        }
        let hold = held.ok().map(|()| hold);
        if all.iter().any(|stored| stored.backup.name() == backup.name() && stored.lacks_blocks) {
            operator.remark("warning: this replica lacks blocks of the state, so some files fail with EIO");
        }
        if changes.len() >= MANY_CHANGES {
            operator.remark(&format!(
                "reading {} with the changes since {}",
                counted(changes.len(), "object", "objects"),
                backup.made()
            ));
        }
        let objects = Objects::new(backups, &backup.name(), listed);
        let table = Table::open(objects, &backup, &changes, time, request.spares_disk, request.recent_parts.as_ref());
        let state = async { State::open(table.await?, &settings).await }.await;
        // A mount goes on with its old process if a new one fails.
        if let Some(hold) = hold.as_ref().filter(|_| state.is_err() && request.pinned.is_none()) {
            hold.release().await;
        }
        let state = state?;
        request.recent_parts.iter().for_each(|recent| recent.keep(&state.table));
        operator.tell(&format!("volume \"{volume}\" as it was at {}", time::show(time)));
        let pinned = Pinned { backup: backup.name(), changes: changes.len() as u64, hold_id, time };
        Ok(Past { state, settings, time, unsaved, pinned, hold })
    }
}

impl Place<'_> {
    fn no_backups(&self, cause: &str) -> ClientError {
        let Place { storage, volume, .. } = self;
        if cause.is_empty() || self.lacks_only_backup_directory() {
            let advice = if self.living.is_some() { "none was made yet" } else { "check the name" };
            return ClientError::Failed(format!(
                "found no backup of a volume \"{volume}\" in {}: {advice}. --at reads backups, which `holdfast upkeep` \
                 makes",
                storage.url
            ));
        }
        if storage.role() != pb::KeyRole::Full {
            return ClientError::Failed(format!(
                "cannot list backup-{volume}/ with a client's keys, which are only for the contents of files: use an \
                 administrator's certificate, or --bucket with keys that may read backups{cause}"
            ));
        }
        ClientError::Failed(format!(
            "cannot list the backups of a volume \"{volume}\" in {}{cause}: check the bucket, and that these keys may \
             read backup-{volume}/",
            storage.url
        ))
    }

    /// Empty unless the key that is derived from the volume's has encrypted the backup.
    async fn derived_key(
        &self,
        backups: &Backups,
        backup: &Backup,
        all: &[Stored],
        settings: &pb::VolumeSettings,
    ) -> Result<KeyRing, ClientError> {
        let stored = all.iter().find(|stored| backup.is_encrypted && stored.backup.name() == backup.name());
        let Some((stored, storage)) = stored.zip(settings.storage.as_ref()) else { return Ok(KeyRing::default()) };
        let keys = derived::ring(derived::from_file(storage, self.key)?.as_deref());
        Ok(if !keys.is_empty() && backups.fits(stored, &keys).await { keys } else { KeyRing::default() })
    }

    /// The first backup makes that directory. A bucket whose disk is not mounted has nothing else either.
    fn lacks_only_backup_directory(&self) -> bool {
        let url = &self.storage.url;
        let bucket = std::path::Path::new(url.strip_prefix("file://").unwrap_or(url));
        self.storage.kind == "file"
            && matches!(bucket.join(format!("backup-{}", self.volume)).try_exists(), Ok(false))
            && bucket.read_dir().is_ok_and(|mut entries| entries.next().is_some())
    }

    /// The volume's settings at the time of a backup. The manifest decides how objects are named and encoded, but never
    /// how the store is reached.
    fn settings(&self, backup: &Backup, all: &[Stored]) -> Result<pb::VolumeSettings, ClientError> {
        let storage_of = |backup: &Backup| pb::Storage { options: backup.formats.clone(), ..Default::default() };
        let formats = formats::options_of(&storage_of(backup));
        let mut backup = Backup { volume: self.volume.to_owned(), formats, ..backup.clone() };
        // The users' key may have changed since. The same data key is then stored under the new one.
        let later = all.iter().filter(|stored| stored.backup.uuid == backup.uuid).map(|it| storage_of(&it.backup));
        let mut wrappings: Vec<pb::Storage> = later.chain([self.storage.clone()]).collect();
        while let Err(KeyError::Wrong(path)) = Cipher::open(&storage_of(&backup), self.key) {
            let Some(other) = wrappings.pop() else {
                return Err(ClientError::Usage(format!(
                    "{} does not have the key of this volume: name the one that it had at {}, with --encrypt-key",
                    path.display(),
                    backup.made()
                )));
            };
            take_key(&other, &mut backup);
        }
        Cipher::open(&storage_of(&backup), self.key)?;
        let settings = backup.settings(self.storage.clone());
        let prefix = volume_prefix(&settings);
        let leaves_bucket = prefix.starts_with('/') || prefix.split('/').any(|name| name == "..");
        if leaves_bucket || check_settings(&settings).is_err() {
            return Err(ClientError::Damaged(format!("the backup of {} has impossible settings", backup.made())));
        }
        Ok(settings)
    }
}

fn keys_in(file: &KeyFile) -> Result<KeyRing, ClientError> {
    match file {
        KeyFile::None => Ok(KeyRing::default()),
        KeyFile::IfNeeded(path) | KeyFile::Chosen(path) => load_keys(Some(path)),
    }
}

fn with_fitting_key(
    backups: Backups,
    backup: &Backup,
    key: &KeyFile,
    derived: KeyRing,
    operator: &dyn Operator,
) -> Result<Backups, ClientError> {
    if !derived.is_empty() {
        return Ok(backups.with_keys(keys_in(key)?.with_those_of_machine().followed_by(derived)));
    }
    let made = backup.made();
    if backup.is_encrypted && !matches!(key, KeyFile::Chosen(_)) && !machine::key_files().is_empty() {
        let keys = keys_in(key)?.with_those_of_machine();
        if !keys.is_empty() {
            return Ok(backups.with_keys(keys));
        }
    }
    let problem = match (backup.is_encrypted, key) {
        (true, KeyFile::None) => "is encrypted: name the file with its key, by --backup-key or HOLDFAST_BACKUP_KEY",
        (false, KeyFile::Chosen(_)) => "is not encrypted: leave out --backup-key",
        (false, KeyFile::IfNeeded(_)) => {
            operator
                .remark(&format!("warning: the backup of {made} is not encrypted, so the key does not vouch for it"));
            return Ok(backups.with_keys(KeyRing::default()));
        }
        _ => return Ok(backups),
    };
    Err(ClientError::Usage(format!("the backup of {made} {problem}")))
}

/// None: they are missing, or cannot be read.
async fn saved_settings(backups: &Backups, stored: &Stored, listed: &[(String, u64)]) -> Option<pb::BackupSettings> {
    let key = &stored.settings.as_ref()?.key;
    let name = key.rsplit('/').next()?;
    let with_segments = listed.iter().filter(|(other, _)| other.ends_with(name));
    if with_segments.map(|(_, size)| *size).fold(0, u64::saturating_add) > SETTINGS_BYTES_MAX {
        return None;
    }
    let frame = backups.unpack(key, backups.body(key).await.ok()?, SETTINGS_BYTES_MAX).ok()?;
    pb::DumpFrame::decode(frame).ok()?.settings
}

/// When hourly backups will have pushed this one out.
async fn expiry(backups: &Backups, backup: &Backup, all: &[Stored], listed: &[(String, u64)]) -> i64 {
    let saved = match all.last() {
        Some(newest) => saved_settings(backups, newest, listed).await,
        None => None,
    };
    let settings = saved.and_then(|saved| saved.volume).unwrap_or_default();
    let hours_s = u64::from(settings.retention.unwrap_or(DEFAULT_RETENTION).hourly) * HOUR_S as u64;
    // The backup of an idle volume ages from its last hour on.
    let renewed = backup.made.max(backup.until().saturating_sub(HOUR_S));
    let by_retention = renewed.saturating_add_unsigned(hours_s.max(settings.history_s));
    by_retention.max(backup.held_until.unwrap_or(0)).max(time::now())
}
