//! `holdfast format`: tests the object store, then creates the volume. Writes nothing to the cluster before the test
//! has passed, and never changes an existing volume.

use super::credentials::{StoreFlags, gather, usual_region, warn_if_they_end};
use super::owner::{self, Owner};
use super::{ClusterFlags, block_on, print_json, show, size, store_names};
use bytes::Bytes;
use holdfast_blocks::codec::formats::{Compression, Formats};
use holdfast_blocks::codec::key;
use holdfast_blocks::codec::key::KEY_VARIABLE;
use holdfast_blocks::object;
use holdfast_common::error::ClientError;
use holdfast_daemon::key_ring::KeyRing;
use holdfast_daemon::units;
use holdfast_meta::MetaClient;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::limits::{BLOCK_BYTES_DEFAULT, BLOCK_BYTES_MAX, BLOCK_BYTES_MIN, INLINE_BYTES_MAX, TRASH_DAYS_MAX};
use holdfast_proto::{FsErrno, pb};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

const EXAMPLES: &str = "\
Examples:
  holdfast format holdfast://h1:9460,h2:9460,h3:9460/data --storage file --bucket /srv/objects
  AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=... \\
  holdfast format --storage s3 --bucket s3://my-bucket --region eu-west-1 --capacity 10T
  holdfast format --storage s3 --bucket http://127.0.0.1:9000/my-bucket --credentials-file keys.env
  sudo holdfast format --storage file --bucket /srv/objects --owner alice:staff --mode 2775
  holdfast format --storage oss --bucket https://my-bucket.oss-cn-hangzhou.aliyuncs.com
  holdfast format --storage azure --bucket az://my-container
  holdfast format --storage webdav --bucket https://dav.example.net/my-collection

All but the first need HOLDFAST_META.

Credentials come from the environment, from --credentials-file, or from a prompt. The cluster keeps them, so clients
need only META. The variables are AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AZURE_STORAGE_ACCOUNT,
AZURE_STORAGE_ACCOUNT_KEY (or AZURE_STORAGE_SAS_TOKEN), GOOGLE_SERVICE_ACCOUNT_KEY (or GOOGLE_APPLICATION_CREDENTIALS),
WEBDAV_USER and WEBDAV_PASSWORD; or, for any store, HOLDFAST_ACCESS_KEY and HOLDFAST_SECRET_KEY.";

/// How long each step of the store's test is retried, unless the volume's settings say otherwise.
const PROOF_DEADLINE_MS: u64 = 10_000;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Name of the volume, if META names only the cluster
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    #[command(flatten)]
    pub place: Place,
    /// Maximum size of an object: a power of two from 64KiB to 16MiB
    #[arg(long, value_name = "SIZE", value_parser = block_size, default_value = "4MiB")]
    pub block_size: BlockSize,
    /// Maximum size of the volume; 0 means no limit
    #[arg(long, value_name = "SIZE", value_parser = size::parse_capacity, default_value = "0")]
    pub capacity: u64,
    /// Maximum number of files and directories; 0 means no limit
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    pub inodes: u64,
    /// Days to keep removed files in /.trash; 0 deletes them at once
    #[arg(long, value_name = "DAYS", value_parser = trash_days, default_value_t = 0)]
    pub trash_days: u32,
    /// Store files and writes of up to this size in the metadata first, which is fast with any store; with 0, each is
    /// an object
    #[arg(long, value_name = "SIZE", value_parser = inline_max, env = "HOLDFAST_INLINE_MAX", default_value = "64KiB")]
    pub inline_max: u64,
    /// Compress new data: lz4, zstd or zstd:LEVEL; random reads still fetch little [default: none]
    #[arg(long, value_name = "CODEC")]
    pub compress: Option<Compression>,
    /// Encrypt contents with the key in this file, made by `holdfast cert sealing-key`. Each mount needs it, too. Keep
    /// a copy elsewhere: without the key, all data is lost
    #[arg(long, value_name = "FILE", env = KEY_VARIABLE)]
    pub encrypt_key: Option<PathBuf>,
    /// Owner of the volume's root directory, as names or numbers [default: you]
    #[arg(long, value_name = "USER[:GROUP]", value_parser = owner::parse)]
    pub owner: Option<Owner>,
    /// Permissions of the volume's root directory, in octal; with 1777, every user can create files there
    #[arg(long, value_name = "MODE", value_parser = owner::parse_mode, default_value = "755")]
    pub mode: u32,
}

/// Flags that say where a volume's objects are.
#[derive(Clone, Debug, clap::Args)]
#[group(args = ["storage", "bucket"])]
pub struct Place {
    /// Kind of object store: s3, gs, azure, webdav or file; or a name of JuiceFS, such as minio, oss or wasb
    #[arg(long, value_name = "KIND", value_parser = store_names::parse)]
    pub storage: String,
    /// Where the objects go: s3://bucket, http(s)://endpoint/bucket, gs://bucket, az://container, /directory
    #[arg(long, value_name = "URL")]
    pub bucket: String,
    /// Do not sync objects to disk (file storage only, for tests)
    #[arg(long)]
    pub no_sync: bool,
    #[command(flatten)]
    pub store: StoreFlags,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let name = volume_name(&url, args.name.as_deref())?;
    let block_size = check_block_size(args.block_size.bytes)?;
    if args.block_size.is_in_kib {
        eprintln!(
            "holdfast: --block-size {} counts KiB, as in JuiceFS: {}",
            block_size >> 10,
            size::show(block_size.into())
        );
    }
    if let Some(kind) = store_names::kind_of(&args.place.storage).filter(|kind| *kind != args.place.storage) {
        eprintln!("holdfast: --storage {} is {kind} here", args.place.storage);
    }
    block_on(async {
        let meta = MetaClient::connect(config).await?;
        refuse_existing(&meta, &name).await?;
        let mut settings = pb::VolumeSettings {
            uuid: Bytes::copy_from_slice(&rand::random::<[u8; 16]>()),
            storage: Some(new_storage(&args)?),
            block_size,
            capacity_bytes: args.capacity,
            inodes_max: args.inodes,
            trash_days: args.trash_days,
            inline_max: args.inline_max as u32,
            name,
            ..Default::default()
        };
        prove_new(&mut settings).await?;
        let Owner { uid, gid } = args.owner.unwrap_or_else(Owner::of_this_process);
        let created = create(&meta, settings, pb::RootDirectory { uid, gid, mode: args.mode }).await?;
        print_json(&show::settings(&created));
        Ok(ExitCode::SUCCESS)
    })
}

/// JuiceFS has the name of a new volume behind META.
fn volume_name(url: &MetaUrl, name: Option<&str>) -> Result<String, ClientError> {
    match (url.volume(), name) {
        (Ok(own), Some(name)) if own != name => Err(ClientError::Usage(format!(
            "the volume is \"{own}\" at the end of META, and \"{name}\" behind it: leave one of them out"
        ))),
        (Err(_), Some(name)) => Ok(url.with_volume(name).parse::<MetaUrl>()?.volume()?.to_owned()),
        (own, _) => own.map(str::to_owned),
    }
}

/// The value of `--block-size`.
#[derive(Clone, Copy, Debug)]
pub struct BlockSize {
    pub bytes: u64,
    /// It was a bare number that makes sense only as KiB, which is the unit of JuiceFS.
    is_in_kib: bool,
}

fn block_size(text: &str) -> Result<BlockSize, String> {
    let of_kib = text.trim().parse::<u32>().ok().map(|kib| u64::from(kib) << 10);
    match of_kib.filter(|bytes| check_block_size(*bytes).is_ok()) {
        Some(bytes) => Ok(BlockSize { bytes, is_in_kib: true }),
        None => Ok(BlockSize { bytes: size::parse(text)?, is_in_kib: false }),
    }
}

fn new_storage(args: &Args) -> Result<pb::Storage, ClientError> {
    let mut storage = compressed(storage(&args.place)?, args.compress)?;
    if let Some(file) = &args.encrypt_key {
        key::begin(&mut storage, &KeyRing::load(file).map_err(ClientError::Usage)?)?;
    }
    Ok(storage)
}

/// The storage with another compression of new data.
///
/// # Errors
/// Usage: an option of the storage is wrong.
pub fn compressed(mut storage: pb::Storage, chosen: Option<Compression>) -> Result<pb::Storage, ClientError> {
    if let Some(Compression(codec)) = chosen {
        let formats = Formats::of(&storage).map_err(ClientError::Usage)?;
        Formats { codec, ..formats }.set(&mut storage);
    }
    Ok(storage)
}

/// Parses `--inline-max`.
///
/// # Errors
/// What is wrong, for clap.
pub fn inline_max(text: &str) -> Result<u64, String> {
    let most = u64::from(INLINE_BYTES_MAX);
    let bytes = size::parse(text)?;
    if bytes <= most { Ok(bytes) } else { Err(format!("at most {} can be inline", size::show(most))) }
}

/// Parses `--trash-days`.
///
/// # Errors
/// What is wrong, for clap.
pub fn trash_days(text: &str) -> Result<u32, String> {
    days(text, 0..=TRASH_DAYS_MAX)
}

/// Parses a number of days, which may also be written as 7d or 2w.
///
/// # Errors
/// What is wrong, for clap.
pub fn days(text: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
    let days = units::whole_days(text)?;
    let known = u32::try_from(days).ok().filter(|days| range.contains(days));
    known.ok_or_else(|| format!("{days} days are not in the range from {} to {}", range.start(), range.end()))
}

fn check_block_size(bytes: u64) -> Result<u32, ClientError> {
    match u32::try_from(bytes) {
        Ok(bytes) if bytes.is_power_of_two() && (BLOCK_BYTES_MIN..=BLOCK_BYTES_MAX).contains(&bytes) => Ok(bytes),
        _ => Err(ClientError::Usage(format!(
            "--block-size {}: it must be a power of two from {} to {} ({} is usual)",
            size::show(bytes),
            size::show(BLOCK_BYTES_MIN.into()),
            size::show(BLOCK_BYTES_MAX.into()),
            size::show(BLOCK_BYTES_DEFAULT.into())
        ))),
    }
}

/// # Errors
/// There is a volume with this name, or the cluster does not answer.
pub async fn refuse_existing(meta: &MetaClient, name: &str) -> Result<(), ClientError> {
    match meta.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: true }).await {
        Ok(_) => Err(exists(name)),
        Err(ClientError::Refused(FsErrno::NoEnt)) => Ok(()),
        Err(error) => Err(error),
    }
}

fn exists(name: &str) -> ClientError {
    ClientError::Failed(format!(
        "volume \"{name}\" exists already and was not changed; choose another name (`holdfast status` shows the volume)"
    ))
}

/// Settings and credentials of a store.
///
/// # Errors
/// Usage, if something is missing and there is no terminal to ask on.
pub fn storage(place: &Place) -> Result<pb::Storage, ClientError> {
    let kind = store_names::kind_of(&place.storage).unwrap_or(&place.storage).to_owned();
    let mut storage = pb::Storage { kind, url: place.bucket.clone(), ..Default::default() };
    if place.no_sync {
        if storage.kind != "file" {
            return Err(ClientError::Usage("--no-sync works only with --storage file".to_owned()));
        }
        storage.options.insert("no_sync".to_owned(), "true".to_owned());
    }
    gather(&mut storage, &place.store)?;
    warn_if_they_end(&storage);
    read_bucket(&mut storage, &place.storage, &place.store)?;
    Ok(storage)
}

/// Brings the URL of a storage into the form that the cluster keeps, with the options that its host name implies.
/// `name`: the kind as it was typed.
///
/// # Errors
/// Usage: it is no URL of a bucket.
pub fn read_bucket(storage: &mut pb::Storage, name: &str, flags: &StoreFlags) -> Result<(), ClientError> {
    let typed = std::mem::take(&mut storage.url);
    let bucket = store_names::bucket(name, &typed, storage.options.get("account").map(String::as_str));
    let bucket = bucket.map_err(|why| ClientError::Usage(format!("--bucket {typed}: {why}")))?;
    let is_given = |name: &str| flags.options.iter().any(|option| option.split('=').next() == Some(name));
    if let Some(region) = bucket.region.filter(|_| flags.region.is_none() && !is_given("region")) {
        storage.options.insert("region".to_owned(), region);
    }
    if bucket.is_in_host && !is_given("virtual_hosted") {
        storage.options.insert("virtual_hosted".to_owned(), "true".to_owned());
    }
    // A URL with a password is refused later, and never shown.
    if bucket.url != typed && !typed.contains('@') {
        eprintln!("holdfast: --bucket {typed} is {} here", bucket.url);
    }
    storage.url = bucket.url;
    storage.url = full_url(storage)?;
    Ok(())
}

/// The URL of a storage as the cluster keeps it.
///
/// # Errors
/// Usage: it is none.
pub fn full_url(storage: &pb::Storage) -> Result<String, ClientError> {
    let url = &storage.url;
    let is_on = |value: &String| matches!(value.as_str(), "true" | "1" | "yes");
    match storage.kind.as_str() {
        // Clients run in other directories, so the cluster needs the absolute path.
        "file" if !url.starts_with('/') && !url.contains("://") => std::path::absolute(url)
            .map(|absolute| absolute.to_string_lossy().into_owned())
            .map_err(|error| ClientError::Usage(format!("--bucket {url}: {error}"))),
        "s3" if storage.options.get("virtual_hosted").is_some_and(is_on) => object::with_bucket_in_host(url),
        _ => Ok(url.clone()),
    }
}

/// `prove`, for a new volume. The region may come from the environment, unless that is the region of other buckets.
async fn prove_new(settings: &mut pb::VolumeSettings) -> Result<(), ClientError> {
    let region = settings.storage.as_ref().and_then(usual_region);
    let (Some(region), Some(storage)) = (region, &mut settings.storage) else { return prove(settings).await };
    storage.options.insert("region".to_owned(), region);
    let Err(error) = prove(settings).await else { return Ok(()) };
    settings.storage.get_or_insert_default().options.remove("region");
    prove(settings).await.map_err(|_| error)
}

/// Puts, reads, lists and deletes an object where the volume's objects will be. Warns of a store that keeps what is
/// deleted, or deletes what is needed.
///
/// # Errors
/// The store fails at one of these steps.
pub async fn prove(settings: &pb::VolumeSettings) -> Result<(), ClientError> {
    let mut storage = settings.storage.clone().unwrap_or_default();
    // A person waits for this test. The stored settings keep the usual deadline.
    storage.options.entry("retry_deadline_ms".to_owned()).or_insert_with(|| PROOF_DEADLINE_MS.to_string());
    let prefix = holdfast_blocks::keys::volume_prefix(settings);
    let store = object::open(&storage, &prefix, Arc::default())?;
    object::prove(&*store, settings.block_size).await?;
    for warning in store.warnings() {
        eprintln!("holdfast: warning: {warning}");
    }
    Ok(())
}

async fn create(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_sizes_are_powers_of_two_within_bounds() {
        assert_eq!(check_block_size(4 << 20), Ok(4 << 20));
        for bytes in [0, 1, 32 << 10, 3 << 20, 32 << 20, 1 << 32, u64::MAX] {
            assert!(check_block_size(bytes).is_err(), "{bytes}");
        }
    }
}
