//! What `init`, `invite` and `join` find out about a bucket, its backups and its credentials.

use super::keys::{Keys, Kind};
use super::{Init, Layout, Work, refuse};
use crate::history::restore;
use crate::installation::setup::make_dir;
use crate::installation::setup::nodes::is_loopback;
use crate::lifecycle::{create, existing, reconfigure};
use crate::operator::Unattended;
use crate::volume::catalog::is_absent;
use crate::volume::storage;
use crate::volume::storage::HarmfulRules;
use crate::volume::storage::credentials::gather;
use crate::volume::storage::reach::{self, directory, hasty};
use crate::{Operator, time};
use holdfast_backups::derived;
use holdfast_backups::store::{Backup, Backups, locate};
use holdfast_blocks::codec::formats::DATA_KEY;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::keys::volume_prefix;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::credentials::key_ring::{self, KeyRing};
use holdfast_proto::pb;
use std::path::{Path, PathBuf};

const MOVING: &str = "move it to a shared bucket first (docs/operate/moving.md)";
/// The unit of upkeep has its own temporary directories, and the others are read-only for it.
const HIDDEN_FROM_UNITS: [&str; 5] = ["/tmp", "/var/tmp", "/usr", "/boot", "/etc"];
/// A backup that was written within so many seconds suggests that its cluster still runs.
const FRESH_S: i64 = 120;

/// The credentials must work. The bucket must have backups of the name for a restore, and none for a new volume.
/// Returns the file with the key of the backups.
pub(super) async fn check_for(
    layout: &Layout,
    init: &Init,
    choice: &restore::Request,
    keys: &Keys,
    operator: &dyn Operator,
) -> Result<Option<PathBuf>, ClientError> {
    let Init { name, volume, .. } = init;
    let mut settings = create::new_settings(name, volume, operator)?;
    if let Some(dir) = settings.storage.as_ref().and_then(directory) {
        if layout.is_system() && HIDDEN_FROM_UNITS.iter().any(|hidden| dir.starts_with(hidden)) {
            return refuse(format!(
                "the backup service cannot write to {}: choose a directory below /srv",
                dir.display()
            ));
        }
        if dir == layout.objects {
            make_dir(dir)?;
        }
    }
    // A lost volume must come back, whatever its bucket will do later.
    prove(&mut settings, if init.restores { HarmfulRules::Warn } else { volume.harmful_rules }, operator).await?;
    let storage = locate(hasty(settings.storage.unwrap_or_default()), &volume.bucket.url, name, operator).await?;
    let backups = match Backups::open(&storage, name, KeyRing::default())?.list().await {
        Err(error) if is_absent(&error) => Vec::new(),
        listed => listed?,
    };
    let url = &storage.url;
    match (!backups.is_empty(), init.restores) {
        (true, false) => refuse(format!(
            "{url} has backups of a volume \"{name}\": if its nodes are lost, `holdfast init --restore` brings it back; \
             if they run, use `holdfast invite` and `join`; for a new volume, choose another name"
        )),
        (false, true) => Err(restore::names::none_of(name, &storage, None).await),
        (false, false) => Ok(init.backup_key.clone()),
        (true, true) => {
            let key_file = match &init.backup_key {
                Some(given) => Some(given.clone()),
                None => key_of_backups(&storage, name, &backups, choice, keys).await?,
            };
            confirm_restore(init, &backups, operator).map(|()| key_file)
        }
    }
}

/// The file with the key of the backup that a restore will most likely take.
async fn key_of_backups(
    storage: &pb::Storage,
    name: &str,
    backups: &[Backup],
    choice: &restore::Request,
    keys: &Keys,
) -> Result<Option<PathBuf>, ClientError> {
    let is_wanted = |backup: &&Backup| {
        choice.at.is_none_or(|at| backup.made <= at) && backup.uuid.starts_with(choice.uuid.as_deref().unwrap_or(""))
    };
    let mut damage = None;
    for backup in backups.iter().rev().filter(is_wanted).take_while(|backup| backup.is_encrypted) {
        let Some(part) = backup.parts.last() else { continue };
        let object = format!("{}/{part}", backup.name());
        match Backups::open(storage, name, KeyRing::default())?.body(&object).await {
            Ok(sealed) => {
                let needed = key_ring::fingerprint_in(&sealed).unwrap_or_default();
                let derive = |file: &PathBuf| {
                    let key = derived::from_manifests(&backup.uuid, backups.iter(), &KeyFile::Chosen(file.clone()))?;
                    Some((file.clone(), derived::ring(Some(&key)).fingerprints()))
                };
                let data_key = keys.files.iter().find_map(derive);
                let lacks_data_key = backup.formats.contains_key(DATA_KEY) && data_key.is_none();
                let deriving = data_key.filter(|(_, derived)| derived.contains(&needed)).map(|(file, _)| file);
                let file = key_ring::file_with(needed, &keys.files).or(deriving);
                let kind = if lacks_data_key { Kind::Data } else { Kind::Backup };
                return file.map(Some).ok_or_else(|| keys.lacking(name, kind));
            }
            Err(error) => damage = Some(error),
        }
    }
    damage.map_or(Ok(None), Err)
}

fn confirm_restore(init: &Init, backups: &[Backup], operator: &dyn Operator) -> Result<(), ClientError> {
    let name = &init.name;
    let written = backups.iter().map(|backup| backup.changes_until.unwrap_or(backup.made)).max().unwrap_or(0);
    let age_s = time::now().saturating_sub(written).max(0);
    if age_s < FRESH_S {
        operator.tell(&format!(
            "Warning: the newest backup of volume {name} is only {age_s} s old, so its cluster may still run. If it \
             does, use `holdfast invite` and `join`."
        ));
    }
    let question = format!("are you sure that no other cluster uses the volume \"{name}\"?");
    if init.is_confirmed || operator.confirm(&question)? { Ok(()) } else { refuse("nothing was changed".to_owned()) }
}

/// The names of the volumes that have backups in a bucket. Fails if there are none.
pub fn restorable<'a>(bucket: &'a storage::BucketOptions, operator: &'a dyn Operator) -> Work<'a, Vec<String>> {
    Box::pin(async move {
        let mut storage = hasty(bucket.storage(operator)?);
        let region = storage::credentials::usual_region(&storage);
        storage.options.extend(region.map(|region| ("region".to_owned(), region)));
        let names = restore::names::all(&storage).await?;
        if names.is_empty() {
            return refuse(format!("{} has no backup of any volume: check --bucket", storage.url));
        }
        Ok(names.into_iter().collect())
    })
}

/// The volume will get another UUID, so the folder of this test must not stay in a directory.
async fn prove(
    settings: &mut pb::VolumeSettings,
    rules: HarmfulRules,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let folder = settings.storage.as_ref().and_then(directory).map(|dir| dir.join(volume_prefix(settings)));
    let new_folder = folder.filter(|folder| matches!(folder.try_exists(), Ok(false)));
    create::prove_new(settings, rules, operator).await?;
    let made = new_folder.filter(|folder| folder.exists());
    if let Some(folder) = made {
        std::fs::remove_dir_all(&folder).context(folder.display())?;
    }
    Ok(())
}

/// For a repeated `init`. Stores new credentials, and fails if the volume's credentials do not work.
pub(super) async fn check_existing(
    layout: &Layout,
    init: &Init,
    volume: &pb::VolumeSettings,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let name = &init.name;
    let stored = volume.storage.clone().unwrap_or_default();
    check_same(layout, init, &stored)?;
    if init.restores {
        operator.remark(&format!(
            "note: volume {name} exists, so nothing is restored; `holdfast restore {name} --as NAME --at TIME` makes a \
             second volume of an earlier state"
        ));
    }
    if directory(&stored).is_some() {
        return Ok(());
    }
    let store = init.volume.bucket.store.clone();
    let mut given = stored.clone();
    given.secrets.clear();
    let has_others =
        gather(&mut given, &store, &Unattended).is_ok() && !given.secrets.is_empty() && given.secrets != stored.secrets;
    let mut change = reconfigure::Options { store, ..Default::default() };
    // Without --bucket, the variables of the environment may be meant for something else.
    let names_bucket = Path::new(&init.volume.bucket.url) != layout.objects;
    if !(change.renews_credentials() || (has_others && names_bucket)) {
        let Err(error) = storage::prove(volume, storage::Folder::Existing, operator).await else {
            if has_others {
                operator
                    .remark(&format!("note: volume {name} keeps its credentials; add --bucket to store the new ones"));
            }
            return Ok(());
        };
        if !has_others {
            return refuse(format!(
                "the bucket of volume {name} fails ({error}): repair it, or repeat this command with new credentials"
            ));
        }
    }
    change.update_credentials = true;
    Box::pin(reconfigure::reconfigure(layout.cluster()?, name, &change, operator)).await?;
    operator.tell(&format!("Volume {name} now uses the given credentials of its bucket."));
    Ok(())
}

/// Whether the volume has a backup key, but its newest backup is from before that.
pub(super) async fn lacks_encrypted_backup(volume: &pb::VolumeSettings) -> Result<bool, ClientError> {
    if Kind::Backup.fingerprint(volume).is_none() {
        return Ok(false);
    }
    let storage = hasty(volume.storage.clone().unwrap_or_default());
    let backups = Backups::open(&storage, &volume.name, KeyRing::default())?;
    let all = if backups.has_folder(volume).await? { backups.list().await? } else { Vec::new() };
    Ok(all.iter().rfind(|backup| backup.uuid == hex::encode(&volume.uuid)).is_none_or(|newest| !newest.is_encrypted))
}

/// A repeated `init` must not seem to have moved the volume.
fn check_same(layout: &Layout, init: &Init, storage: &pb::Storage) -> Result<(), ClientError> {
    let Init { name, volume, .. } = init;
    if !existing::is_at(storage, &volume.bucket) && Path::new(&volume.bucket.url) != layout.objects {
        let url = &storage.url;
        return refuse(format!(
            "volume \"{name}\" exists already, in {url}: leave out --bucket, or choose another name"
        ));
    }
    Ok(())
}

/// Fails if no other machine can reach the bucket.
pub(super) fn check_shared(layout: &Layout, volume: &pb::VolumeSettings) -> Result<(), ClientError> {
    let storage = volume.storage.clone().unwrap_or_default();
    if is_local(layout, &storage) {
        return refuse(format!(
            "volume {} is in {}, which only this machine reaches: {MOVING}",
            volume.name, storage.url
        ));
    }
    Ok(())
}

pub(super) fn is_local(layout: &Layout, storage: &pb::Storage) -> bool {
    let endpoint = url::Url::parse(&storage.url).ok().filter(|url| url.scheme().starts_with("http"));
    directory(storage) == Some(&layout.objects) || endpoint.is_some_and(|url| url.host_str().is_some_and(is_loopback))
}

/// Fails if this machine cannot reach the bucket.
pub(super) async fn check_reachable(volume: &pb::VolumeSettings) -> Result<(), ClientError> {
    reach::check(volume).await.or_else(|why| refuse(format!("nothing was changed: {why}: give it access, or {MOVING}")))
}
