//! `holdfast destroy`: deletes a volume and the objects that it owns, or the volume alone.

use super::load_owns::{self, Authors};
use super::volume::{REQUESTS_MAX, Volume, bar, bucket_of, spinner};
use super::{ClusterFlags, block_on, gc, print_line, same_objects};
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::keys;
use holdfast_blocks::object::DELETE_ALL_MAX;
use holdfast_blocks::{Bucket, Listed};
use holdfast_common::error::ClientError;
use holdfast_meta::upkeep::Upkeep;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::ownership::Ownership;
use holdfast_proto::{pb, slice_id};
use std::io::{BufRead, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

const EXAMPLES: &str = "\
Refused while the volume is mounted anywhere. The volume's backups stay in the bucket (backup-VOLUME), but they are
useless without its objects. A loaded volume leaves the objects that files outside of its dump may need; to delete those
too, run `holdfast gc --adopt` first.

With --keep-objects, only the cluster forgets the volume. Use it to undo `holdfast load`: then the volume that the dump
came from still has its data, except for files that were removed or overwritten here.

Examples:
  holdfast destroy photos                       # asks for the name again
  holdfast destroy photos --confirm photos      # for scripts
  holdfast destroy myjfs --keep-objects         # after a trial, to go on with JuiceFS

Exit codes: 0 deleted, 1 failed, 2 wrong usage.";

/// How the names of objects begin that Holdfast and JuiceFS put below a volume's prefix. A dump chooses the prefix of a
/// loaded volume, so anything else there may be somebody's own.
const OF_VOLUMES: [&str; 5] = ["chunks/", "loads/", "proof/", "meta/dump-", "juicefs_uuid"];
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
        let own = if args.keep_objects { None } else { Own::of(&args.cluster, &settings).await? };
        let prefix = keys::volume_prefix(&settings);
        let bucket = if args.keep_objects { None } else { Some(bucket_of(&settings)?) };
        let storage = settings.storage.unwrap_or_default();
        let is_loaded = storage.options.contains_key(keys::PREFIX);
        let upkeep = Upkeep { config, volume: settings.id, patience: PATIENCE };
        upkeep.remove_volume(name, &settings.uuid).await?;
        let Some(bucket) = bucket else {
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
        let store = bucket.objects();
        let listed = store.list("").await.map_err(|error| left(ClientError::from(error)))?;
        waiting.finish_and_clear();
        let mut names: Vec<String> = listed.iter().map(|(key, _)| key.clone()).collect();
        match own {
            Some(own) => own.select(&bucket, &mut names),
            None if is_loaded => names.retain(|name| OF_VOLUMES.iter().any(|begin| name.starts_with(begin))),
            None => {}
        }
        let progress = bar("deleting objects", names.len() as u64);
        let deletions = futures::stream::iter(names.chunks(DELETE_ALL_MAX)).map(async |names| {
            store.delete_all(names).await?;
            Ok::<_, ClientError>(names.len() as u64)
        });
        let counted = deletions.buffer_unordered(REQUESTS_MAX).inspect_ok(|count| progress.inc(*count));
        let counted = counted.try_for_each(async |_| Ok(()));
        counted.await.map_err(left)?;
        progress.finish_and_clear();
        print_line(&format!("volume \"{name}\" is gone, with {} objects", names.len()));
        if let kept @ 1.. = listed.len() - names.len() {
            print_line(&format!("{kept} objects stay in {} below {prefix}: other files may need them", storage.url));
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// The objects of a loaded volume that does not own all of them.
struct Own {
    authors: Authors,
    /// Later sessions belong to another cluster.
    last_session: u64,
    /// Slices of the dump that the volume owns, in order.
    named: Vec<u64>,
}

impl Own {
    /// None: the volume owns all objects.
    async fn of(cluster: &ClusterFlags, settings: &pb::VolumeSettings) -> Result<Option<Own>, ClientError> {
        if Ownership::of(settings, 0) == Ownership::ALL {
            return Ok(None);
        }
        let volume = Volume::open(cluster, "destroy").await?;
        let own = Own::read(&volume).await;
        volume.close().await;
        own.map(Some)
    }

    async fn read(volume: &Volume) -> Result<Own, ClientError> {
        let (authors, mut named) = (Authors::of(volume).await?, Vec::new());
        if authors.owns.has_named {
            let listing = volume.list().await?;
            let (unnamed, _) = gc::unnamed(volume, &listing).await?;
            named = listing.slice_ids();
            named.retain(|id| unnamed.binary_search(id).is_err());
        }
        Ok(Own { authors, last_session: volume.meta.session(), named })
    }

    /// Keeps the volume's own objects in a list.
    fn select(&self, bucket: &Bucket, names: &mut Vec<String>) {
        let has_written = |id| self.authors.has_written(id) && slice_id::session(id) <= self.last_session;
        let is_own = |id| has_written(id) || self.named.binary_search(&id).is_ok();
        let record = load_owns::record_key(self.authors.owns.first_session);
        names.retain(|name| match bucket.recognise(name.clone(), 0) {
            Listed::Block(block, _) => is_own(block.slice_id),
            Listed::Other(key, _) => key == record,
        });
    }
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
