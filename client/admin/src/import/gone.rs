//! `--delete`: removes imported files whose objects are gone. A listing is not of one moment, so the source is asked
//! for each object that it has not listed.

use super::batch::{LOOKS_MAX, Run};
use super::decide::{self, Fate, HAS_MORE};
use super::{Report, walk};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_common::error::ClientError;
use holdfast_proto::import::check_key;
use holdfast_proto::limits::IMPORTS_MAX;
use holdfast_proto::pb;

/// # Errors
/// The source seems to be empty, or it or the cluster does not answer.
pub async fn remove(run: &Run<'_>) -> Result<(), ClientError> {
    let Some(top) = run.top else { return Ok(()) };
    if run.report() == Report::default() {
        return Err(ClientError::Failed(format!(
            "nothing was removed: {} has no objects at all. Is its disk mounted? If so, use `holdfast rmr`",
            run.source.url()
        )));
    }
    let progress = run.operator.stage("looking for files without objects", None);
    let mut pages = std::pin::pin!(walk::files(run.tree, top));
    while let Some(files) = pages.try_next().await? {
        progress.advance(files.len() as u64);
        let is_unlisted = |(ino, key): &(u64, Bytes)| {
            !run.listed.borrow().contains(*ino) && check_key(key).is_ok() && run.options.patterns.choose(key)
        };
        let keys: Vec<Bytes> = files.into_iter().filter(is_unlisted).map(|(_, key)| key).collect();
        for keys in keys.chunks(IMPORTS_MAX) {
            let occupants = run.occupants(keys.to_vec()).await?;
            let looks = stream::iter(keys.iter().zip(&occupants)).map(|(key, occupant)| removal(run, key, occupant));
            let removals: Vec<_> = looks.buffered(LOOKS_MAX).try_collect().await?;
            run.send(removals.into_iter().flatten().collect()).await?;
        }
    }
    Ok(())
}

/// None: the file stays.
async fn removal(run: &Run<'_>, key: &Bytes, file: &pb::Occupant) -> Result<Option<pb::ImportedObject>, ClientError> {
    let replaces = decide::untouched(file, run.source_id, key);
    if replaces.is_none() || run.source.look(key).await?.is_some() {
        return Ok(None);
    }
    if !file.is_replaceable {
        run.count(key, 0, Fate::Kept(HAS_MORE));
        return Ok(None);
    }
    Ok(Some(pb::ImportedObject { key: key.clone(), replaces, is_gone: true, ..Default::default() }))
}
