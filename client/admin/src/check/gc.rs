//! Counts the objects that nothing needs, and deletes them.
//!
//! They are left by clients that were killed or lost their session after an upload, before the commit. An object is
//! garbage when all of this is true:
//! - No file names its slice.
//! - The slice is not listed as deleted. Mounts delete the objects of those slices.
//! - The session that numbered the slice has ended. So nothing can name the slice any more.
//! - The volume owns it. A loaded volume has written it, or has adopted all objects (load/owners.rs).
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

use crate::backup::store::{Backup, Backups, SESSIONS_SKIPPED};
use crate::inspection::Inspection;
use crate::load::owners::Authors;
use crate::objects::listing::{Listing, REQUESTS_MAX, StoredBlock};
use crate::objects::sharing;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::BlockError;
use holdfast_blocks::Bucket;
use holdfast_blocks::object::ObjectError;
use holdfast_common::error::ClientError;
use holdfast_daemon::key_ring::KeyRing;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::ownership::{OWNS, Ownership};
use holdfast_proto::{pb, slice_id};
use std::collections::BTreeSet;

/// Number and size of some objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub objects: u64,
    pub bytes: u64,
}

impl Tally {
    fn of<'a>(objects: impl IntoIterator<Item = &'a StoredBlock>) -> Tally {
        objects.into_iter().fold(Tally::default(), |sum, object| Tally {
            objects: sum.objects + 1,
            bytes: sum.bytes + u64::from(object.size),
        })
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
    pub foreign: Vec<String>,
}

/// Lets a loaded volume own all objects below its prefix, for good.
///
/// # Errors
/// Another volume has the same objects, or the cluster does not answer.
pub async fn adopt(volume: &mut Inspection<'_>) -> Result<(), ClientError> {
    if Ownership::of(&volume.settings, volume.meta.session()) == Ownership::ALL {
        return Ok(());
    }
    sharing::refuse(&volume.meta, &volume.settings, "see `holdfast destroy --help`").await?;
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

/// Counts the objects by kind. With `delete`, deletes the leaked ones.
///
/// # Errors
/// The cluster or the store does not answer, or it is not safe to delete.
pub async fn collect(volume: &Inspection<'_>, delete: bool) -> Result<Report, ClientError> {
    let listing = volume.list().await?;
    let (unnamed, pending) = unnamed(volume, &listing).await?;
    let authors = Authors::of(volume).await?;
    let (unnamed, of_others): (Vec<u64>, Vec<u64>) = unnamed.into_iter().partition(|id| authors.has_written(*id));
    let waiting = volume.operator.stage("asking the leader", None);
    let garbage = volume.upkeep.garbage(&unnamed).await;
    drop(waiting);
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
    let for_backups = sessions_of_backups(volume).await?;
    let (kept, garbage): (Vec<u64>, _) = garbage.into_iter().partition(|id| slice_id::session(*id) < for_backups);
    report.for_backups = Tally::of(kept.iter().flat_map(|id| listing.of(*id)));
    let listed: Vec<StoredBlock> = garbage.iter().flat_map(|id| listing.of(*id)).copied().collect();
    report.foreign = listing.foreign;
    let leaked = each(volume, "looking at objects", listed, is_there).await?;
    report.leaked = Tally::of(&leaked);
    if delete && !leaked.is_empty() {
        // A slice that damage has lost looks like garbage.
        if volume.compare_nodes("deleted").await? > 0 {
            return Err(ClientError::Failed(
                "nothing is deleted: the metadata has problems; run `holdfast fsck` first".to_owned(),
            ));
        }
        sharing::refuse(&volume.meta, &volume.settings, "see `holdfast destroy --help`").await?;
        report.deleted = Tally::of(&each(volume, "deleting objects", leaked, remove).await?);
    }
    Ok(report)
}

/// Slices that have objects, but were neither found in a file nor are listed as deleted; and those that are listed.
/// Only a first guess, because the pages of metadata are of different moments.
pub(crate) async fn unnamed(volume: &Inspection<'_>, listing: &Listing) -> Result<(Vec<u64>, Vec<u64>), ClientError> {
    let mut ids = listing.slice_ids();
    let mut is_named = vec![false; ids.len()];
    let waiting = volume.operator.stage("reading metadata", None);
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
    drop(waiting);
    let mut named = is_named.into_iter();
    ids.retain(|id| !named.next().unwrap_or(true) && !pending.contains(id));
    Ok((ids, pending.into_iter().collect()))
}

/// Backups from before a restoration may need slices of all sessions below this number. 0 if there are none.
async fn sessions_of_backups(volume: &Inspection<'_>) -> Result<u64, ClientError> {
    let newest = volume.meta.session();
    if newest < SESSIONS_SKIPPED / 2 {
        // No volume of this cluster was ever restored.
        return Ok(0);
    }
    let name = &volume.settings.name;
    let storage = volume.meta.volume(name).await?.settings.and_then(|settings| settings.storage).unwrap_or_default();
    let backups = Backups::open(&storage, name, KeyRing::default())?;
    backups.prepare().await?;
    let all = backups.list().await?;
    let older = all.iter().filter(|backup| backup.is_before_restore(newest));
    Ok(older.map(Backup::session_after_restore).max().unwrap_or(0))
}

async fn deleted_slices(volume: &Inspection<'_>) -> Result<BTreeSet<u64>, ClientError> {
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
    volume: &Inspection<'_>,
    what: &'static str,
    objects: Vec<StoredBlock>,
    act: impl AsyncFn(&Bucket, &StoredBlock) -> Result<bool, ObjectError>,
) -> Result<Vec<StoredBlock>, ClientError> {
    let progress = volume.operator.stage(what, Some(objects.len() as u64));
    let (progress, act) = (&progress, &act);
    let acts = futures::stream::iter(objects).map(|object| async move {
        let done = act(&volume.bucket, &object).await;
        progress.advance(1);
        done.map(|done| done.then_some(object))
    });
    let done: Result<Vec<_>, ObjectError> = acts.buffer_unordered(REQUESTS_MAX).try_collect().await;
    Ok(done?.into_iter().flatten().collect())
}

async fn is_there(bucket: &Bucket, object: &StoredBlock) -> Result<bool, ObjectError> {
    match bucket.size(object.name).await {
        Ok(_) => Ok(true),
        Err(BlockError::Flawed(..)) => Ok(false),
        Err(BlockError::Store(error)) => Err(error),
    }
}

async fn remove(bucket: &Bucket, object: &StoredBlock) -> Result<bool, ObjectError> {
    crash_point(Point::GcDelete);
    bucket.delete(object.name).await?;
    crash_point(Point::GcDeleted);
    Ok(true)
}
