//! Counts the objects that nothing needs, and deletes them.
//!
//! They are left by clients that were killed or lost their session after an upload, before the commit. An object is
//! garbage when all of this is true:
//! - No file names its slice.
//! - The slice is not listed as deleted. Mounts delete the objects of those slices.
//! - The session that numbered the slice has ended. So nothing can name the slice any more.
//! - The volume owns it. A loaded volume has written it, or has adopted all objects (load/owners.rs).
//! - The bucket names this cluster as the only owner of the prefix, and the volume inherits no objects any more.
//!
//! The leader decides this at one state (rules/src/query/upkeep.rs), for slices that are in the list of objects but
//! were not found in the metadata. Garbage stays garbage for ever. So clients may write meanwhile, and the list may be
//! old.
//! Backups from before a restoration or a recovery may need objects that the metadata does not know. Those are not
//! deleted as long as there is such a backup.
//!
//! The objects and the slices are sorted on the disk, and merged. The leader is asked about a million at a time.
//! The store is asked for each object, because those of files that were just removed may be gone already.
//!
//! Nothing is deleted while the metadata has problems or the nodes differ: damage can make data look like garbage.
//! Deleting is idempotent, so it can be interrupted and repeated.

use super::mentions::{Mention, Mentions};
use crate::spill::Spill;
use crate::transfer::load::owners::{self, Authors};
use crate::volume::catalog::Catalog;
use crate::volume::inspection::Inspection;
use crate::volume::objects::listing::{REQUESTS_MAX, StoredBlock, list_with_true_sizes};
use crate::volume::objects::sharing;
use crate::volume::records::Record;
use crate::volume::waiting;
use futures::{StreamExt, TryStreamExt};
use holdfast_backups::store::{Backup, Backups};
use holdfast_blocks::{BlockError, Bucket, Listed};
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_meta::MetaApi;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::limits::GARBAGE_SLICES_MAX;
use holdfast_proto::ownership::SESSIONS_SKIPPED;
use holdfast_proto::ownership::{OWNS, Ownership};
use holdfast_proto::{pb, slice_id};
use holdfast_volume::layers::claims;
use holdfast_volume::layers::owner::{Guard, Permit};
use holdfast_volume::layers::reservations;

/// Names that are not Holdfast's, in a report. All are counted.
const FOREIGN_MAX: usize = 10_000;

/// Number and size of some objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub objects: u64,
    pub bytes: u64,
}

impl Tally {
    fn add(&mut self, bytes: impl Into<u64>) {
        self.objects += 1;
        self.bytes += bytes.into();
    }
}

#[derive(Debug, Default)]
pub struct Report {
    pub all: Tally,
    pub pending: Tally,
    pub uncommitted: Tally,
    pub for_backups: Tally,
    pub of_others: Tally,
    pub leaked: Tally,
    pub deleted: Tally,
    pub foreign_count: u64,
    pub foreign_bytes: u64,
    /// Of all objects, as they are in the store. The tallies count blocks as if they were plain.
    pub true_bytes: u64,
    /// Only the first ones.
    pub foreign: Vec<String>,
}

/// Lets a loaded, restored or recovered volume own all objects below its prefix, for good. `is_confirmed`: also if it
/// came from the dump of one directory.
///
/// # Errors
/// Another volume has the same objects, or the cluster does not answer.
pub async fn adopt(volume: &mut Inspection<'_>, is_confirmed: bool) -> Result<(), ClientError> {
    if is_part(&volume.settings) && !is_confirmed {
        return Err(ClientError::Failed(format!(
            "nothing was changed: this volume may have only one directory of the dumped volume, and the files of all \
             others would lose their data: if nobody needs them, add --confirm {}",
            volume.settings.name
        )));
    }
    if Ownership::of(&volume.settings, volume.meta.session()) != Ownership::ALL {
        own_all(volume).await?;
    }
    if volume.meta.volume(&volume.settings.name).await?.custody.is_some() {
        let op = pb::NoteCustodyOp { volume: volume.settings.id, adopts: true, ..Default::default() };
        volume.meta.mutate_unbound(op).await?;
    }
    adopt_sessions(volume).await
}

/// Makes the sessions of other clusters count as ended, such as those of a test restore. Their numbers are then never
/// used here, so their objects stay garbage.
async fn adopt_sessions(volume: &Inspection<'_>) -> Result<(), ClientError> {
    let guard = guard_of(volume);
    let catalog = catalog_of(volume);
    catalog.look_for_copies(&guard).await?;
    if guard.check().await?.is_err() {
        return Ok(());
    }
    let mut last = 0;
    let note = |object: &Listed| {
        if let Listed::Block(name, _) = object {
            last = owners::later(last, slice_id::session(name.slice_id));
        }
    };
    volume.list(note).await?;
    let mut next_session = catalog.fetch().await?.unwrap_or_default().next_session;
    if last >= next_session {
        next_session = owners::later(last + 1, last + reservations::gap());
        catalog.send(pb::CatalogOp { next_session, ..Default::default() }).await?;
    }
    catalog.update(&|catalog, _| catalog.adopted_before = next_session).await.map(drop)
}

fn catalog_of<'a>(volume: &'a Inspection<'_>) -> Catalog<'a> {
    Catalog { meta: &volume.meta, settings: &volume.settings }
}

fn guard_of(volume: &Inspection<'_>) -> Guard {
    Guard::new(volume.meta.clone(), &volume.settings, volume.bucket.objects().clone())
}

fn is_part(settings: &pb::VolumeSettings) -> bool {
    claims::directory(settings) != claims::DIRECTORY
}

async fn own_all(volume: &mut Inspection<'_>) -> Result<(), ClientError> {
    let was_part = is_part(&volume.settings);
    sharing::refuse(&volume.meta, &volume.settings, "see `holdfast destroy --help`").await?;
    let name = volume.settings.name.clone();
    let mut storage = volume.meta.volume(&name).await?.settings.and_then(|known| known.storage).unwrap_or_default();
    storage.options.insert(OWNS.to_owned(), Ownership::ALL.to_string());
    volume
        .meta
        .mutate_unbound(pb::ConfigVolumeOp { name, storage: Some(storage.clone()), ..Default::default() })
        .await?;
    volume.settings.storage = Some(storage);
    if was_part {
        let _standing = guard_of(volume).take().await?;
    }
    Ok(())
}

/// Counts the objects by kind. With `delete`, deletes the leaked ones.
///
/// # Errors
/// The cluster or the store does not answer, or it is not safe to delete.
pub async fn collect(volume: &Inspection<'_>, delete: bool) -> Result<Report, ClientError> {
    let guard = guard_of(volume);
    if delete {
        catalog_of(volume).look_for_copies(&guard).await?;
        guard.permit().await?;
    }
    let (for_backups, mut report) = (sessions_of_backups(volume).await?, Report::default());
    let see = |object: &Listed, true_size| count(&mut report, object, true_size);
    let blocks = list_with_true_sizes(&volume.bucket, volume.operator, see).await?;
    report.foreign.sort();
    let mut garbage = garbage(volume, blocks, &mut report).await?.sorted()?;
    let mut unneeded = Spill::default();
    while let Some(object) = garbage.next().await? {
        match slice_id::session(object.name.slice_id) < for_backups {
            true => report.for_backups.add(object.size),
            false => unneeded.push(object)?,
        }
    }
    drop(garbage);
    let mut leaked = Spill::default();
    report.leaked = each(volume, "looking at objects", unneeded, is_there, |object| leaked.push(object)).await?;
    if delete && leaked.count() > 0 {
        // A slice that damage has lost looks like garbage.
        if volume.compare_nodes("deleted").await? > 0 {
            return Err(ClientError::Failed(
                "nothing is deleted: the metadata has problems; run `holdfast fsck` first".to_owned(),
            ));
        }
        sharing::refuse(&volume.meta, &volume.settings, "see `holdfast destroy --help`").await?;
        let remove = async |bucket: &Bucket, object: &StoredBlock| remove(bucket, object, &guard.permit().await?).await;
        report.deleted = each(volume, "deleting objects", leaked, remove, |_| Ok(())).await?;
    }
    Ok(report)
}

fn count(report: &mut Report, object: &Listed, true_size: u64) {
    let (Listed::Block(_, size) | Listed::Other(_, size)) = object;
    report.all.add(*size);
    report.true_bytes += true_size;
    if let Listed::Other(key, _) = object {
        report.foreign_count += 1;
        report.foreign_bytes += size;
        report.foreign.extend((report.foreign.len() < FOREIGN_MAX).then(|| key.clone()));
    }
}

/// The blocks that the leader calls garbage. The others are counted in the report.
async fn garbage(
    volume: &Inspection<'_>,
    blocks: Spill<StoredBlock>,
    report: &mut Report,
) -> Result<Spill<StoredBlock>, ClientError> {
    let (count, mut blocks) = (blocks.count(), blocks.sorted()?);
    let (mut mentions, authors) = (Mentions::read(volume).await?, Authors::of(volume).await?);
    let custody = volume.meta.volume(&volume.settings.name).await?.custody.unwrap_or_default();
    // Then another cluster may write objects with any session number.
    let is_shared = custody.inherits_until != 0 || !custody.doubt.is_empty();
    let (progress, mut unnamed) = (volume.operator.stage("comparing objects", Some(count)), Spill::default());
    while let Some(page) = blocks.page().await? {
        progress.advance(page.len() as u64);
        for object in page {
            match mentions.of(object.name.slice_id).await? {
                Some(Mention::Shown) => {}
                Some(Mention::Deleted) => report.pending.add(object.size),
                None if !is_shared && authors.has_written(object.name.slice_id) => unnamed.push(object)?,
                None => report.of_others.add(object.size),
            }
        }
    }
    drop((progress, blocks, mentions));
    waiting::scan(&volume.upkeep, volume.operator, "asking the leader", judge(volume, unnamed, report)).await
}

/// Each question costs the leader a scan of all slices, so it is as large as it may be.
async fn judge(
    volume: &Inspection<'_>,
    unnamed: Spill<StoredBlock>,
    report: &mut Report,
) -> Result<Spill<StoredBlock>, ClientError> {
    let (mut unnamed, mut garbage) = (unnamed.sorted()?, Spill::default());
    while unnamed.peek().is_some() {
        let mut asked = Vec::new();
        while asked.len() < GARBAGE_SLICES_MAX
            && let Some(object) = unnamed.next().await?
        {
            asked.push(object);
        }
        let mut ids: Vec<u64> = asked.iter().map(|object| object.name.slice_id).collect();
        ids.dedup();
        ids = volume.upkeep.garbage(&ids).await?;
        ids.sort_unstable();
        for object in asked {
            match ids.binary_search(&object.name.slice_id) {
                Ok(_) => garbage.push(object)?,
                Err(_) => report.uncommitted.add(object.size),
            }
        }
    }
    Ok(garbage)
}

/// Backups of another history may need slices of all sessions below this number. 0 if there are none.
async fn sessions_of_backups(volume: &Inspection<'_>) -> Result<u64, ClientError> {
    let (newest, name) = (volume.meta.session(), &volume.settings.name);
    let status = volume.meta.volume(name).await?;
    let known = catalog_of(volume).fetch().await?;
    let has_entries = known.iter().flat_map(|known| &known.catalog).any(|catalog| !catalog.backups.is_empty());
    if newest < SESSIONS_SKIPPED / 2 && status.backed_up.is_none() && !has_entries {
        // This cluster has never restored a volume, nor backed this one up.
        return Ok(0);
    }
    let storage = status.settings.and_then(|settings| settings.storage).unwrap_or_default();
    let backups = Backups::open(&storage, name, KeyRing::default())?;
    backups.prepare(&volume.settings).await?;
    let contents = catalog_of(volume).read_primary(&backups).await?;
    let next_session = catalog_of(volume).fetch().await?.map_or(newest + 1, |known| known.next_session);
    // Versions before 0.6 record no history.
    let is_foreign = |record: &&Record| {
        !record.is_own
            && (record.is_lost()
                || !record.stored.history.cluster.is_empty()
                || record.stored.backup.is_of_another_history(newest + 1))
    };
    let of_volume = contents.records.iter().filter(is_foreign).map(|record| &record.stored.backup);
    // A namesake in another cluster may be ahead. One from before a load has the same objects.
    let uuid = Backup::of(&volume.settings, 0).uuid;
    let all = contents.survey.stored.iter().map(|stored| &stored.backup);
    let is_other = |backup: &&Backup| {
        if backup.uuid == uuid { backup.next_session > next_session } else { backup.is_before_restore(newest) }
    };
    let others = of_volume.chain(all.filter(is_other));
    // The changes of a backup may know any session before the last skip.
    let before_skip = next_session.saturating_sub(SESSIONS_SKIPPED / 2);
    Ok(others.map(|backup| backup.session_after_restore().max(before_skip)).max().unwrap_or(0))
}

/// Calls `act` for many objects at once. Counts those for which it returned true, and gives them to `keep`.
async fn each(
    volume: &Inspection<'_>,
    what: &'static str,
    objects: Spill<StoredBlock>,
    act: impl AsyncFn(&Bucket, &StoredBlock) -> Result<bool, ClientError>,
    mut keep: impl FnMut(StoredBlock) -> Result<(), ClientError>,
) -> Result<Tally, ClientError> {
    let progress = volume.operator.stage(what, Some(objects.count()));
    let (mut objects, mut tally, act) = (objects.sorted()?, Tally::default(), &act);
    while let Some(page) = objects.page().await? {
        let one = |object| async move { act(&volume.bucket, &object).await.map(|is_done| (object, is_done)) };
        let mut acts = futures::stream::iter(page).map(one).buffer_unordered(REQUESTS_MAX);
        while let Some((object, is_done)) = acts.try_next().await? {
            progress.advance(1);
            if is_done {
                tally.add(object.size);
                keep(object)?;
            }
        }
    }
    Ok(tally)
}

async fn is_there(bucket: &Bucket, object: &StoredBlock) -> Result<bool, ClientError> {
    match bucket.size(object.name).await {
        Ok(_) => Ok(true),
        Err(BlockError::Flawed(..)) => Ok(false),
        Err(BlockError::Store(error)) => Err(error.into()),
    }
}

async fn remove(bucket: &Bucket, object: &StoredBlock, _: &Permit) -> Result<bool, ClientError> {
    crash_point(Point::GcDelete);
    bucket.delete(object.name).await?;
    crash_point(Point::GcDeleted);
    Ok(true)
}
