//! `holdfast format`: tests the object store, then creates the volume.

use crate::cli::flags::store::{BucketFlags, LifecycleFlag};
use crate::cli::flags::volume::{inline_max, trash_days};
use crate::cli::output::Output;
use crate::cli::owner::{self, Owner};
use crate::cli::{ClusterFlags, block_on, show, size};
use holdfast_admin::create::{Options, create};
use holdfast_admin::existing;
use holdfast_admin::storage::names;
use holdfast_blocks::codec::formats::Compression;
use holdfast_blocks::codec::key::KEY_VARIABLE;
use holdfast_common::error::ClientError;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::limits::{BLOCK_BYTES_DEFAULT, BLOCK_BYTES_MAX, BLOCK_BYTES_MIN};
use holdfast_proto::pb;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  holdfast format holdfast://h1:9460,h2:9460,h3:9460/data --storage file --bucket /srv/objects
  AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=... \\
  holdfast format data --storage s3 --bucket s3://my-bucket --region eu-west-1 --capacity 10T
  holdfast format data --storage s3 --bucket http://127.0.0.1:9000/my-bucket --credentials-file keys.env
  sudo holdfast format --storage file --bucket /srv/objects --owner alice:staff --mode 2775
  holdfast format data --storage oss --bucket https://my-bucket.oss-cn-hangzhou.aliyuncs.com
  holdfast format data --storage azure --bucket az://my-container
  holdfast format data --storage webdav --bucket https://dav.example.net/my-collection

All but the first need HOLDFAST_META. A volume that exists is never changed: the command succeeds if it has these
settings, and fails otherwise.

Credentials come from the environment, from --credentials-file, or from a prompt. The cluster keeps them, so clients
need only META. The variables are AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AZURE_STORAGE_ACCOUNT,
AZURE_STORAGE_ACCOUNT_KEY (or AZURE_STORAGE_SAS_TOKEN), GOOGLE_SERVICE_ACCOUNT_KEY (or GOOGLE_APPLICATION_CREDENTIALS),
WEBDAV_USER and WEBDAV_PASSWORD; or, for any store, HOLDFAST_ACCESS_KEY and HOLDFAST_SECRET_KEY.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Name of the volume, if META names only the cluster
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    #[command(flatten)]
    pub place: BucketFlags,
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
    #[arg(long, value_name = "DAYS", value_parser = trash_days, env = "HOLDFAST_TRASH_DAYS", default_value_t = 0)]
    pub trash_days: u32,
    /// Store files and writes of up to this size in the metadata first, which is fast with any store; with 0, each is
    /// an object
    #[arg(long, value_name = "SIZE", value_parser = inline_max, env = "HOLDFAST_INLINE_MAX", default_value = "64KiB")]
    pub inline_max: u64,
    /// Compress new data: lz4, zstd or zstd:LEVEL; random reads still fetch little [default: none]
    #[arg(long, value_name = "CODEC")]
    pub compress: Option<Compression>,
    /// Encrypt contents and backups with the key in this file, made by `holdfast cert sealing-key`. Each mount needs
    /// it, too. Keep a copy elsewhere: without the key, all data is lost
    #[arg(long, value_name = "FILE", env = KEY_VARIABLE)]
    pub encrypt_key: Option<PathBuf>,
    /// Owner of the volume's root directory, as names or numbers [default: you]
    #[arg(long, value_name = "USER[:GROUP]", value_parser = owner::parse, env = "HOLDFAST_ROOT_OWNER")]
    pub owner: Option<Owner>,
    /// Permissions of the volume's root directory, in octal; with 1777, every user can create files there
    #[arg(long, value_name = "MODE", value_parser = owner::parse_mode, default_value = "755")]
    pub mode: u32,
    #[command(flatten)]
    pub lifecycle: LifecycleFlag,
    /// Add `changed` to the settings, which are always JSON
    #[arg(long)]
    pub json: bool,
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
    if let Some(kind) = names::kind_of(&args.place.storage).filter(|kind| *kind != args.place.storage) {
        eprintln!("holdfast: --storage {} is {kind} here", args.place.storage);
    }
    let Owner { uid, gid } = args.owner.unwrap_or_else(Owner::of_this_process);
    let options = Options {
        bucket: args.place.options(),
        block_size,
        capacity: args.capacity,
        inodes: args.inodes,
        trash_days: args.trash_days,
        inline_max: args.inline_max as u32,
        compress: args.compress,
        encrypt_key: args.encrypt_key,
        root: pb::RootDirectory { uid, gid, mode: args.mode },
        harmful_rules: args.lifecycle.into(),
    };
    let output = Output { json: args.json };
    let (is_new, settings) = match block_on(existing::find(config.clone(), &name, &options))? {
        Some(settings) => (false, settings),
        None => (true, block_on(create(config.clone(), &name, &options, None, &output))?),
    };
    let settings = json!(show::settings(&settings));
    let text = format!("{settings:#}");
    output.change(is_new, settings, &text);
    super::unprotected::warn(config, &name);
    Ok(ExitCode::SUCCESS)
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

pub fn block_size(text: &str) -> Result<BlockSize, String> {
    let of_kib = text.trim().parse::<u32>().ok().map(|kib| u64::from(kib) << 10);
    match of_kib.filter(|bytes| check_block_size(*bytes).is_ok()) {
        Some(bytes) => Ok(BlockSize { bytes, is_in_kib: true }),
        None => Ok(BlockSize { bytes: size::parse(text)?, is_in_kib: false }),
    }
}

pub fn check_block_size(bytes: u64) -> Result<u32, ClientError> {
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
