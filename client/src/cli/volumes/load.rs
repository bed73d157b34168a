//! `holdfast load`: makes a volume from a dump of Holdfast or JuiceFS. The objects stay where they are.

use crate::cli::flags::split;
use crate::cli::flags::store::BucketFlags;
use crate::cli::output::Output;
use crate::cli::tls::TlsFlags;
use crate::cli::{ClusterFlags, block_on};
use holdfast_admin::boxed;
use holdfast_admin::load::{Keys, Options};
use holdfast_blocks::codec::key::KEY_VARIABLE;
use holdfast_common::error::ClientError;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  holdfast load photos photos.jsonl --storage s3 --bucket s3://my-bucket --region eu-west-1

To move a volume of JuiceFS, unmount it everywhere with `juicefs umount --flush`, and then:
  juicefs dump redis://10.0.0.9/1 myjfs.json
  holdfast load myjfs myjfs.json --storage s3 --bucket s3://my-bucket --region eu-west-1

The bucket is that of the dumped volume. No data is copied: the new volume reads the old objects, and after a week it
deletes those of removed files. So do not use the old volume any more. Objects that the dump does not name are never
deleted. If the dump has only one directory, none of the old objects is.
Notes say what is different in the new volume.

If JuiceFS has encrypted the volume, the new one is encrypted too, and its mounts need only the new key:
  holdfast cert sealing-key >myjfs.key
  JFS_RSA_PASSPHRASE=... holdfast load myjfs myjfs.json ... --encrypt-rsa-key private.pem --encrypt-key myjfs.key

To undo this before anything was written, run `holdfast destroy myjfs --keep-objects`.

The dump may be compressed with zstd or gzip, or come from standard input (-). A large one is sorted in $TMPDIR, or
else in /var/tmp. Only one of `juicefs dump --binary` needs memory for all its files.

Exit codes: 0 the volume exists and is sound; 1 failed, or it has problems; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES, override_usage = "holdfast load [OPTIONS] --bucket <URL> [META] <FILE>")]
pub struct Args {
    /// META [default: $HOLDFAST_META], and the dump of `holdfast dump` or `juicefs dump`; - for standard input
    #[arg(value_name = "META> <FILE", num_args = 1..=2, required = true)]
    words: Vec<String>,
    #[command(flatten)]
    tls: TlsFlags,
    #[command(flatten)]
    place: BucketFlags,
    #[command(flatten)]
    keys: KeyFlags,
    /// Load the volume even if files lack objects; `holdfast fsck` names them
    #[arg(long)]
    incomplete: bool,
    /// Do not ask whether the old volume is still in use
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, clap::Args)]
struct KeyFlags {
    /// For an encrypted volume of JuiceFS: its RSA key (PEM), with the passphrase in $JFS_RSA_PASSPHRASE; needs openssl
    #[arg(long, value_name = "FILE")]
    encrypt_rsa_key: Option<PathBuf>,
    /// File with the key of an encrypted volume. With --encrypt-rsa-key: a new one, of `holdfast cert sealing-key`
    #[arg(long, value_name = "FILE", env = KEY_VARIABLE)]
    encrypt_key: Option<PathBuf>,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (meta, file) = split(&args.words);
    let (url, config) = ClusterFlags { meta, tls: args.tls.clone() }.load()?;
    let name = url.volume()?;
    let KeyFlags { encrypt_rsa_key, encrypt_key } = &args.keys;
    let bucket = args.place.options();
    let options = Options {
        file: file.into(),
        storage: bucket.storage(&args.output)?,
        keys: Keys { encrypt_rsa_key: encrypt_rsa_key.clone(), encrypt_key: encrypt_key.clone() },
        incomplete: args.incomplete,
        is_confirmed: args.yes,
    };
    block_on(boxed::load(config.clone(), name, &options, &bucket.url, &args.output))?;
    args.output.change(true, json!({ "volume": name }), "");
    super::unprotected::warn(config, name);
    Ok(ExitCode::SUCCESS)
}
