//! `holdfast gc`: counts the objects that nothing needs. With `--delete`, deletes them.
//!
//! They are left by clients that were killed or lost their session after an upload, before the commit. An object is
//! garbage when all of this is true:
//! - No file names its slice.
//! - The slice is not listed as deleted. Mounts delete the objects of those slices.
//! - The session that numbered the slice has ended. So nothing can name the slice any more.
//! - The volume owns it. A loaded volume has written it, or has adopted all objects (load_owns.rs).
//!
//! The leader decides this at one state (rules/src/query/upkeep.rs), for slices that are in the list of objects but
//! were not found in the metadata. Garbage stays garbage for ever. So clients may write meanwhile, and the list may be
//! old.
//! Backups from before a restoration may need objects that the restored metadata does not know. Those are not deleted
//! as long as there is such a backup.
//!
//! The store is asked for each object, because those of files that were just removed may be gone already.
//!
//! Nothing is deleted while the metadata has problems or the nodes differ: damage can make data look like garbage.
//! Deleting is idempotent, so it can be interrupted and repeated.

use super::backups::{Backup, Backups, SESSIONS_SKIPPED};
use super::load_owns::Authors;
use super::volume::{Listed, Listing, REQUESTS_MAX, Volume, bar, spinner};
use super::{ClusterFlags, block_on, print_json, print_line, size};
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::BlockError;
use holdfast_blocks::object::ObjectError;
use holdfast_common::error::ClientError;
use holdfast_daemon::key_ring::KeyRing;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::ownership::{OWNS, Ownership};
use holdfast_proto::{pb, slice_id};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Lists all objects of the volume and reads all its slices. Needs memory for all objects. Clients may write meanwhile.
Without --delete and --adopt, nothing is changed. The output has these kinds of objects:

  pending         of removed files; mounts delete them by themselves
  not committed   uploads in progress, or of a client that died less than a minute ago
  for backups     of an older state, before the volume was restored; kept until those backups are gone
  of others       in a loaded volume: files that its dump did not have may need them; kept until --adopt
  leaked          needed by nothing; --delete deletes them

Objects with names that are not Holdfast's are never deleted. Nothing is deleted while fsck finds problems in the
metadata, or the nodes differ.

Examples (with HOLDFAST_META):
  holdfast gc
  holdfast gc --delete
  holdfast gc --adopt --delete    # after a load, if nobody needs anything of the dumped volume any more

Exit codes: 0 done, whatever was found; 1 failed; 2 wrong usage.";

/// Maximum number of foreign names to print.
const FOREIGN_SHOWN_MAX: usize = 10;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Delete leaked objects, instead of only counting them
    #[arg(long)]
    pub delete: bool,
    /// Let a loaded volume own all objects below its prefix, for good. Files that its dump did not have lose their data
    #[arg(long)]
    pub adopt: bool,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
}

/// Number and size of some objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Tally {
    objects: u64,
    bytes: u64,
}

impl Tally {
    fn of<'a>(objects: impl IntoIterator<Item = &'a Listed>) -> Tally {
        objects.into_iter().fold(Tally::default(), |sum, object| Tally {
            objects: sum.objects + 1,
            bytes: sum.bytes + u64::from(object.size),
        })
    }
}

#[derive(Debug, Default)]
struct Report {
    all: Tally,
    pending: Tally,
    uncommitted: Tally,
    for_backups: Tally,
    of_others: Tally,
    leaked: Tally,
    deleted: Tally,
    foreign: Vec<String>,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let report = block_on(async {
        let mut volume = Volume::open(&args.cluster, "gc").await?;
        let report = async {
            if args.adopt {
                adopt(&mut volume).await?;
            }
            collect(&volume, args).await
        };
        let report = report.await;
        volume.close().await;
        report
    })?;
    match args.json {
        true => print_json(&report.as_json()),
        false => print_line(&report.text(args.delete)),
    }
    Ok(ExitCode::SUCCESS)
}

async fn adopt(volume: &mut Volume) -> Result<(), ClientError> {
    if Ownership::of(&volume.settings, volume.meta.session()) == Ownership::ALL {
        return Ok(());
    }
    super::same_objects::refuse(&volume.meta, &volume.settings, "see `holdfast destroy --help`").await?;
    let name = volume.settings.name.clone();
    let mut storage = volume.meta.volume(&name).await?.settings.and_then(|known| known.storage).unwrap_or_default();
    storage.options.insert(OWNS.to_owned(), Ownership::ALL.to_string());
    volume
        .meta
        .mutate_unbound(pb::ConfigVolumeOp { name, storage: Some(storage.clone()), ..Default::default() })
        .await?;
    volume.settings.storage = Some(storage);
    Ok(())
}

async fn collect(volume: &Volume, args: &Args) -> Result<Report, ClientError> {
    let listing = volume.list().await?;
    let (unnamed, pending) = unnamed(volume, &listing).await?;
    let authors = Authors::of(volume).await?;
    let (unnamed, of_others): (Vec<u64>, Vec<u64>) = unnamed.into_iter().partition(|id| authors.has_written(*id));
    let waiting = spinner("asking the leader");
    let garbage = volume.upkeep.garbage(&unnamed).await;
    waiting.finish_and_clear();
    let garbage = garbage?;
    let is_garbage: BTreeSet<u64> = garbage.iter().copied().collect();
    let others = unnamed.iter().filter(|id| !is_garbage.contains(id)).flat_map(|id| listing.of(*id));
    let mut report = Report {
        all: Tally { objects: (listing.blocks.len() + listing.foreign.len()) as u64, bytes: listing.bytes },
        pending: Tally::of(pending.iter().flat_map(|id| listing.of(*id))),
        uncommitted: Tally::of(others),
        of_others: Tally::of(of_others.iter().flat_map(|id| listing.of(*id))),
        ..Report::default()
    };
    let for_backups = sessions_of_backups(volume, &args.cluster).await?;
    let (kept, garbage): (Vec<u64>, _) = garbage.into_iter().partition(|id| slice_id::session(*id) < for_backups);
    report.for_backups = Tally::of(kept.iter().flat_map(|id| listing.of(*id)));
    let listed: Vec<Listed> = garbage.iter().flat_map(|id| listing.of(*id)).copied().collect();
    report.foreign = listing.foreign;
    let leaked = each(volume, "looking at objects", listed, is_there).await?;
    report.leaked = Tally::of(&leaked);
    if args.delete && !leaked.is_empty() {
        // A slice that damage has lost looks like garbage.
        if volume.compare_nodes("deleted").await? > 0 {
            return Err(ClientError::Failed(
                "nothing is deleted: the metadata has problems; run `holdfast fsck` first".to_owned(),
            ));
        }
        super::same_objects::refuse(&volume.meta, &volume.settings, "see `holdfast destroy --help`").await?;
        report.deleted = Tally::of(&each(volume, "deleting objects", leaked, remove).await?);
    }
    Ok(report)
}

/// Slices that have objects, but were neither found in a file nor are listed as deleted; and those that are listed.
/// Only a first guess, because the pages of metadata are of different moments.
pub(super) async fn unnamed(volume: &Volume, listing: &Listing) -> Result<(Vec<u64>, Vec<u64>), ClientError> {
    let mut ids = listing.slice_ids();
    let mut is_named = vec![false; ids.len()];
    let waiting = spinner("reading metadata");
    let scanned = volume.each_page(async |page| {
        for slice in page.iter().filter_map(|found| found.slice.as_ref()) {
            if let Ok(at) = ids.binary_search(&slice.slice_id) {
                is_named[at] = true;
            }
        }
        Ok(())
    });
    scanned.await?;
    let pending = deleted_slices(volume).await?;
    waiting.finish_and_clear();
    let mut named = is_named.into_iter();
    ids.retain(|id| !named.next().unwrap_or(true) && !pending.contains(id));
    Ok((ids, pending.into_iter().collect()))
}

/// Backups from before a restoration may need slices of all sessions below this number. 0 if there are none.
async fn sessions_of_backups(volume: &Volume, cluster: &ClusterFlags) -> Result<u64, ClientError> {
    let (newest, (url, _)) = (volume.meta.session(), cluster.load()?);
    if newest < SESSIONS_SKIPPED / 2 {
        // No volume of this cluster was ever restored.
        return Ok(0);
    }
    let name = url.volume()?;
    let storage = volume.meta.volume(name).await?.settings.and_then(|settings| settings.storage).unwrap_or_default();
    let backups = Backups::open(&storage, name, KeyRing::default())?;
    backups.prepare().await?;
    let all = backups.list().await?;
    let older = all.iter().filter(|backup| backup.is_before_restore(newest));
    Ok(older.map(Backup::session_after_restore).max().unwrap_or(0))
}

async fn deleted_slices(volume: &Volume) -> Result<BTreeSet<u64>, ClientError> {
    let mut found = BTreeSet::new();
    loop {
        let after = found.last().copied().unwrap_or(0);
        let ask = pb::DeletedSlicesQuery { count_max: BACKGROUND_BATCH_MAX as u32, after, ..Default::default() };
        let slices = volume.meta.query(&own_creds(), ask).await?.reply.slices;
        if slices.is_empty() {
            return Ok(found);
        }
        found.extend(slices.iter().map(|slice| slice.slice_id));
    }
}

/// Calls `act` for many objects at once. Returns those for which it returned true.
async fn each(
    volume: &Volume,
    what: &'static str,
    objects: Vec<Listed>,
    act: impl AsyncFn(&Volume, &Listed) -> Result<bool, ObjectError>,
) -> Result<Vec<Listed>, ClientError> {
    let progress = bar(what, objects.len() as u64);
    let (progress, act) = (&progress, &act);
    let acts = futures::stream::iter(objects).map(|object| async move {
        let done = act(volume, &object).await;
        progress.inc(1);
        done.map(|done| done.then_some(object))
    });
    let done: Result<Vec<_>, ObjectError> = acts.buffer_unordered(REQUESTS_MAX).try_collect().await;
    progress.finish_and_clear();
    Ok(done?.into_iter().flatten().collect())
}

async fn is_there(volume: &Volume, object: &Listed) -> Result<bool, ObjectError> {
    match volume.bucket.size(object.name).await {
        Ok(_) => Ok(true),
        Err(BlockError::Flawed(..)) => Ok(false),
        Err(BlockError::Store(error)) => Err(error),
    }
}

async fn remove(volume: &Volume, object: &Listed) -> Result<bool, ObjectError> {
    crash_point(Point::GcDelete);
    volume.bucket.delete(object.name).await?;
    crash_point(Point::GcDeleted);
    Ok(true)
}

impl Report {
    fn text(&self, delete: bool) -> String {
        let row = |name: &str, tally: Tally| format!("{name:<42} {:>9} {:>11}", tally.objects, size::show(tally.bytes));
        let mut lines = vec![
            row("objects", self.all),
            row("pending: of removed files", self.pending),
            row("not committed, of live sessions", self.uncommitted),
            row("for backups from before a restore", self.for_backups),
            row("leaked", self.leaked),
        ];
        if self.of_others.objects > 0 {
            lines.push(row("of others: kept until --adopt", self.of_others));
        }
        if !self.foreign.is_empty() {
            lines.push(format!("{} names are not Holdfast's and stay:", self.foreign.len()));
            lines.extend(self.foreign.iter().take(FOREIGN_SHOWN_MAX).map(|name| format!("  {name}")));
        }
        lines.push(match (self.leaked.objects, delete) {
            (0, _) => "nothing is leaked".to_owned(),
            (_, true) => row("deleted", self.deleted),
            (_, false) => "nothing was changed; --delete deletes what is leaked".to_owned(),
        });
        lines.join("\n")
    }

    fn as_json(&self) -> Value {
        let tally = |tally: Tally| json!({ "objects": tally.objects, "bytes": tally.bytes });
        json!({
            "all": tally(self.all),
            "pending": tally(self.pending),
            "uncommitted": tally(self.uncommitted),
            "for_backups": tally(self.for_backups),
            "of_others": tally(self.of_others),
            "leaked": tally(self.leaked),
            "deleted": tally(self.deleted),
            "foreign": self.foreign,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_says_what_is_leaked_and_what_was_done() {
        let leaked = Tally { objects: 2, bytes: 5 << 20 };
        let found = Report { leaked, foreign: vec!["chunks/x".into()], ..Report::default() };
        let text = found.text(false);
        assert!(
            text.contains("--delete deletes") && text.contains("5.0 MiB") && text.contains("\n  chunks/x\n"),
            "{text}"
        );
        let done = Report { leaked, deleted: leaked, ..Report::default() }.text(true);
        assert!(done.lines().last().is_some_and(|line| line.starts_with("deleted ")), "{done}");
        assert!(Report::default().text(true).ends_with("nothing is leaked"));
        assert_eq!(found.as_json()["leaked"], json!({ "objects": 2, "bytes": 5 << 20 }));
    }
}
