//! `--delete`: removes imported files whose objects are gone. A listing is not of one moment, so the source is asked
//! for each object that it has not listed.

use super::choice::Closed;
use super::decide::{self, Fate, HAS_MORE};
use super::run::{LOOKS_MAX, Run};
use crate::transfer::walk;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_common::error::ClientError;
use holdfast_proto::import::check_key;
use holdfast_proto::limits::IMPORTS_MAX;
use holdfast_proto::pb;

fn seems_empty(run: &Run<'_>) -> ClientError {
    ClientError::Failed(format!(
        "nothing was removed: {} has no objects at all, apart from folders, links and new empty files. Is its disk \
         mounted? If so, use `holdfast rmr`, or import without --delete first",
        run.watched.url()
    ))
}

/// Refuses a source that looks like a mount point without its disk. That may have folders, links, and an empty file
/// such as `.keep`. This comes before the import, so that a second run does not take such a file for a known one.
pub(crate) async fn refuse_empty_source(run: &Run<'_>) -> Result<(), ClientError> {
    let Some(top) = run.top else { return Ok(()) };
    let mut listing = run.watched.source.list();
    while let Some(mut page) = listing.page().await? {
        listing.prune(|folder| run.options.patterns.may_choose_below(folder));
        page.retain(|entry| !entry.key.ends_with(b"/") && run.options.patterns.choose(&entry.key));
        if page.iter().any(|entry| entry.size > 0) {
            return Ok(());
        }
        page.retain(|entry| decide::obstacle(entry).is_none());
        for entries in page.chunks(IMPORTS_MAX) {
            let occupants = run.occupants(entries.iter().map(|entry| entry.key.clone()).collect()).await?;
            if occupants.iter().any(|occupant| occupant.attr.is_some()) {
                return Ok(());
            }
        }
    }
    let first_files = std::pin::pin!(walk::files(run.tree, top)).try_next().await?;
    first_files.map_or(Ok(()), |_| Err(seems_empty(run)))
}

/// # Errors
/// The source seems to be empty, or it or the cluster does not answer.
pub async fn remove(run: &Run<'_>, closed: &Closed) -> Result<(), ClientError> {
    let Some(top) = run.top else { return Ok(()) };
    // The disk may have gone since the look before the import.
    if !run.has_objects.get() {
        return Err(seems_empty(run));
    }
    let progress = run.operator.stage("looking for files without objects", None);
    let mut pages = std::pin::pin!(walk::files(run.tree, top));
    while let Some(files) = pages.try_next().await? {
        progress.advance(files.len() as u64);
        let is_unlisted = |(ino, key): &(u64, Bytes)| {
            let is_chosen = check_key(key).is_ok() && run.options.patterns.choose(key);
            !run.listed.borrow().contains(*ino) && is_chosen && !closed.may_hide(key)
        };
        let keys: Vec<Bytes> = files.into_iter().filter(is_unlisted).map(|(_, key)| key).collect();
        for keys in keys.chunks(IMPORTS_MAX) {
            let occupants = run.occupants(keys.to_vec()).await?;
            let looks = stream::iter(keys.iter().zip(&occupants)).map(|(key, occupant)| removal(run, key, occupant));
            let removals: Vec<_> = looks.buffered(LOOKS_MAX).try_collect().await?;
            run.send(&removals.into_iter().flatten().collect::<Vec<_>>(), run.usual_access(b"")).await?;
        }
    }
    Ok(())
}

/// None: the file stays.
async fn removal(run: &Run<'_>, key: &Bytes, file: &pb::Occupant) -> Result<Option<pb::ImportedObject>, ClientError> {
    let replaces = decide::untouched(file, run.source_id, key);
    if replaces.is_none() {
        return Ok(None);
    }
    let looked = run.watched.ask(run.watched.source.look(key)).await?;
    if looked.inspect_err(|error| run.failed(key, error)) != Ok(None) {
        return Ok(None);
    }
    if !file.is_replaceable {
        run.count(key, 0, Fate::Kept(HAS_MORE));
        return Ok(None);
    }
    Ok(Some(pb::ImportedObject { key: key.clone(), replaces, is_gone: true, ..Default::default() }))
}
