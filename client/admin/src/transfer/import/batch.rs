//! Imports one batch of objects: completes what the listing says, asks what is at their paths, decides, and sends the
//! changes. The result does not depend on the order of the listing.

use super::decide::{self, BLOCKED, Fate, IS_DIRECTORY};
use super::metadata::{self, Item};
use super::probe;
use super::run::{Access, LOOKS_MAX, Run};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_blocks::object::source::Entry;
use holdfast_blocks::object::source::pages::ARCHIVED;
use holdfast_common::error::ClientError;
use holdfast_proto::import::check_key;
use holdfast_proto::limits::IMPORTS_MAX;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet};

pub async fn import(run: &Run<'_>, entries: Vec<Entry>) -> Result<(), ClientError> {
    let is_object = |entry: &Entry| !entry.key.ends_with(b"/") && (entry.size > 0 || entry.obstacle.is_none());
    run.has_objects.update(|has| has || entries.iter().any(is_object));
    let completed = stream::iter(entries).map(|entry| complete(run, entry)).buffered(LOOKS_MAX);
    let mut items: Vec<Item> = completed.try_collect::<Vec<_>>().await?.into_iter().flatten().collect();
    let mut blocked = place(run, &items).await?;
    if !blocked.is_empty() && run.watched.source.is_bucket() {
        make_way(run, &blocked).await?;
        items.retain(|item| blocked.contains(&item.entry.key));
        blocked = place(run, &items).await?;
    }
    blocked.iter().for_each(|key| run.count(key, 0, BLOCKED));
    Ok(())
}

/// Asks the source what its listing does not say. None: the object is gone by now, or is counted as skipped.
async fn complete(run: &Run<'_>, mut entry: Entry) -> Result<Option<Item>, ClientError> {
    // A restored object keeps the storage class of its archive.
    if entry.obstacle == Some(ARCHIVED) && check_key(&entry.key).is_ok() {
        let is_restored = entry.size > 0 && probe::sample(run.watched, &entry).await? == Ok(true);
        entry.obstacle = entry.obstacle.filter(|_| !is_restored && entry.size > 0);
        run.restored.update(|count| count + u64::from(is_restored));
    }
    let item = match decide::obstacle(&entry) {
        None => metadata::describe(run, entry).await?,
        Some(_) => Some(Item { entry, posix: Default::default() }),
    };
    let skip = |entry: &Entry| decide::obstacle(entry).inspect(|why| run.count(&entry.key, 0, Fate::Skipped(why)));
    Ok(item.filter(|item| skip(&item.entry).is_none()))
}

/// Returns the keys that a file is in the way of. All other items are counted.
async fn place(run: &Run<'_>, items: &[Item]) -> Result<BTreeSet<Bytes>, ClientError> {
    metadata::make_directories(run, items).await?;
    let occupants = run.occupants(items.iter().map(|item| item.entry.key.clone()).collect()).await?;
    let (mut changes, mut blocked) = (BTreeMap::<(bool, Access), Vec<_>>::new(), BTreeSet::new());
    for (item, occupant) in items.iter().zip(occupants) {
        let Entry { key, size, version, modified, .. } = item.entry.clone();
        run.note_listed(occupant.attr.map_or(0, |attr| attr.ino));
        match decide::decide(&item.entry, &occupant, run.source_id) {
            BLOCKED => _ = blocked.insert(key),
            _ if item.posix.is_link => metadata::link(run, item, &occupant).await?,
            Fate::New | Fate::Changed => {
                let replaces = decide::untouched(&occupant, run.source_id, &key);
                // The new file takes owner and mode from the old one.
                metadata::follow_access(run, item, &occupant).await?;
                let (slice_id, modified) = (run.slice_ids(size)?, Some(modified));
                let object = pb::ImportedObject { key, version, size, modified, slice_id, replaces, is_gone: false };
                changes.entry((object.key.ends_with(b"/"), item.access(run))).or_default().push(object);
            }
            Fate::Unchanged
                if metadata::adopt_access(run, item, &occupant).await?
                    || metadata::close_as_source(run, item, &occupant).await? =>
            {
                run.count(&key, 0, Fate::Changed);
            }
            fate => run.count(&key, size, fate),
        }
    }
    for ((_, access), objects) in changes {
        blocked.extend(run.send(&objects, access).await?);
    }
    Ok(blocked)
}

/// A listing without order may name `a` long before `a/b`. The directory gets the name all the same: this removes
/// imported files in its way that are empty, or that this run has made.
async fn make_way(run: &Run<'_>, keys: &BTreeSet<Bytes>) -> Result<(), ClientError> {
    let _alone = run.changing.write().await;
    let above =
        |key: &Bytes| (0..key.len()).filter(|at| key[*at] == b'/').map(|at| key.slice(..at)).collect::<Vec<_>>();
    let names: Vec<Bytes> = keys.iter().flat_map(above).collect::<BTreeSet<_>>().into_iter().collect();
    for names in names.chunks(IMPORTS_MAX) {
        for (key, file) in names.iter().zip(run.occupants(names.to_vec()).await?) {
            let (replaces, attr) = (decide::untouched(&file, run.source_id, key), file.attr.unwrap_or_default());
            let is_new = run.made.borrow().contains(attr.ino);
            if replaces.is_none() || !(is_new || attr.size == 0) {
                continue;
            }
            let removal = pb::ImportedObject { key: key.clone(), replaces, is_gone: true, ..Default::default() };
            if run.apply(&[removal], run.usual_access(key)).await?[0].errno == 0 && is_new {
                let mut report = run.report.get();
                (report.new, report.bytes) = (report.new - 1, report.bytes.saturating_sub(attr.size));
                run.report.set(report);
                run.count(key, attr.size, IS_DIRECTORY);
            }
        }
    }
    Ok(())
}
