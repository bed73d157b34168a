//! `holdfast restore`: makes a volume from a backup in its bucket.

use crate::cli::flags::backup_key::KeyFlag;
use crate::cli::flags::store::BucketFlags;
use crate::cli::output::Output;
use crate::cli::stop::Stop;
use crate::cli::{ClusterFlags, block_on, directory};
use holdfast_admin::boxed;
use holdfast_admin::restore::Request;
use holdfast_admin::time;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
To get back what was deleted or overwritten in a volume that is in use, make a second volume of an earlier state. Mount
it, and copy the files from there. The first volume is not touched. When you are done, `holdfast destroy` deletes the
second one.

  holdfast restore photos --as photos-monday --at '2026-12-14 18:00' --path /trips/rome

The second volume gets copies of all objects that it needs. The store makes them by itself. They take space, except with
--storage file.

If the metadata nodes are lost, or the volume is, name its bucket. Start a new cluster if you need one (`holdfast
setup`). What was written after the backup is lost; `holdfast gc` finds its objects. The cluster becomes the owner of
the objects, and deletes none of them for a week. See `holdfast owner --help`.

  holdfast restore photos --storage s3 --bucket s3://my-bucket --region eu-west-1
  holdfast restore photos --storage file --bucket /srv/objects --at 2026-12-17T21:00:00Z --yes

A time without an offset is local. A date alone means the beginning of the day. --at also takes
'10 minutes ago', @SECONDS, and the output of `date`. A time in a gap of the backups is refused,
and the message names the saved states before and after it.

Exit codes: 0 the volume is restored and sound; 1 failed, or the volume has problems; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("storage", |storage| storage.required_unless_present_any(["beside", "hours", "path", "bucket"]).requires("bucket")))]
#[command(mut_arg("bucket", |bucket| bucket.required(false).required_unless_present_any(["beside", "hours", "path"])))]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// JuiceFS's command of this name takes hours of the trash.
    #[arg(hide = true)]
    hours: Vec<String>,
    #[command(flatten)]
    place: Option<BucketFlags>,
    #[command(flatten)]
    key: KeyFlag,
    /// File with the key of an encrypted volume, which also opens its backups [default: $HOLDFAST_ENCRYPT_KEY]
    #[arg(long, value_name = "FILE")]
    encrypt_key: Option<PathBuf>,
    /// Restore the volume as it was at this time, e.g. '2026-12-17 21:00' or 2026-12-17T21:00:00Z [default: the newest
    /// state]
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Make a new volume of this name, and leave the old one as it is
    #[arg(long = "as", value_name = "NAME")]
    beside: Option<String>,
    /// With --as: restore only this directory or file, on a mount or from the volume's root
    #[arg(long, value_name = "PATH")]
    path: Option<PathBuf>,
    /// Restore the volume with this UUID, if the bucket has several of the name
    #[arg(long, value_name = "UUID")]
    uuid: Option<String>,
    /// Restore what the cluster with this id has backed up, if several have [default: the owner of the objects]
    #[arg(long, value_name = "ID")]
    of_cluster: Option<String>,
    /// Leave the cluster's grants, their enforcement and its revoked certificates as they are
    #[arg(long)]
    without_grants: bool,
    /// Take a plain backup although earlier ones are encrypted; whoever can write to the bucket may have forged it
    #[arg(long)]
    accept_plain: bool,
    /// Restore what is there if the backup or files lack objects; `holdfast fsck` names the files
    #[arg(long)]
    incomplete: bool,
    /// Do not ask whether another cluster still uses the volume
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    if let Some(hour) = args.hours.first() {
        return Err(ClientError::Usage(format!(
            "unexpected argument '{hour}': `holdfast untrash PATH` brings files back from the trash, and `restore --at \
             TIME` makes a volume from a backup"
        )));
    }
    let (cluster, path) = directory::resolve_path(args.cluster.clone(), args.path.as_deref())?;
    let (url, config) = cluster.load()?;
    let name = url.volume()?;
    let request = Request {
        bucket: args.place.as_ref().map(BucketFlags::options),
        key_file: args.key.backup_key.clone(),
        volume_key: KeyFile::or_variable(args.encrypt_key.as_deref()),
        at: args.at.as_deref().map(time::parse).transpose()?,
        beside: args.beside.clone(),
        incomplete: args.incomplete,
        is_confirmed: args.yes,
        path,
        without_grants: args.without_grants,
        accepts_plain: args.accept_plain,
        uuid: args.uuid.clone(),
        cluster: args.of_cluster.clone(),
    };
    block_on(boxed::restore(config, name, &request, &args.output, Box::pin(interruption())))?;
    args.output.change(true, json!({ "volume": args.beside.as_deref().unwrap_or(name) }), "");
    Ok(ExitCode::SUCCESS)
}

/// Waits for a signal. Until this is first polled, signals end the process.
async fn interruption() -> ClientError {
    match Stop::listen() {
        Ok(mut stop) => ClientError::Failed(format!("{}: nothing was restored", stop.told().await)),
        Err(error) => error,
    }
}
