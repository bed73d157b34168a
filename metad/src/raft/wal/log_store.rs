//! Raft's log, vote and committed index in one WAL (crate raft-log), as openraft's log storage.

use super::log_flush::{FlushWatch, Inner, RaftLog, State, Waiter, WalTypes, reach_of};
use super::log_mark::LogMark;
use super::tail_ring::TailRing;
use super::torn_tail;
use super::wal_types::{WalLogId, WalVote, entry_to_wal};
use crate::blocking;
use crate::error::{Fatal, LogStoreError};
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::crash_points::{Point, crash_point};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{LogIdOptionExt, OptionalSend, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use raft_log::Types as _;
use raft_log::api::raft_log_writer::RaftLogWriter;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How often the mark beside the log is updated (raft/wal/log_mark).
const MARK_INTERVAL: Duration = Duration::from_secs(1);
/// The WAL starts a new file after this many bytes or records. Small, because closing a file evicts its part of the
/// WAL's cache at once.
pub(crate) const CHUNK_BYTES_MAX: u64 = 64 << 20;
const CHUNK_RECORDS_MAX: usize = 64 * 1024;
/// Zeros behind the last record. A sync of records in their place need not write the file's size and blocks.
const ZEROS_BYTES: usize = 1 << 20;
/// A start reads the log in such pieces, so that the kernel reads ahead while they are decoded.
const REPLAY_BUFFER_BYTES: usize = 256 << 10;
/// Limits of the WAL's own cache. Recent entries come from our `TailRing`.
const CACHE_ITEMS_MAX: usize = 1024;
const CACHE_BYTES_MAX: usize = 16 << 20;
/// Most bytes of payload in one read for replication. Raft's thread does nothing else meanwhile.
const READ_BYTES_MAX: usize = 512 << 10;
/// A follower that lacks more entries is behind. Dozens of reads for it would follow each other at once.
const UNSENT_MAX: u64 = 4;
/// Pause between such reads. To yield is not enough, because one change needs many turns on this thread.
const READ_PAUSE: Duration = Duration::from_millis(1);
/// How long an open waits for the lock of the WAL, and between its attempts.
const UNLOCK_WAIT_MAX: Duration = Duration::from_secs(5);
const UNLOCK_PAUSE: Duration = Duration::from_millis(1);

#[derive(Clone)]
pub struct LogStoreOptions {
    /// Whether flushes are synced. Off in tests only.
    pub sync: bool,
    /// Size of one file of the log. The log is purged file by file.
    pub chunk_bytes: u64,
    pub watch: Option<Arc<dyn FlushWatch>>,
}

impl Default for LogStoreOptions {
    fn default() -> LogStoreOptions {
        LogStoreOptions { sync: true, chunk_bytes: CHUNK_BYTES_MAX, watch: None }
    }
}

/// A log that this process has closed stays locked until the WAL's thread has dropped the last flush's callback.
fn open_when_unlocked(config: &Arc<raft_log::Config>) -> io::Result<RaftLog> {
    let deadline = Instant::now() + UNLOCK_WAIT_MAX;
    loop {
        match RaftLog::open(config.clone()) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < deadline => {
                std::thread::sleep(UNLOCK_PAUSE);
            }
            opened => return opened,
        }
    }
}

/// Opens and syncs the WAL, because an earlier process may have left records unsynced. Cuts off a torn end.
fn open_whole(dir: &Path, config: raft_log::Config) -> io::Result<RaftLog> {
    let config = Arc::new(config);
    let mut log = match open_when_unlocked(&config) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData && torn_tail::cut(dir)? => RaftLog::open(config)?,
        opened => opened?,
    };
    if log.log_state().user_data.is_none() {
        log.save_user_data(Some(0))?;
        log.flush(true, None)?;
        log.wait_worker_idle()?;
    }
    torn_tail::sync(dir)?;
    Ok(log)
}

#[derive(Clone)]
pub struct LogStore(Arc<Inner>);

impl LogStore {
    /// Opens the WAL in `dir` and replays it.
    ///
    /// # Errors
    /// The directory cannot be used, or the WAL is damaged. A torn end is no damage.
    pub fn open(dir: &Path, options: LogStoreOptions, fatal: Fatal) -> Result<LogStore, LogStoreError> {
        let fail = |source| LogStoreError::opening(dir, source);
        std::fs::create_dir_all(dir).map_err(fail)?;
        let mut config = raft_log::Config::new(dir.display());
        // By default each flush waits 1 ms for more entries. We group them ourselves.
        config.wal.flush_batch_wait = Some(Duration::ZERO);
        config.wal.chunk_max_size = Some(options.chunk_bytes.min(CHUNK_BYTES_MAX) as usize);
        config.wal.chunk_max_records = Some(CHUNK_RECORDS_MAX);
        config.wal.read_buffer_size = Some(REPLAY_BUFFER_BYTES);
        config.wal.truncate_incomplete_record = Some(true);
        // A simulated disk takes the length of a file for what was written.
        config.wal.zeros_ahead = (options.sync && options.watch.is_none()).then_some(ZEROS_BYTES);
        config.wal.close_removed = Some(crate::store::freeing::free);
        // A flush is started from the WAL worker's own callback, which must never wait for the worker.
        config.wal.flush_queue_max_bytes = Some(usize::MAX / 2);
        config.log_cache_max_items = Some(CACHE_ITEMS_MAX);
        config.log_cache_capacity = Some(CACHE_BYTES_MAX);
        let log = open_whole(dir, config).map_err(fail)?;
        if let Some(watch) = &options.watch {
            watch.synced();
        }
        let mark = LogMark::open(dir).map_err(|source| LogStoreError::Open { path: dir.to_owned(), source })?;
        let (found, marked) = (reach_of(&log), mark.written.unwrap_or_default());
        if !marked.is_within(&found) {
            let (found, marked) = (found.to_string(), marked.to_string());
            return Err(LogStoreError::CutOff { path: dir.to_owned(), found, marked });
        }
        let grown_bytes = AtomicU64::new(log.on_disk_size());
        let synced = log.log_state().user_data.unwrap_or(0);
        let state = State {
            fatal,
            log,
            ring: TailRing::default(),
            flushing: false,
            has_purged: false,
            synced,
            synced_next: synced,
            waiting: Vec::new(),
            poisoned: None,
            durable: marked,
            flushed_index: found.last.map_or(0, |id| id.index),
            synced_vote: None,
            cuts_count: 0,
            is_cutting: false,
        };
        let (mark, state) = (Mutex::new(mark), Mutex::new(state));
        let sync = options.sync && !bugs::planted(Bug::NoFsync);
        let watch = options.watch;
        Ok(LogStore(Arc::new(Inner { mark, state, sync, watch, grown_bytes, core_wait: Default::default() })))
    }

    /// Updates the mark beside the log. Waits for the disk.
    ///
    /// # Errors
    /// The disk failed, and the log is poisoned.
    pub(crate) fn write_mark(&self) -> io::Result<()> {
        let mut mark = self.0.mark.lock();
        let durable = self.state().durable;
        mark.write_if_new(durable).inspect_err(|error| self.state().poison("write the mark of raft log", error))
    }

    /// Updates the mark again and again, until that fails.
    pub(crate) async fn keep_mark(&self) {
        let noted = async || {
            tokio::time::sleep(MARK_INTERVAL).await;
            let log = self.clone();
            blocking::spawn(move || log.write_mark()).await
        };
        while matches!(noted().await, Ok(Ok(()))) {}
    }

    /// Whether this node has ever voted. Then a leader may still rely on a tenure that it granted.
    pub(crate) fn has_vote(&self) -> bool {
        self.vote().is_some()
    }

    pub fn vote(&self) -> Option<Vote> {
        self.state().log.log_state().vote().map(Vote::from)
    }

    /// Whether Raft's core waits for the disk, or has done so within the `last` time.
    pub(crate) fn has_held_up_core(&self, last: Duration) -> bool {
        self.0.core_wait.is_within(last)
    }

    pub fn last_log_id(&self) -> Option<LogId> {
        self.state().log.log_state().last().map(LogId::from)
    }

    /// Index of the last entry that is on the disk.
    pub(crate) fn synced_index(&self) -> u64 {
        let state = self.state();
        let last = state.next_index().saturating_sub(1);
        // Each append starts a flush, or joins the one after the running one.
        if state.flushing { state.flushed_index.min(last) } else { last }
    }

    /// The entries of `range` that are in the log.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn entries(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        self.state().read(range, usize::MAX)
    }

    /// Index of the last purged entry. 0: none.
    pub fn purged_index(&self) -> u64 {
        self.state().log.log_state().purged().map_or(0, |id| id.index)
    }

    /// Total size of all entries ever written to this log. Never shrinks.
    pub(crate) fn grown_bytes(&self) -> u64 {
        self.0.grown_bytes.load(Ordering::Relaxed)
    }

    /// Size of the log's files.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.state().log.on_disk_size()
    }

    /// The last entry of the newest file that can be purged, if `kept_bytes` of the log are to stay.
    pub(crate) fn last_index_before(&self, kept_bytes: u64) -> Option<u64> {
        let stat = self.state().log.stat();
        let file =
            stat.closed_chunks.iter().rfind(|file| file.global_end + kept_bytes <= stat.open_chunk.global_end)?;
        file.log_state.last().map(|id| LogId::from(id).index)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Returns when everything written before is synced.
    ///
    /// # Errors
    /// The log is poisoned, or this flush failed.
    pub async fn flush(&self) -> io::Result<()> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        {
            let mut state = self.state();
            state.healthy()?;
            self.0.flush(&mut state, Waiter::Direct(sender));
        }
        receiver.await.map_err(|_| io::Error::other("the raft log's flush was abandoned"))?
    }

    /// Removes the entries after `last`, and syncs that.
    async fn cut(&self, last: Option<LogId>) -> io::Result<()> {
        crash_point(Point::LogCut);
        // The mark is lowered first, because it must never be ahead of the log.
        {
            let mut state = self.state();
            state.healthy()?;
            state.durable.last = state.durable.last.min(last.as_ref().map(WalLogId::from));
            state.is_cutting = true;
        }
        let log = self.clone();
        blocking::spawn(move || log.write_mark()).await.map_err(io::Error::other)??;
        crash_point(Point::LogCutMarked);
        {
            let mut state = self.state();
            state.is_cutting = false;
            state.cuts_count += 1;
            state.ring.truncate(last.next_index());
            state.change("truncate raft log", |log| log.truncate(last.next_index()))?;
        }
        self.flush().await?;
        crash_point(Point::LogCutDone);
        Ok(())
    }
}

fn to_range(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&end) => end.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.entries(to_range(&range))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let entries = self.state().read(start..end, READ_BYTES_MAX)?;
        if start + entries.len() as u64 + UNSENT_MAX < self.state().next_index() {
            tokio::time::sleep(READ_PAUSE).await;
        }
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.state();
        let log = state.log.log_state();
        Ok(LogState { last_purged_log_id: log.purged().map(LogId::from), last_log_id: log.last().map(LogId::from) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// Returns when the vote is synced. The later note that the vote has won need not be synced: it promises nothing,
    /// and the new leader would be silent meanwhile.
    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        crash_point(Point::VoteSave);
        self.state().change("write vote", |log| log.save_vote(WalVote::from(vote)))?;
        crash_point(Point::VoteWritten);
        if vote.committed && self.state().synced_vote.is_some_and(|synced| synced.leader_id == vote.leader_id) {
            return Ok(());
        }
        self.0.core_wait.during(self.flush()).await?;
        self.state().synced_vote = Some(*vote);
        crash_point(Point::VoteSaved);
        Ok(())
    }

    /// Not flushed. It is written with the next flush, and after a restart the leader sends it again.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(committed) = committed else { return Ok(()) };
        self.state().change("write committed index", |log| log.commit((&committed).into()))?;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.state().log.log_state().committed().map(LogId::from))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        crash_point(Point::LogAppend);
        let mut guard = self.state();
        let state = &mut *guard;
        state.healthy()?;
        let ring = &mut state.ring;
        let with_ring = entries.into_iter().map(|entry| {
            let pair = entry_to_wal(&entry);
            self.0.grown_bytes.fetch_add(WalTypes::payload_size(&pair.1), Ordering::Relaxed);
            ring.push(entry);
            pair
        });
        if let Err(error) = state.log.append(with_ring) {
            state.poison("append to raft log", &error);
            return Err(error);
        }
        crash_point(Point::LogAppended);
        self.0.flush(state, Waiter::Append(callback));
        Ok(())
    }

    /// Returns when the cut is synced. A checkpoint that contradicts the removed entries may be installed right after,
    /// in other files. After a power loss, log and checkpoint must still agree.
    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        if last.next_index() >= self.state().next_index() {
            return Ok(());
        }
        self.0.core_wait.during(self.cut(last)).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        crash_point(Point::LogPurge);
        let mut state = self.state();
        state.ring.purge(upto.index);
        state.change("purge raft log", |log| log.purge((&upto).into()))?;
        state.has_purged = true;
        crash_point(Point::LogPurged);
        Ok(())
    }
}

#[cfg(test)]
#[path = "wal_fuzz_test.rs"]
mod fuzz_tests;
#[cfg(test)]
#[path = "log_store_test.rs"]
mod tests;
