//! Tests the object store, then creates a volume. Writes nothing to the cluster before the test has passed, and never
//! changes an existing volume.

use crate::Operator;
use crate::volume::objects::listing::bucket_of;
use crate::volume::objects::pages;
use crate::volume::objects::sharing;
use crate::volume::owner;
use crate::volume::refusals::exists;
pub(crate) use crate::volume::refusals::refuse_existing;
use crate::volume::storage::Folder;
use crate::volume::storage::credentials::usual_region;
use crate::volume::storage::{BucketOptions, HarmfulRules, PROOF_DEADLINE_MS, compressed, place, try_store};
use bytes::Bytes;
use holdfast_backups::derived;
use holdfast_backups::store::BACKUPS_PREFIX;
use holdfast_blocks::codec::formats::Compression;
use holdfast_blocks::codec::key;
use holdfast_blocks::keys::{BLOCKS_PREFIX, PREFIX, volume_prefix};
use holdfast_blocks::object::{self, ObjectError};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::{FsErrno, pb};
use holdfast_volume::layers::owner::Claims;
use std::path::PathBuf;
use std::sync::Arc;

/// A part of a backup has 8 MiB and one more frame, if its contents do not compress.
const BACKUP_OBJECT_BYTES: usize = 9 << 20;

#[derive(Clone, Debug)]
pub struct Options {
    pub bucket: BucketOptions,
    /// Most bytes of an object.
    pub block_size: u32,
    /// Most bytes of all files. 0: no limit.
    pub capacity: u64,
    /// Most files and directories. 0: no limit.
    pub inodes: u64,
    pub trash_days: u32,
    /// Files and writes of up to so many bytes go to the metadata first.
    pub inline_max: u32,
    pub compress: Option<Compression>,
    /// Has the key that encrypts the contents of files.
    pub encrypt_key: Option<PathBuf>,
    pub root: pb::RootDirectory,
    pub harmful_rules: HarmfulRules,
}

/// Returns the settings as the cluster has them. `backup_key`: the fingerprint of the key of backups. No machine
/// without that key makes the first backup.
///
/// # Errors
/// One line that names what to do.
pub async fn create(
    config: MetaConfig,
    name: &str,
    options: &Options,
    backup_key: Option<u32>,
    operator: &dyn Operator,
) -> Result<pb::VolumeSettings, ClientError> {
    let meta = Arc::new(MetaClient::connect(config).await?);
    refuse_existing(&meta, name).await?;
    let mut settings = new_settings(name, options, operator)?;
    settings.backup_key = backup_key;
    sharing::check_known_folder(&meta, &settings).await?;
    prove_new(&mut settings, options.harmful_rules, operator).await?;
    place::tune(&mut settings).await;
    prove_backups(&settings, operator).await?;
    refuse_used_prefix(&meta, &settings).await?;
    let created = send(&meta, settings, options.root).await?;
    owner::record(&meta, name, operator).await;
    Ok(created)
}

/// Two volumes below one prefix would write objects of the same names. Only a chosen prefix can be in use.
async fn refuse_used_prefix(meta: &MetaClient, settings: &pb::VolumeSettings) -> Result<(), ClientError> {
    if !settings.storage.as_ref().is_some_and(|storage| storage.options.contains_key(PREFIX)) {
        return Ok(());
    }
    let prefix = volume_prefix(settings);
    let used = || {
        ClientError::Failed(format!(
            "nothing was changed: another volume has the prefix {prefix} in this bucket: choose another one, or leave \
             out --option prefix"
        ))
    };
    if !Claims::find(meta, settings).await?.entries.is_empty() {
        return Err(used());
    }
    let refuse_any = async |page: Vec<_>| page.is_empty().then_some(()).ok_or_else(used);
    pages::each(bucket_of(settings)?.objects(), BLOCKS_PREFIX, refuse_any).await
}

pub(crate) fn new_settings(
    name: &str,
    options: &Options,
    operator: &dyn Operator,
) -> Result<pb::VolumeSettings, ClientError> {
    let mut storage = compressed(options.bucket.storage(operator)?, options.compress)?;
    let mut derived_key = None;
    if let Some(file) = &options.encrypt_key {
        let cipher = key::begin(&mut storage, &KeyRing::load(file).map_err(ClientError::Usage)?)?;
        derived_key = Some(derived::from_cipher(&cipher)?);
    }
    Ok(pb::VolumeSettings {
        derived_key,
        uuid: Bytes::copy_from_slice(&random::bytes::<16>()),
        storage: Some(storage),
        block_size: options.block_size,
        capacity_bytes: options.capacity,
        inodes_max: options.inodes,
        trash_days: options.trash_days,
        inline_max: options.inline_max,
        name: name.to_owned(),
        ..Default::default()
    })
}

/// Tests the store of a new volume.
pub(crate) async fn prove_new(
    settings: &mut pb::VolumeSettings,
    rules: HarmfulRules,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    place::choose_folder(settings, operator).await?;
    rules.judge(&try_regions(settings).await?, operator)
}

/// `try_store`. The region may come from the environment, unless that is the region of other buckets.
async fn try_regions(settings: &mut pb::VolumeSettings) -> Result<Vec<String>, ClientError> {
    let region = settings.storage.as_ref().and_then(usual_region);
    let (Some(region), Some(storage)) = (region, &mut settings.storage) else {
        return try_store(settings, Folder::New).await;
    };
    storage.options.insert("region".to_owned(), region);
    let error = match try_store(settings, Folder::New).await {
        Ok(warnings) => return Ok(warnings),
        Err(error) => error,
    };
    settings.storage.get_or_insert_default().options.remove("region");
    try_store(settings, Folder::New).await.map_err(|_| error)
}

/// Tries the prefix of the backups, and an object of their size. A failure is only a warning, because backups can go to
/// a replica.
async fn prove_backups(settings: &pb::VolumeSettings, operator: &dyn Operator) -> Result<(), ClientError> {
    // A directory has neither policies nor such limits.
    let Some(mut storage) = settings.storage.clone().filter(|storage| storage.kind != "file") else { return Ok(()) };
    storage.options.entry("retry_deadline_ms".to_owned()).or_insert_with(|| PROOF_DEADLINE_MS.to_string());
    let prefix = format!("{BACKUPS_PREFIX}{}/", settings.name);
    let store = object::open(&storage, &prefix, Arc::default())?;
    let key = format!("proof-{:016x}", random::number());
    let warn = |error: ObjectError| {
        operator.remark(&format!(
            "warning: backups will fail unless the credentials may put, get, list and delete objects below {prefix}: \
             {error}"
        ));
    };
    store.prepare().await?;
    if let Err(error) = store.put(&key, Bytes::from_static(b"a backup")).await {
        warn(error);
        return Ok(());
    }
    let read = store.get(&key).await.and(store.list("").await).map(drop);
    let large = store.put(&key, vec![0x5a; BACKUP_OBJECT_BYTES].into()).await;
    let deleted = store.delete(&key).await;
    match large {
        Err(error) if error.is_too_large() => operator
            .remark("note: the store or its proxy refuses objects of 9 MiB, so large backups are stored in segments"),
        Err(error) => operator.remark(&format!("warning: backups will fail unless objects may have 9 MiB: {error}")),
        Ok(()) => {}
    }
    read.and(deleted).unwrap_or_else(warn);
    Ok(())
}

async fn send(
    meta: &MetaClient,
    settings: pb::VolumeSettings,
    root: pb::RootDirectory,
) -> Result<pb::VolumeSettings, ClientError> {
    let name = settings.name.clone();
    match meta.mutate_unbound(pb::FormatVolumeOp { settings: Some(settings), root: Some(root) }).await {
        Ok(answer) => {
            answer.reply.settings.ok_or_else(|| ClientError::Protocol("format: a reply without settings".into()))
        }
        Err(ClientError::Refused(FsErrno::Exist)) => Err(exists(&name)),
        Err(error) => Err(error),
    }
}
