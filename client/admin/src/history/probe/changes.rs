//! Verifies the objects with the changes of the newest backup, which a restore needs without exception. Each is read
//! once: the cluster records how far probes have come, and the listing shows if one was cut later.

use super::Probe;
use futures::StreamExt;
use holdfast_backups::store::{Backups, Stored, store_error};
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, VerifiedChanges};
use std::collections::BTreeMap;

const READS_AT_ONCE: usize = 16;

impl Probe<'_> {
    /// `known`: the cluster's record.
    pub(super) async fn verify_changes(
        &self,
        backups: &Backups,
        stored: &Stored,
        known: VerifiedChanges,
    ) -> Result<(), ClientError> {
        let mut verified = VerifiedChanges { backup: stored.backup.made, ..Default::default() };
        let read = read_new(backups, stored, known, &mut verified).await;
        let read = read.and_then(|()| stored.damage().map_or(Ok(()), |damage| Err(ClientError::Damaged(damage))));
        verified.is_damaged = matches!(read, Err(ClientError::Damaged(_)));
        let is_news = verified != known && (verified.count > 0 || verified.is_damaged || known.is_damaged);
        if is_news {
            let note = pb::NoteCheckOp { volume: self.settings.id, verified: Some(verified), ..Default::default() };
            // Without the record, the next probe reads the objects again.
            let _ = holdfast_meta::checks::note(self.config, note).await;
        }
        read
    }
}

/// Counts the sound objects in `verified`, also if it fails.
async fn read_new(
    backups: &Backups,
    stored: &Stored,
    known: VerifiedChanges,
    verified: &mut VerifiedChanges,
) -> Result<(), ClientError> {
    let objects = &stored.changes.usable;
    if objects.is_empty() {
        return Ok(());
    }
    let listed = backups.store.list(&stored.backup.name()).await.map_err(store_error)?;
    let sizes: BTreeMap<String, u64> = listed.into_iter().collect();
    let size_of = |key: &String| sizes.get(key).copied().unwrap_or(0);
    let old = objects.get(..known.count as usize).filter(|_| known.backup == verified.backup);
    if old.is_some_and(|old| old.iter().map(|object| size_of(&object.key)).sum::<u64>() == known.bytes) {
        *verified = known;
    }
    let new = futures::stream::iter(&objects[verified.count as usize..]);
    let mut reads = new.map(async |object| backups.body(&object.key).await.map(|_| object)).buffered(READS_AT_ONCE);
    while let Some(object) = reads.next().await {
        verified.bytes += size_of(&object?.key);
        verified.count += 1;
    }
    Ok(())
}
