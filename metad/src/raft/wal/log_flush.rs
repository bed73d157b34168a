//! The open WAL and its flushes. One flush runs at a time, and everything appended meanwhile shares the next one. After
//! a failed write or flush the log is poisoned: its contents are unknown, so the node must stop.

use super::core_wait::CoreWait;
use super::log_mark::{LogMark, Reach};
use super::tail_ring::TailRing;
use super::wal_types::{WalLogId, WalPayload, WalVote, entry_from_wal};
use crate::error::Fatal;
use crate::raft::types::{Entry, TypeConfig, Vote};
use crate::store::disk_ops::{self, Direction};
use holdfast_proto::crash_points::{Point, crash_point};
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use raft_log::api::raft_log_writer::RaftLogWriter;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

/// Slower than any healthy disk.
const SLOW: Duration = Duration::from_millis(100);

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct WalTypes;

impl raft_log::Types for WalTypes {
    type LogId = WalLogId;
    type LogPayload = WalPayload;
    type Vote = WalVote;
    type Callback = FlushCallback;
    type UserData = u64;

    fn log_index(id: &WalLogId) -> u64 {
        id.index
    }

    fn payload_size(payload: &WalPayload) -> u64 {
        payload.data.len() as u64 + 64
    }
}

pub(super) type RaftLog = raft_log::RaftLog<WalTypes>;

pub(super) struct State {
    pub(super) fatal: Fatal,
    pub(super) log: RaftLog,
    pub(super) ring: TailRing,
    pub(super) flushing: bool,
    /// The next flush syncs in any case, because the WAL removes purged files only after a sync.
    pub(super) has_purged: bool,
    /// The log is synced up to this offset, and up to `synced_next` after the current flush.
    pub(super) synced: u64,
    pub(super) synced_next: u64,
    /// Wait for the next flush, because they were appended after the current one began.
    pub(super) waiting: Vec<Waiter>,
    pub(super) poisoned: Option<String>,
    /// How far the log is known to be synced.
    pub(super) durable: Reach,
    /// Index of the last entry that a finished flush has covered.
    pub(super) flushed_index: u64,
    /// The last vote that was synced.
    pub(super) synced_vote: Option<Vote>,
    /// How often the end of the log was cut off. A flush that began before a cut says nothing about the log after it.
    pub(super) cuts_count: u64,
    /// The mark is being lowered for a cut, so `durable` must not rise.
    pub(super) is_cutting: bool,
}

pub(super) struct Inner {
    /// To change it, lock it before `state`.
    pub(super) mark: Mutex<LogMark>,
    pub(super) state: Mutex<State>,
    pub(super) sync: bool,
    pub(super) watch: Option<Arc<dyn FlushWatch>>,
    /// Size of the log at the start, and everything appended since.
    pub(super) grown_bytes: AtomicU64,
    pub(super) core_wait: CoreWait,
}

impl State {
    pub(super) fn poison(&mut self, doing: &str, error: &io::Error) {
        if self.poisoned.is_none() {
            tracing::error!(%error, doing, "raft log failed; this node stops");
            let why = format!("{doing}: {error}");
            self.fatal.raise(why.clone());
            self.poisoned = Some(why);
        }
    }

    pub(super) fn healthy(&self) -> io::Result<()> {
        match &self.poisoned {
            Some(why) => Err(io::Error::other(format!("raft log is poisoned: {why}"))),
            None => Ok(()),
        }
    }

    /// Changes the log. A failure poisons it.
    pub(super) fn change<T>(
        &mut self,
        doing: &str,
        change: impl FnOnce(&mut RaftLog) -> io::Result<T>,
    ) -> io::Result<T> {
        self.healthy()?;
        let result = change(&mut self.log);
        if let Err(error) = &result {
            self.poison(doing, error);
        }
        result
    }

    pub(super) fn reach(&self) -> Reach {
        reach_of(&self.log)
    }

    pub(super) fn next_index(&self) -> u64 {
        self.log.log_state().last().map_or(0, |id| id.index + 1)
    }

    pub(super) fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.ring.read(range.clone(), self.next_index(), bytes_max) {
            return Ok(entries);
        }
        let mut entries = Vec::new();
        let mut bytes = 0;
        for pair in self.log.read(range.start, range.end) {
            let (id, payload) = pair?;
            bytes += payload.data.len();
            entries.push(entry_from_wal(&id, payload)?);
            if bytes > bytes_max {
                break;
            }
        }
        Ok(entries)
    }
}

pub(super) fn reach_of(log: &RaftLog) -> Reach {
    let state = log.log_state();
    Reach { last: state.last().copied(), vote_term: state.vote().map(|vote| vote.term) }
}

/// Follows the flushes of the log, and decides when one counts. For tests with a simulated disk.
pub trait FlushWatch: Send + Sync {
    /// All files of the log are on the disk.
    fn synced(&self);
    fn started(&self);
    /// The WAL has finished a flush. Its waiters get their answer from `FlushEnd::complete`. Called on the WAL's own
    /// thread.
    fn ended(&self, end: FlushEnd);
}

/// A finished flush whose waiters have no answer yet.
pub struct FlushEnd {
    callback: FlushCallback,
    result: io::Result<()>,
}

impl FlushEnd {
    pub fn complete(self) {
        self.callback.finish(self.result);
    }
}

pub(super) enum Waiter {
    Append(IOFlushed<TypeConfig>),
    Direct(tokio::sync::oneshot::Sender<io::Result<()>>),
}

impl Waiter {
    fn complete(self, result: io::Result<()>) {
        match self {
            Waiter::Append(flushed) => flushed.io_completed(result),
            // The receiver may be gone.
            Waiter::Direct(sender) => drop(sender.send(result)),
        }
    }
}

/// Answers the waiters of one flush, and starts the next one.
pub struct FlushCallback {
    waiters: Vec<Waiter>,
    inner: Option<Arc<Inner>>,
    started: Instant,
    /// How far the log is synced after this flush, unless its end was cut off meanwhile.
    covers: Reach,
    cuts_count: u64,
    _running: disk_ops::Running,
}

impl Drop for FlushCallback {
    fn drop(&mut self) {
        // The WAL drops callbacks on its own worker thread, and dropping the log joins that thread. So another thread
        // must drop the log.
        let Some(inner) = self.inner.take() else { return };
        // A simulated disk drops the flushes of a process that it has killed.
        if !self.waiters.is_empty() && inner.watch.is_none() {
            // The WAL's worker has failed before this flush. Nothing else would start the next one, and notice that.
            // This thread may hold the lock.
            std::thread::spawn(move || {
                let mut state = inner.state.lock();
                let error = state.log.wait_worker_idle().err().unwrap_or_else(|| io::Error::other("it was dropped"));
                state.poison("flush raft log", &error);
            });
        } else if let Some(inner) = Arc::into_inner(inner) {
            std::thread::spawn(move || drop(inner));
        }
    }
}

impl raft_log::Callback for FlushCallback {
    fn send(self, result: io::Result<()>) {
        match self.inner.as_ref().and_then(|inner| inner.watch.clone()) {
            Some(watch) => watch.ended(FlushEnd { callback: self, result }),
            None => self.finish(result),
        }
    }
}

impl FlushCallback {
    fn note_durable(&self, state: &mut State, sync: bool) {
        state.synced = state.synced_next;
        if self.cuts_count == state.cuts_count {
            state.flushed_index = self.covers.last.map_or(0, |id| id.index);
        }
        if sync && self.cuts_count == state.cuts_count && !state.is_cutting {
            state.durable = self.covers;
        }
    }

    fn finish(mut self, result: io::Result<()>) {
        let took = self.started.elapsed();
        metrics::histogram!(crate::metrics::WAL_FLUSH_SECONDS).record(took.as_secs_f64());
        let waiters = std::mem::take(&mut self.waiters);
        let Some(inner) = &self.inner else { return };
        if took > SLOW {
            tracing::warn!(
                took_ms = took.as_millis() as u64,
                "the disk took long to sync the raft log, and all changes waited for it"
            );
        }
        crash_point(Point::LogFlushed);
        {
            let mut state = inner.state.lock();
            match &result {
                Ok(()) => self.note_durable(&mut state, inner.sync),
                Err(error) => state.poison("flush raft log", error),
            }
        }
        for waiter in waiters {
            waiter.complete(copy_result(&result));
        }
        crash_point(Point::LogAcknowledged);
        let mut state = inner.state.lock();
        let waiting = std::mem::take(&mut state.waiting);
        state.flushing = false;
        if !waiting.is_empty() {
            inner.start_flush(&mut state, waiting);
        }
    }
}

fn copy_result(result: &io::Result<()>) -> io::Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    }
}

impl Inner {
    /// Joins the next flush if one is running, or starts one now.
    pub(super) fn flush(self: &Arc<Self>, state: &mut State, waiter: Waiter) {
        if state.flushing {
            state.waiting.push(waiter);
        } else {
            self.start_flush(state, vec![waiter]);
        }
    }

    fn start_flush(self: &Arc<Self>, state: &mut State, waiters: Vec<Waiter>) {
        if let Err(error) = state.healthy() {
            return waiters.into_iter().for_each(|waiter| waiter.complete(Err(copy_error(&error))));
        }
        state.flushing = true;
        let synced = state.synced;
        match state.change("mark a flush of raft log", |log| log.save_user_data(Some(synced))) {
            Ok(mark) => state.synced_next = mark.offset + mark.size,
            Err(error) => return waiters.into_iter().for_each(|waiter| waiter.complete(Err(copy_error(&error)))),
        }
        let (covers, cuts_count) = (state.reach(), state.cuts_count);
        let callback = FlushCallback {
            waiters,
            inner: Some(self.clone()),
            started: Instant::now(),
            covers,
            cuts_count,
            _running: disk_ops::begin(Direction::Write),
        };
        if let Some(watch) = &self.watch {
            watch.started();
        }
        let sync = std::mem::take(&mut state.has_purged) || self.sync;
        // The callback is dropped with its waiters. Raft gets the error from its next call, because the log is
        // poisoned.
        if let Err(error) = state.log.flush(sync, Some(callback)) {
            state.poison("start flush of raft log", &error);
        }
    }
}

fn copy_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}
