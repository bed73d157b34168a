//! Adds and removes the replicas of a volume, and waits for one. A copier deletes what its backups do not need, so a
//! replica begins only in a place that no volume owns.

use crate::history::backup::remark_on_imports;
use crate::volume::keys;
use crate::volume::objects::listing::bucket_of;
use crate::volume::objects::marker::{self, Markers};
use crate::volume::objects::{pages, sharing};
use crate::volume::storage::Folder;
use crate::volume::storage::credentials::{StoreOptions, gather};
use crate::volume::storage::{BucketOptions, HarmfulRules, place, try_store};
use crate::{Operator, time};
use holdfast_backups::bucket::legacy::LegacyUrl;
use holdfast_backups::store::{BACKUPS_PREFIX, Backup, Backups};
use holdfast_blocks::keys::{BLOCKS_PREFIX, volume_prefix};
use holdfast_blocks::object::{spelling, tuning};
use holdfast_blocks::replica::{named, settings_in};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_daemon::text::counted::counted;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::check_admin;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::limits::volume_name_ok;
use holdfast_proto::replicas::{REPLICAS_MAX, has_copier};
use holdfast_proto::{FsErrno, pb};
use holdfast_volume::layers::owner::Guard;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(200);
/// `holdfast upkeep` starts the copier of a new replica within this time.
const START_MAX: Duration = Duration::from_secs(5);

pub struct Options {
    pub bucket: BucketOptions,
    /// Has the credentials for clients that are no administrators. None: as before.
    pub readers_file: Option<PathBuf>,
    /// Bytes a second. None: as before.
    pub upload_limit: Option<u64>,
    /// Counts only for a new replica.
    pub harmful_rules: HarmfulRules,
}

fn refusal(why: &str) -> ClientError {
    ClientError::Failed(format!("nothing was changed: {why}"))
}

/// Adds a replica, or gives one new credentials and options.
///
/// # Errors
/// The store fails its test, or the place is taken.
pub async fn add(
    config: MetaConfig,
    volume: &str,
    name: &str,
    options: &Options,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    if !volume_name_ok(name) {
        return Err(ClientError::Usage(format!("{name:?} is no name for a replica: choose one such as eu-west")));
    }
    let meta = Arc::new(MetaClient::connect(config.clone()).await?);
    let status = meta.volume(volume).await?;
    check_admin(&config).await?;
    let (home, old) = (status.settings.clone().unwrap_or_default(), named(&status, name).cloned().unwrap_or_default());
    if old.id == 0 && status.replicas.len() >= REPLICAS_MAX {
        return Err(refusal(&format!("a volume can have {REPLICAS_MAX} replicas: remove one first")));
    }
    let mut storage = options.bucket.storage(operator)?;
    if let Some(same) =
        old.storage.as_ref().filter(|old| spelling::unsigned(spelling::unmarked(&old.url)) == storage.url)
    {
        storage.url.clone_from(&same.url);
    }
    if let Some(legacy) = LegacyUrl::of(&options.bucket.url)
        && let Some(same) = old.storage.as_ref().filter(|old| legacy.is_recorded_as(&old.url))
    {
        legacy.warn(operator);
        storage.url.clone_from(&same.url);
    }
    if let Some(other) = old.storage.as_ref().filter(|old| old.url != storage.url) {
        return Err(refusal(&format!("replica {name} is in {}: choose another name, or remove it first", other.url)));
    }
    let (name, upload_limit) = (name.to_owned(), options.upload_limit.unwrap_or(old.upload_limit));
    let mut new = pb::Replica { volume: home.id, name, storage: Some(storage), upload_limit, ..old.clone() };
    sharing::check_known_folder(&meta, &settings_in(&home, &new)).await?;
    let there = prove_place(&home, &old, &mut new, options.harmful_rules, operator).await?;
    if let Some(file) = &options.readers_file {
        new.readers = Some(readers(&there, file.clone(), operator).await?);
    }
    let markers = Markers::find(&there).await?;
    match markers.among(&home, &status.replicas) {
        Some(same) if same.id == old.id => {}
        Some(other) => return Err(refusal(&format!("that bucket is replica {} already", other.name))),
        None => {
            refuse_taken(&meta, &home, &there, &markers).await?;
            new.id = random::number().max(1);
            markers.put(&[marker::key(&home, new.id)]).await?;
            markers.delete().await?;
        }
    }
    let gap = keys::gap_of_replica(&config, &home, &new).await?;
    set(&meta, new, old.id).await?;
    gap.iter().for_each(|gap| operator.remark(&format!("warning: {gap}")));
    remark_on_imports(&status, "no replica gets", operator);
    Ok(())
}

/// Tests the store of `new`, and returns the volume's settings there. A replica that exists already keeps its folder,
/// and gets no options for uploads that it did not have.
async fn prove_place(
    home: &pb::VolumeSettings,
    old: &pb::Replica,
    new: &mut pb::Replica,
    rules: HarmfulRules,
    operator: &dyn Operator,
) -> Result<pb::VolumeSettings, ClientError> {
    let mut there = settings_in(home, new);
    let storage = new.storage.get_or_insert_default();
    if old.id == 0 {
        place::choose_folder(&mut there, operator).await?;
        storage.url.clone_from(&there.storage.get_or_insert_default().url);
    }
    let rules = if old.id == 0 { rules } else { HarmfulRules::Warn };
    let folder = if old.id == 0 { Folder::New } else { Folder::Existing };
    rules.judge(&try_store(&there, folder).await?, operator)?;
    if old.id == 0 || place::is_tuned(old.storage.as_ref()) {
        tuning::record(storage, place::tune(&mut there).await);
    }
    Ok(there)
}

/// The credentials in a file, if they can read the replica.
async fn readers(
    there: &pb::VolumeSettings,
    file: PathBuf,
    operator: &dyn Operator,
) -> Result<pb::Storage, ClientError> {
    let mut storage = there.storage.clone().unwrap_or_default();
    let writers = std::mem::take(&mut storage.secrets);
    gather(&mut storage, &StoreOptions { credentials_file: Some(file), ..StoreOptions::default() }, operator)?;
    if storage.secrets == writers {
        return Err(ClientError::Usage(
            "--reader-credentials-file has no other credentials than the copier's".to_owned(),
        ));
    }
    keys::accept(there, pb::KeyRole::Reader, &storage, operator).await?;
    Ok(pb::Storage { secrets: storage.secrets, ..Default::default() })
}

/// A place must be empty, or a former replica of this volume that nobody has restored.
async fn refuse_taken(
    meta: &Arc<MetaClient>,
    home: &pb::VolumeSettings,
    there: &pb::VolumeSettings,
    markers: &Markers,
) -> Result<(), ClientError> {
    let (storage, prefix) = (there.storage.clone().unwrap_or_default(), volume_prefix(home));
    if sharing::is_same_bucket(storage.clone(), home.storage.clone().unwrap_or_default(), &prefix).await? {
        return Err(refusal("that is the volume's own bucket: choose another one"));
    }
    sharing::refuse(meta, there, "choose another bucket").await?;
    let backups = Backups::open(&storage, &home.name, KeyRing::default())?;
    backups.prepare(there).await?;
    let url = storage.url.trim_end_matches('/');
    let taken =
        || refusal(&format!("another cluster may use {prefix} in that bucket: choose a new place, such as {url}/2"));
    if !markers.keys.is_empty() {
        // The cluster from which the volume was restored may still copy there.
        Guard::open(meta, home)?.permit().await?;
        return markers
            .keys
            .iter()
            .all(|key| key.starts_with(&marker::of_volume(home)))
            .then_some(())
            .ok_or_else(taken);
    }
    if backups.list().await?.iter().any(|backup| backup.uuid == Backup::of(home, 0).uuid) {
        return Err(taken());
    }
    let refuse_any = async |page: Vec<_>| page.is_empty().then_some(()).ok_or_else(taken);
    pages::each(bucket_of(there)?.objects(), BLOCKS_PREFIX, refuse_any).await
}

async fn set(meta: &MetaClient, replica: pb::Replica, replaces: u64) -> Result<(), ClientError> {
    match meta.mutate_unbound(pb::SetReplicaOp { replica: Some(replica.into()), replaces }).await {
        Err(ClientError::Refused(FsErrno::Stale)) => {
            Err(ClientError::Failed("somebody has changed the replica meanwhile: run the command again".to_owned()))
        }
        answer => answer.map(drop),
    }
}

/// Makes the cluster forget a replica, also one whose store is gone. Returns where its data stays. None: there is no
/// such replica.
///
/// # Errors
/// The caller is no administrator, or the cluster does not answer.
pub async fn remove(config: MetaConfig, volume: &str, name: &str) -> Result<Option<String>, ClientError> {
    let meta = MetaClient::connect(config.clone()).await?;
    let status = meta.volume(volume).await?;
    check_admin(&config).await?;
    let volume = status.settings.clone().unwrap_or_default();
    let old = &match volume.restored.as_ref().and_then(|restored| restored.dropped_replicas.get(name)) {
        // The cluster has only the record that a restore has dropped it, so any id will do.
        Some(url) => {
            let storage = Some(pb::Storage { url: url.clone(), ..Default::default() });
            pb::Replica { volume: volume.id, name: name.to_owned(), id: 1, storage, ..Default::default() }
        }
        None => match named(&status, name) {
            Ok(replica) => replica.clone(),
            Err(_) => return Ok(None),
        },
    };
    set(&meta, pb::Replica { storage: None, readers: None, ..old.clone() }, old.id).await?;
    if holdfast_proto::replicas::promoted(&volume) == Some(name) {
        return Ok(Some(format!("the bucket of replica {name} is the volume's primary one now, so keep its data")));
    }
    Ok(Some(remains(&volume, old)))
}

pub(crate) fn remains(volume: &pb::VolumeSettings, replica: &pb::Replica) -> String {
    let (url, prefix) = (replica.storage.clone().unwrap_or_default().url, volume_prefix(volume));
    format!("the data of replica {} stays in {url}, below {prefix} and {BACKUPS_PREFIX}{}/", replica.name, volume.name)
}

/// Returns when the replica has all that was committed or pinned before the call. Any client of the volume may wait.
///
/// # Errors
/// The replica is removed, or its state lacks blocks.
pub async fn wait(meta: &MetaClient, volume: &str, name: &str, operator: &dyn Operator) -> Result<(), ClientError> {
    meta.settings(volume).await?;
    let ask = pb::VolumeQuery { name: volume.to_owned(), without_sessions: true };
    let mut answer = meta.query_unbound(ask.clone()).await?;
    let (wanted, began, mut told) = (answer.log_index, Instant::now(), String::new());
    remark_on_imports(&answer.reply, "no replica gets", operator);
    loop {
        let progress = named(&answer.reply, name)?.progress.clone().unwrap_or_default();
        let has_state = progress.stored.is_some_and(|stored| stored.index >= wanted);
        let has_pins = answer.reply.custody.as_ref().is_some_and(|custody| !custody.pins.is_empty());
        match (has_state, progress.lacking) {
            (false, _) => {}
            (true, 0) if has_pins && progress.pins_index < wanted => {}
            (true, 0) => return Ok(()),
            (true, count) => {
                return Err(ClientError::Failed(format!(
                    "replica {name} lacks {} never uploaded: `holdfast fsck` names the files",
                    counted(count, "block that was", "blocks that were")
                )));
            }
        }
        let obstacle = if !progress.problem.is_empty() || began.elapsed() <= START_MAX {
            progress.problem
        } else if !has_copier(&progress, time::now()) {
            format!("no copier runs: start `holdfast upkeep`, or `holdfast backup --follow --replica {name}`")
        } else if has_state {
            "a pinned backup is not copied yet: if that lasts, see the log of the copier".to_owned()
        } else {
            String::new()
        };
        if !obstacle.is_empty() && obstacle != told {
            operator.remark(&format!("waiting, but {obstacle}"));
            told = obstacle;
        }
        tokio::time::sleep(POLL).await;
        answer = meta.query_unbound(ask.clone()).await?;
    }
}
