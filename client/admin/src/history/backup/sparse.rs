//! Finds the slices that sparse backups name, for the primary bucket and for replicas. A backup that cannot be read
//! in full frees nothing. All lists are sorted on the disk, one backup at a time.

use super::needs::StoredPiece;
use super::store::{Backups, Stored};
use crate::spill::{Sortable, Spill};
use futures::{StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// Objects that are read at the same time. Each has about 8 MiB at most.
const READS_MAX: usize = 4;
/// After a search, a service pauses for so many times as long.
const PAUSE_FACTOR: u32 = 9;

/// Visits each piece that any moment of a backup has, and verifies the checksums of the backup's objects.
/// False: the backup is encrypted with a key that this process lacks.
pub(crate) async fn each_piece(
    backups: &Backups,
    stored: &Stored,
    visit: &mut (dyn FnMut(StoredPiece) -> Result<(), ClientError> + Send),
) -> Result<bool, ClientError> {
    if let Some(damage) = stored.damage() {
        return Err(ClientError::Damaged(damage));
    }
    let backup = &stored.backup;
    let mut keys: Vec<String> = backup.parts.iter().map(|part| format!("{}/{part}", backup.name())).collect();
    keys.extend(stored.changes.usable.iter().map(|object| object.key.clone()));
    let read = |key: String| async move { backups.frame_of(backup, &key).await };
    let mut frames = futures::stream::iter(keys).map(read).buffered(READS_MAX);
    let mut has_key = true;
    while let Some(frame) = frames.try_next().await? {
        has_key &= frame.is_some();
        let frame = frame.unwrap_or_default();
        let of_earlier_seconds = frame.earlier_seconds.into_iter().flat_map(|second| second.pairs);
        for pair in frame.pairs.into_iter().chain(of_earlier_seconds) {
            if let Some(piece) = StoredPiece::of(&pair)? {
                visit(piece)?;
            }
        }
    }
    Ok(has_key)
}

pub(crate) fn missing_key(stored: &Stored) -> ClientError {
    ClientError::Failed(format!(
        "the backup of {} has another key: add that to the file of --key",
        stored.backup.made()
    ))
}

struct LastSearch {
    /// The times of its backups.
    backups: Vec<i64>,
    /// Candidates that those name.
    named_count: u64,
    pause_until: Instant,
}

/// Remembers a job's last search, so that an idle volume costs no requests, and a large one a tenth of the time.
#[derive(Default)]
pub struct Sieve(Mutex<Option<LastSearch>>);

impl Sieve {
    /// The candidates that none of `sparse` names. Empty if no search is due. Their order must be that of their slices.
    pub(crate) async fn unnamed<T: Sortable>(
        &self,
        backups: &Backups,
        sparse: &[Stored],
        mut candidates: Spill<T>,
        slice_of: fn(&T) -> u64,
    ) -> Result<Spill<T>, ClientError> {
        let began = Instant::now();
        let count = candidates.count();
        let times: Vec<i64> = sparse.iter().map(|stored| stored.backup.made).collect();
        let is_recent =
            |last: &LastSearch| began < last.pause_until || (last.backups == times && last.named_count == count);
        if self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().is_some_and(is_recent) {
            return Ok(Spill::default());
        }
        for stored in sparse {
            if candidates.count() == 0 {
                break;
            }
            let mut named = Spill::default();
            if !each_piece(backups, stored, &mut |found| named.push([found.piece.slice_id])).await? {
                return Err(missing_key(stored));
            }
            let mut named = named.sorted()?;
            let mut left = std::mem::take(&mut candidates).sorted()?;
            while let Some(candidate) = left.next().await? {
                let slice = [slice_of(&candidate)];
                while named.next_if(|other| *other < slice).await?.is_some() {}
                if named.peek() != Some(&slice) {
                    candidates.push(candidate)?;
                }
            }
        }
        let pause_until = Instant::now() + PAUSE_FACTOR * began.elapsed();
        let last = LastSearch { backups: times, named_count: count - candidates.count(), pause_until };
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(last);
        Ok(candidates)
    }
}
