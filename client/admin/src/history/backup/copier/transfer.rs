//! Copies blocks from the primary bucket to the replica as they are stored, many at a time, in bounded memory.
//!
//! A lost block is an error: the loss of the whole bucket looks the same, and must leave the replica's last state
//! complete. Only a block that its writer has never uploaded is left out, and counted as lacking.
//!
//! A sound object of the replica is never replaced, because any writer can overwrite the one in the primary bucket.

use super::inventory::is_complete;
use crate::history::backup::Job;
use crate::history::backup::needs::NeededBlock;
use futures::{Stream, StreamExt, TryStreamExt};
use holdfast_blocks::object::{Extent, ObjectError, Priority, Store};
use holdfast_blocks::{BlockError, Bucket, Flaw};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::slice_id;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep};

/// Blocks in flight. With three requests of 80 ms for each, these are 1000 a second.
pub(crate) const BLOCKS_MAX: usize = 256;
/// Bytes in flight.
const BYTES_MAX: u32 = 64 << 20;
/// A staged block is awaited for this long in any case.
const STAGED_MIN: Duration = Duration::from_secs(10);
/// A staged block is awaited for this long while its writer has a session.
const STAGED_MAX: Duration = Duration::from_secs(3600);
/// Bounds of the backoff between two attempts to read a staged block.
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Slices with lacking blocks that are looked for again. Further ones wait for the next backup.
const LACKING_MAX: usize = 16_384;
/// Damaged files that one copy names in the log.
const NAMED_MAX: usize = 20;
/// Failed reads that count as damage of single objects. More mean that the store itself fails.
const UNREADABLE_MAX: usize = 20;

/// Limits the blocks and bytes in flight, for all passes of one copier together.
pub struct InFlightLimit {
    blocks: Semaphore,
    bytes: Semaphore,
}

impl Default for InFlightLimit {
    fn default() -> InFlightLimit {
        InFlightLimit { blocks: Semaphore::new(BLOCKS_MAX), bytes: Semaphore::new(BYTES_MAX as usize) }
    }
}

/// What the replica has under the name of a block, judged by its size.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    Shorter,
    Whole,
}

/// The copies of one sync pass.
pub struct Transfer<'a> {
    job: &'a Job,
    in_flight: &'a InFlightLimit,
    pub primary: Bucket,
    pub replica: Store,
    /// The volume's sessions, and when they were asked for.
    sessions: Mutex<Option<(Instant, BTreeSet<u64>)>>,
    /// Blocks that their writers have not uploaded, by slice. They are retried in the background.
    lacking: RefCell<BTreeMap<u64, Vec<NeededBlock>>>,
    /// Such blocks beyond `LACKING_MAX`, which are only counted.
    further_lacking: Cell<u64>,
    /// Reads that the primary bucket has answered with an error.
    unreadable_count: Cell<usize>,
}

impl<'a> Transfer<'a> {
    pub fn new(job: &'a Job, in_flight: &'a InFlightLimit, primary: Bucket, replica: Store) -> Transfer<'a> {
        Transfer {
            job,
            in_flight,
            primary,
            replica,
            sessions: Mutex::default(),
            lacking: RefCell::default(),
            further_lacking: Cell::new(0),
            unreadable_count: Cell::new(0),
        }
    }

    /// A transfer between the same buckets, with counts of its own.
    pub(crate) fn sibling(&self) -> Transfer<'a> {
        Transfer::new(self.job, self.in_flight, self.primary.clone(), self.replica.clone())
    }

    /// Copies all that can be copied, also if it fails. `check_replica` skips blocks that the replica has.
    pub(crate) async fn copy_all(
        &self,
        needs: impl Stream<Item = Result<NeededBlock, ClientError>>,
        check_replica: bool,
    ) -> Result<(), ClientError> {
        let began = Instant::now();
        let mut named = BTreeMap::new();
        let mut lost_count = 0_u64;
        let copy = |need| async move { Ok((need, self.copy_with_retries(need, check_replica, began).await?)) };
        let mut copies = std::pin::pin!(needs.map_ok(copy).try_buffer_unordered(BLOCKS_MAX));
        while let Some((need, flaw)) = copies.try_next().await? {
            let Some(flaw) = flaw else { continue };
            let mut lacking = self.lacking.borrow_mut();
            match flaw {
                Flaw::NotUploaded if lacking.len() < LACKING_MAX => {
                    lacking.entry(need.block.slice_id).or_default().push(need)
                }
                Flaw::NotUploaded => self.further_lacking.update(|count| count + 1),
                _ => lost_count += 1,
            }
            if named.len() < NAMED_MAX {
                named.insert(need.ino, BlockError::Flawed(need.block, flaw));
            }
        }
        self.report_files(named).await;
        match lost_count {
            0 => Ok(()),
            _ => Err(ClientError::Damaged(format!(
                "{} missing or damaged in the volume's bucket, so the replica stays at its last \
                 whole state: run `holdfast fsck --deep`, and repair or remove those files",
                counted(lost_count, "object is", "objects are")
            ))),
        }
    }

    pub(crate) fn lacking_count(&self) -> u64 {
        self.lacking.borrow().values().map(|needs| needs.len() as u64).sum::<u64>() + self.further_lacking.get()
    }

    /// No file shows this slice any more.
    pub fn forget(&self, slice_id: u64) {
        self.lacking.borrow_mut().remove(&slice_id);
    }

    /// Copies lacking blocks when their machine has come back. Never returns.
    pub(crate) async fn retry_lacking(&self) {
        loop {
            let all: Vec<NeededBlock> = self.lacking.borrow().values().flatten().copied().collect();
            let pause = BACKOFF_MAX + BACKOFF_MIN * all.len() as u32;
            let again = |need: NeededBlock| async move {
                if self.copy(need, true).await.is_ok() {
                    let mut lacking = self.lacking.borrow_mut();
                    lacking.entry(need.block.slice_id).and_modify(|needs| needs.retain(|other| *other != need));
                }
            };
            futures::stream::iter(all).for_each_concurrent(BLOCKS_MAX, again).await;
            sleep(pause).await;
        }
    }

    async fn report_files(&self, flaws: BTreeMap<u64, BlockError>) {
        let inos: Vec<u64> = flaws.keys().copied().collect();
        let paths = self.job.upkeep.paths(&inos).await.unwrap_or_default();
        for (ino, error) in flaws {
            let path = paths.iter().find(|path| path.ino == ino);
            let path = path.map_or("no name".printable(), |found| found.path.printable());
            self.job.operator.remark(&format!("warning: cannot copy inode {ino} (\"{path}\"): {error}"));
        }
    }

    /// Copies a block, and waits for it if it is staged. Returns its flaw if the primary bucket cannot supply it.
    async fn copy_with_retries(
        &self,
        need: NeededBlock,
        check_replica: bool,
        began: Instant,
    ) -> Result<Option<Flaw>, ClientError> {
        let mut was_flawed = false;
        loop {
            match self.copy(need, check_replica).await {
                Ok(()) => return Ok(None),
                Err(BlockError::Store(error)) => return Err(error.into()),
                // In a directory, an upload that is under way looks like a truncated object.
                Err(_) if Box::pin(self.may_still_arrive(need.block.slice_id, began)).await? => {
                    sleep((began.elapsed() / 4).clamp(BACKOFF_MIN, BACKOFF_MAX)).await;
                }
                Err(BlockError::Flawed(_, flaw)) if was_flawed => return Ok(Some(flaw)),
                // The damage may have happened on the way.
                Err(BlockError::Flawed(..)) => was_flawed = true,
            }
        }
    }

    async fn may_still_arrive(&self, slice: u64, began: Instant) -> Result<bool, ClientError> {
        if !slice_id::may_be_staged(slice) || began.elapsed() >= STAGED_MAX {
            return Ok(false);
        }
        if began.elapsed() < STAGED_MIN {
            return Ok(true);
        }
        let mut sessions = self.sessions.lock().await;
        if sessions.as_ref().is_none_or(|(asked, _)| asked.elapsed() >= BACKOFF_MAX) {
            let all = self.job.meta.volume(&self.job.settings.name).await?.sessions;
            *sessions = Some((Instant::now(), all.iter().map(|info| info.session).collect()));
        }
        Ok(sessions.as_ref().is_some_and(|(_, all)| all.contains(&slice_id::session(slice))))
    }

    async fn copy(&self, need: NeededBlock, check_replica: bool) -> Result<(), BlockError> {
        let _block_permit = self.in_flight.blocks.acquire().await;
        // Boxed, so that the many blocks that wait for a permit stay small.
        Box::pin(async {
            let key = self.primary.key(need.block);
            let found =
                if check_replica { self.find(need, &key).await.map_err(BlockError::Store)? } else { Found::Nothing };
            if found == Found::Whole {
                return Ok(());
            }
            let _bytes_permit = self.in_flight.bytes.acquire_many(need.block.len.min(BYTES_MAX)).await;
            if found == Found::Shorter {
                return self.replace_if_cut(need, &key).await;
            }
            let object = self
                .primary
                .get_stored(need.block, need.crc32c.0)
                .await
                .map_err(|error| self.as_damage(need, error))?;
            self.replica.put(&key, object).await.map_err(BlockError::Store)
        })
        .await
    }

    /// Either the replica's object is cut, or somebody has put a larger one into the primary bucket.
    async fn replace_if_cut(&self, need: NeededBlock, key: &str) -> Result<(), BlockError> {
        let can_decode = self.primary.is_plain(need.block) || self.primary.cipher().is_ok();
        if can_decode {
            match self.primary.in_store(self.replica.clone()).get_stored(need.block, None).await {
                Err(BlockError::Flawed(..)) => {}
                sound_or_unknown => return sound_or_unknown.map(drop),
            }
        }
        let new =
            self.primary.get_stored(need.block, need.crc32c.0).await.map_err(|error| self.as_damage(need, error))?;
        if !can_decode {
            // Without the volume's key, it is only safe to append.
            let extent = Extent::Whole { len: need.block.len.into() };
            let old = self.replica.read(key, extent, Priority::Demand).await.map_err(BlockError::Store)?;
            if !new.starts_with(&old) {
                return Err(BlockError::Flawed(need.block, Flaw::Undecodable));
            }
        }
        self.replica.put(key, new).await.map_err(BlockError::Store)
    }

    /// A store that detects rot answers with an error. That must not keep the other objects from being copied.
    fn as_damage(&self, need: NeededBlock, error: BlockError) -> BlockError {
        if !matches!(error, BlockError::Store(_)) || self.unreadable_count.get() >= UNREADABLE_MAX {
            return error;
        }
        self.unreadable_count.update(|count| count + 1);
        self.job.operator.remark(&format!("warning: cannot read {}: {error}", need.block));
        BlockError::Flawed(need.block, Flaw::Undecodable)
    }

    async fn find(&self, NeededBlock { block, .. }: NeededBlock, key: &str) -> Result<Found, ObjectError> {
        let size_in = async |store: &Store| match store.head(key).await {
            Err(ObjectError::NotFound(_)) => Ok(None),
            size => size.map(Some),
        };
        let Some(size) = size_in(&self.replica).await? else { return Ok(Found::Nothing) };
        let in_primary = if self.primary.is_plain(block) { None } else { size_in(self.primary.objects()).await? };
        Ok(if is_complete(&self.primary, block, size, in_primary) { Found::Whole } else { Found::Shorter })
    }
}
