//! Changes a volume's settings: limits, how to reach the store, and where it is. The block size can never change.

use crate::Operator;
use crate::history::backup::moving;
use crate::volume::storage::Folder;
use crate::volume::storage::credentials::{StoreOptions, gather, warn_if_they_end};
use crate::volume::storage::{HarmfulRules, compressed, names, place, read_bucket, relocate, try_store};
use crate::volume::tree::Tree;
use holdfast_blocks::codec::formats::Compression;
use holdfast_blocks::codec::key;
use holdfast_blocks::object::options::Purpose;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::client::explain_volume;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::limits::SCHEDULES_MAX;
use holdfast_proto::{FsErrno, pb};
use holdfast_volume::layers::limits;
use std::path::PathBuf;

/// What to change. None leaves a setting as it is, and a limit of 0 means no limit.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub capacity: Option<u64>,
    pub inodes: Option<u64>,
    pub trash_days: Option<u32>,
    pub trash_bytes_max: Option<u64>,
    /// As in `pb::ConfigVolumeOp`.
    pub snapshot_schedule: Option<pb::SnapshotSchedule>,
    pub inline_max: Option<u32>,
    pub compress: Option<Compression>,
    /// Has the new key in its first line, and the old one below.
    pub encrypt_key: Option<PathBuf>,
    /// Bytes a second, for each mount.
    pub upload_limit: Option<u64>,
    pub download_limit: Option<u64>,
    /// The URL to which all objects were copied.
    pub bucket: Option<String>,
    /// The kind of the store at `bucket`, as it was typed.
    pub kind: Option<String>,
    pub update_credentials: bool,
    pub store: StoreOptions,
    /// Of the store at `bucket`.
    pub harmful_rules: HarmfulRules,
}

impl Options {
    /// False: the command only shows the settings.
    pub fn changes_settings(&self) -> bool {
        self.capacity.is_some()
            || self.inodes.is_some()
            || self.trash_days.is_some()
            || self.trash_bytes_max.is_some()
            || self.snapshot_schedule.is_some()
            || self.inline_max.is_some()
            || self.changes_storage()
    }

    fn changes_storage(&self) -> bool {
        let store = &self.store;
        let rates = self.upload_limit.is_some() || self.download_limit.is_some();
        rates
            || self.bucket.is_some()
            || self.compress.is_some()
            || self.encrypt_key.is_some()
            || self.renews_credentials()
            || !store.options.is_empty()
            || store.region.is_some()
    }

    pub(crate) fn renews_credentials(&self) -> bool {
        let store = &self.store;
        let named = store.machine_credentials
            || store.credentials_file.is_some()
            || store.access_key_env.is_some()
            || store.secret_key_env.is_some();
        self.update_credentials || named
    }
}

/// Returns the settings as they are afterwards.
///
/// # Errors
/// One line that names what to do.
pub async fn reconfigure(
    config: MetaConfig,
    name: &str,
    options: &Options,
    operator: &dyn Operator,
) -> Result<pb::VolumeSettings, ClientError> {
    let meta = MetaClient::connect(config.clone()).await?;
    let status = meta.volume(name).await?;
    let mut current = status.settings.clone().unwrap_or_default();
    let old_url = current.storage.as_ref().map(|storage| storage.url.clone());
    let storage =
        if options.changes_storage() { Some(changed_storage(&current, options, operator).await?) } else { None };
    if !options.changes_settings() {
        return Ok(current);
    }
    if let Some(schedule) = options.snapshot_schedule.as_ref().filter(|schedule| schedule.every_s > 0) {
        Box::pin(check_directory(config.clone(), name, &schedule.path)).await?;
    }
    if options.bucket.is_some() {
        current.storage = storage.clone();
        relocate::check(config, &current, &status.sessions, operator).await?;
        Box::pin(moving::bring_along(&meta, &status, &current, operator)).await?;
        relocate::claim(&current, &status.replicas).await?;
    }
    let op = pb::ConfigVolumeOp {
        moves: options.bucket.is_some(),
        name: name.to_owned(),
        capacity_bytes: options.capacity,
        inodes_max: options.inodes,
        storage,
        trash_days: options.trash_days,
        trash_bytes_max: options.trash_bytes_max,
        snapshot_schedule: options.snapshot_schedule.clone().map(Box::new),
        inline_max: options.inline_max,
        ..Default::default()
    };
    let answer = meta.mutate_unbound(op).await.map_err(|error| explain(error, name))?;
    if status.backed_up.is_some() && current.storage.map(|storage| storage.url) != old_url {
        // The backups count no more, because they may not have been copied.
        operator.remark(&format!(
            "note: the volume needs a backup in its new bucket: run `holdfast backup {name}`, unless `backup --follow` \
             runs"
        ));
    }
    Ok(answer.reply.settings.unwrap_or_default())
}

async fn check_directory(config: MetaConfig, name: &str, path: &str) -> Result<(), ClientError> {
    let tree = Tree::open(config, name, "config").await?;
    let found = tree.find(path).await;
    tree.close().await;
    match found {
        Err(ClientError::Refused(FsErrno::Access)) => Err(explain(FsErrno::Access.into(), name)),
        Err(ClientError::Refused(_)) => Err(ClientError::Failed(format!(
            "nothing was changed: volume {name} has no directory {}",
            path.printable()
        ))),
        found => found.map(drop),
    }
}

/// Turns the change log on or off, or sets its limits. Returns when it records, with the settings.
///
/// # Errors
/// One line that names what to do.
pub async fn keep_changes(
    config: MetaConfig,
    name: &str,
    (keep_changes_s, keep_changes_bytes): (Option<u64>, Option<u64>),
    operator: &dyn Operator,
) -> Result<pb::VolumeSettings, ClientError> {
    let meta = MetaClient::connect(config).await?;
    let op = pb::ConfigVolumeOp { name: name.to_owned(), keep_changes_s, keep_changes_bytes, ..Default::default() };
    let settings =
        meta.mutate_unbound(op).await.map_err(|error| explain(error, name))?.reply.settings.unwrap_or_default();
    if settings.keep_changes_s == 0 {
        return Ok(settings);
    }
    meta.open_session(name, &holdfast_meta::config::host(), "holdfast config").await?;
    let mut progress = None;
    while matches!(
        meta.query(&own_creds(), pb::ChangesQuery::default()).await,
        Err(ClientError::Refused(FsErrno::Again))
    ) {
        progress.get_or_insert_with(|| operator.stage("indexing the names of all files", None));
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    meta.close_session().await.map(|()| settings)
}

fn explain(error: ClientError, name: &str) -> ClientError {
    match error {
        ClientError::Refused(FsErrno::Exist) => ClientError::Failed(
            "nothing was changed: the trash needs the name .trash in the volume's root, but a file has that name; \
             rename it first"
                .to_owned(),
        ),
        ClientError::Refused(FsErrno::TooBig) => {
            ClientError::Failed(format!("nothing was changed: a volume has at most {SCHEDULES_MAX} schedules"))
        }
        ClientError::Refused(FsErrno::Busy) => relocate::in_use(&[]),
        ClientError::Refused(FsErrno::Access) => ClientError::Failed(format!(
            "this certificate is no administrator, so it cannot change volume \"{name}\": run the command on a node"
        )),
        error => explain_volume(error, name),
    }
}

/// The changed storage settings. They are tested first: a typing error must not cut the volume off from its store.
async fn changed_storage(
    current: &pb::VolumeSettings,
    options: &Options,
    operator: &dyn Operator,
) -> Result<pb::Storage, ClientError> {
    let mut settings = current.clone();
    let mut storage = settings.storage.take().unwrap_or_default();
    let old_kind = storage.kind.clone();
    if let Some(bucket) = &options.bucket {
        storage = relocate::storage_at(storage, bucket, options.kind.as_deref().and_then(names::kind_of));
    }
    if options.renews_credentials() || storage.kind != old_kind {
        storage.secrets.clear();
        // What the nodes could not decrypt.
        storage.sealed.clear();
        gather(&mut storage, &options.store, operator)?;
        warn_if_they_end(&storage, operator);
    } else {
        let kept = storage.secrets.clone();
        gather(&mut storage, &options.store, operator)?;
        storage.secrets = kept;
    }
    if options.bucket.is_some() {
        let name = options.kind.clone().unwrap_or_else(|| storage.kind.clone());
        read_bucket(&mut storage, &name, &options.store, operator)?;
        holdfast_blocks::object::record_endpoint(&mut storage);
    }
    crate::volume::storage::warn_of_options(&storage, Purpose::Volume, operator);
    let mut storage = compressed(storage, options.compress)?;
    if let Some(file) = &options.encrypt_key {
        key::change_key(&mut storage, &KeyRing::load(file).map_err(ClientError::Usage)?)?;
    }
    for (name, limit) in [(limits::UPLOAD, options.upload_limit), (limits::DOWNLOAD, options.download_limit)] {
        storage.options.extend(limit.map(|limit| (name.to_owned(), limit.to_string())));
    }
    settings.storage = Some(storage);
    if let Some(typed) = &options.bucket {
        place::locate(&mut settings, typed, operator).await?;
        if place::is_tuned(current.storage.as_ref()) {
            place::tune(&mut settings).await;
        }
    }
    let rules = if options.bucket.is_some() { options.harmful_rules } else { HarmfulRules::Warn };
    let url_of = |volume: &pb::VolumeSettings| volume.storage.as_ref().map(|storage| storage.url.clone());
    let folder = if url_of(&settings) == url_of(current) { Folder::Existing } else { Folder::New };
    rules.judge(&try_store(&settings, folder).await?, operator)?;
    if options.bucket.is_some() || options.renews_credentials() {
        crate::volume::keys::warn_of_roles(&settings, operator).await;
    }
    Ok(settings.storage.unwrap_or_default())
}
