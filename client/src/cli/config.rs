//! `holdfast config`: shows or changes a volume's settings: limits, how to reach the store, and where it is. The block
//! size can never change.

use super::credentials::{StoreFlags, gather, warn_if_they_end};
use super::{
    ClusterFlags, block_on, config_place, format, format::inline_max, format::trash_days, print_json, show, size,
    store_names,
};
use holdfast_blocks::codec::formats::Compression;
use holdfast_blocks::codec::key;
use holdfast_common::error::ClientError;
use holdfast_daemon::key_ring::KeyRing;
use holdfast_meta::client::explain_volume;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::{FsErrno, pb};
use holdfast_volume::layers::limits;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  holdfast config                           # shows the settings
  holdfast config --capacity 20T --inodes 0
  holdfast config --trash-days 7            # keeps removed files for a week
  holdfast config --update-credentials      # from the environment, --credentials-file or a prompt
  holdfast config --bucket http://new-host:9000/bucket      # after all objects were copied there

Mounts use new limits at once. They use new credentials and another compression after they are mounted again.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Maximum size of the volume; 0 means no limit
    #[arg(long, value_name = "SIZE", value_parser = size::parse_capacity)]
    pub capacity: Option<u64>,
    /// Maximum number of files and directories; 0 means no limit
    #[arg(long, value_name = "COUNT")]
    pub inodes: Option<u64>,
    /// Days to keep removed files in /.trash; 0 deletes them at once
    #[arg(long, value_name = "DAYS", value_parser = trash_days)]
    pub trash_days: Option<u32>,
    /// Store files and writes of up to this size in the metadata first; 0 writes an object for each
    #[arg(long, value_name = "SIZE", value_parser = inline_max)]
    pub inline_max: Option<u64>,
    /// Compress new data: lz4, zstd, zstd:LEVEL or none; what is there stays as it is
    #[arg(long, value_name = "CODEC")]
    pub compress: Option<Compression>,
    /// Use another key for an encrypted volume. The file has it in the first line, and the old one below
    #[arg(long, value_name = "FILE")]
    pub encrypt_key: Option<PathBuf>,
    /// Most bytes a second that each mount sends to the object store; 0: no limit. Mounts follow within a minute
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    pub upload_limit: Option<u64>,
    /// The same for what it reads
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    pub download_limit: Option<u64>,
    /// Where all objects of the volume are from now on. Copy them first, and unmount the volume everywhere
    #[arg(long, value_name = "URL")]
    pub bucket: Option<String>,
    /// Kind of the store at --bucket [default: the same as before]
    #[arg(long, value_name = "KIND", requires = "bucket", value_parser = store_names::parse)]
    pub storage: Option<String>,
    /// Replace the stored credentials, if the new ones work
    #[arg(long)]
    pub update_credentials: bool,
    #[command(flatten)]
    pub store: StoreFlags,
    /// Accepted for scripts: the output is always JSON
    #[arg(long)]
    pub json: bool,
}

impl Args {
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

    fn renews_credentials(&self) -> bool {
        let store = &self.store;
        let named = store.machine_credentials
            || store.credentials_file.is_some()
            || store.access_key_env.is_some()
            || store.secret_key_env.is_some();
        self.update_credentials || named
    }
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?;
    block_on(async {
        let meta = MetaClient::connect(config).await?;
        let status = meta.volume(name).await?;
        if args.compress.is_some_and(|chosen| chosen.0.is_some()) {
            refuse_older_mounts(&status.sessions)?;
        }
        if args.bucket.is_some() {
            config_place::needs_level(meta.level())?;
        }
        let mut current = status.settings.unwrap_or_default();
        let storage = if args.changes_storage() { Some(changed_storage(&current, &args).await?) } else { None };
        if args.capacity.is_none()
            && args.inodes.is_none()
            && args.trash_days.is_none()
            && args.inline_max.is_none()
            && storage.is_none()
        {
            print_json(&show::settings(&current));
            return Ok(ExitCode::SUCCESS);
        }
        if args.bucket.is_some() {
            current.storage = storage.clone();
            config_place::check(&args.cluster, &current, &status.sessions).await?;
        }
        let op = pb::ConfigVolumeOp {
            moves: args.bucket.is_some(),
            name: name.to_owned(),
            capacity_bytes: args.capacity,
            inodes_max: args.inodes,
            storage,
            trash_days: args.trash_days,
            inline_max: args.inline_max.map(|bytes| bytes as u32),
        };
        let answer = meta.mutate_unbound(op).await.map_err(|error| explain(error, name))?;
        print_json(&show::settings(&answer.reply.settings.unwrap_or_default()));
        Ok(ExitCode::SUCCESS)
    })
}

fn explain(error: ClientError, name: &str) -> ClientError {
    match error {
        ClientError::Refused(FsErrno::Exist) => ClientError::Failed(
            "nothing was changed: the trash needs the name .trash in the volume's root, but a file has that name; \
             rename it first"
                .to_owned(),
        ),
        ClientError::Refused(FsErrno::Busy) => config_place::in_use(&[]),
        error => explain_volume(error, name),
    }
}

/// They cannot read compressed data.
fn refuse_older_mounts(sessions: &[pb::SessionInfo]) -> Result<(), ClientError> {
    let is_old = |session: &&pb::SessionInfo| {
        let mut numbers = session.version.split('.').map_while(|number| number.parse::<u32>().ok());
        (numbers.next(), numbers.next()) < (Some(0), Some(2))
    };
    let Some(old) = sessions.iter().find(is_old) else { return Ok(()) };
    let pb::SessionInfo { host, mountpoint, version, .. } = old;
    Err(ClientError::Failed(format!(
        "{mountpoint} on {host} is served by version {version}, which cannot read compressed data: upgrade it first"
    )))
}

/// The changed storage settings. They are tested first: a typing error must not cut the volume off from its store.
async fn changed_storage(current: &pb::VolumeSettings, args: &Args) -> Result<pb::Storage, ClientError> {
    let mut settings = current.clone();
    let mut storage = settings.storage.take().unwrap_or_default();
    let old_kind = storage.kind.clone();
    if let Some(bucket) = &args.bucket {
        storage = config_place::storage_at(storage, bucket, args.storage.as_deref().and_then(store_names::kind_of));
    }
    if args.renews_credentials() || storage.kind != old_kind {
        storage.secrets.clear();
        gather(&mut storage, &args.store)?;
        warn_if_they_end(&storage);
    } else {
        let kept = storage.secrets.clone();
        gather(&mut storage, &args.store)?;
        storage.secrets = kept;
    }
    if args.bucket.is_some() {
        let name = args.storage.clone().unwrap_or_else(|| storage.kind.clone());
        format::read_bucket(&mut storage, &name, &args.store)?;
    }
    let mut storage = format::compressed(storage, args.compress)?;
    if let Some(file) = &args.encrypt_key {
        key::change_key(&mut storage, &KeyRing::load(file).map_err(ClientError::Usage)?)?;
    }
    for (name, limit) in [(limits::UPLOAD, args.upload_limit), (limits::DOWNLOAD, args.download_limit)] {
        storage.options.extend(limit.map(|limit| (name.to_owned(), limit.to_string())));
    }
    settings.storage = Some(storage.clone());
    format::prove(&settings).await?;
    Ok(storage)
}
