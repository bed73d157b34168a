//! `holdfast destroy`: deletes a volume and all its objects, or the volume alone.

use super::volume::{REQUESTS_MAX, bar, object_error, spinner};
use super::{ClusterFlags, block_on, print_line, same_objects};
use crate::error::ClientError;
use crate::meta::MetaClient;
use crate::meta::upkeep::Upkeep;
use crate::object::{self, DELETE_ALL_MAX, keys};
use futures::{StreamExt, TryStreamExt};
use holdfast_proto::pb;
use std::io::{BufRead, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

const EXAMPLES: &str = "\
Refused while the volume is mounted anywhere. The volume's backups stay in the bucket (backup-VOLUME), but they are
useless without its objects.

With --keep-objects, only the cluster forgets the volume. Use it to undo `holdfast load`: then the volume that the dump
came from still has its data, except for files that were removed or overwritten here.

Examples:
  holdfast destroy photos                       # asks for the name again
  holdfast destroy photos --confirm photos      # for scripts
  holdfast destroy myjfs --keep-objects         # after a trial, to go on with JuiceFS

Exit codes: 0 deleted, 1 failed, 2 wrong usage.";

const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Delete the volume only if it has this UUID, which `holdfast status` shows
    #[arg(value_name = "UUID")]
    uuid: Option<String>,
    /// Confirm with the volume's name, instead of a question
    #[arg(long, value_name = "VOLUME")]
    confirm: Option<String>,
    /// Keep all objects in the bucket
    #[arg(long)]
    keep_objects: bool,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?;
    block_on(async {
        let meta = MetaClient::connect(config.clone()).await?;
        let there = meta.volume(name).await?;
        let settings = there.settings.unwrap_or_default();
        check_uuid(&settings, args.uuid.as_deref())?;
        if !args.keep_objects {
            same_objects::refuse(&meta, &settings, "destroy one of them with --keep-objects").await?;
        }
        check_name(name, there.used_inodes, args)?;
        let prefix = keys::volume_prefix(&settings);
        let storage = settings.storage.unwrap_or_default();
        let store = if args.keep_objects { None } else { Some(object::open(&storage, &prefix)?) };
        let upkeep = Upkeep { config, volume: settings.id, patience: PATIENCE };
        upkeep.remove_volume(name, &settings.uuid).await?;
        let Some(store) = store else {
            print_line(&format!("volume \"{name}\" is gone; its objects stay in {} below {prefix}", storage.url));
            return Ok(ExitCode::SUCCESS);
        };

        let waiting = spinner("listing objects");
        // The cluster has forgotten these objects, so the message must say where they are.
        let left = |error| {
            ClientError::Failed(format!(
                "the volume is gone, but its objects are left in {} below {prefix}: delete them there ({error})",
                storage.url
            ))
        };
        let listed = store.list("").await.map_err(|error| left(object_error(error)))?;
        waiting.finish_and_clear();
        let progress = bar("deleting objects", listed.len() as u64);
        let names: Vec<String> = listed.iter().map(|(key, _)| key.clone()).collect();
        let deletions = futures::stream::iter(names.chunks(DELETE_ALL_MAX)).map(async |names| {
            store.delete_all(names).await?;
            Ok(names.len() as u64)
        });
        let counted = deletions.buffer_unordered(REQUESTS_MAX).inspect_ok(|count| progress.inc(*count));
        let counted = counted.try_for_each(async |_| Ok(()));
        counted.await.map_err(|error| left(object_error(error)))?;
        progress.finish_and_clear();
        print_line(&format!("volume \"{name}\" is gone, with {} objects", listed.len()));
        Ok(ExitCode::SUCCESS)
    })
}

/// JuiceFS wants the UUID of a volume, and then asks all the same.
fn check_uuid(settings: &pb::VolumeSettings, typed: Option<&str>) -> Result<(), ClientError> {
    let own: String = settings.uuid.iter().map(|byte| format!("{byte:02x}")).collect();
    match typed.filter(|typed| !typed.replace('-', "").eq_ignore_ascii_case(&own)) {
        None => Ok(()),
        Some(typed) => Err(ClientError::Usage(format!(
            "nothing was changed: the volume's UUID is not {typed}; see `holdfast status`, or write --confirm {} instead",
            settings.name
        ))),
    }
}

fn check_name(name: &str, files: u64, args: &Args) -> Result<(), ClientError> {
    let mut typed = String::new();
    let said = match args.confirm.as_deref() {
        Some(confirmed) => confirmed,
        None if !std::io::stdin().is_terminal() => {
            return Err(ClientError::Usage(format!("there is no terminal to ask on: confirm with --confirm {name}")));
        }
        None => {
            let what = if args.keep_objects { "forget them, and keep their objects" } else { "delete them for good" };
            eprint!("volume \"{name}\" has {files} files and directories. To {what}, type its name: ");
            let _ = std::io::stderr().flush();
            // No answer is a wrong name.
            let _ = std::io::stdin().lock().read_line(&mut typed);
            typed.trim()
        }
    };
    if said == name {
        return Ok(());
    }
    Err(ClientError::Failed(format!("nothing was changed: \"{said}\" is not the volume's name")))
}
