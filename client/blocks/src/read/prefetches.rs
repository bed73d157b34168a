//! Prefetches: fetches blocks, or parts of them, before a program asks, and keeps them until it does. Their memory is
//! borrowed from the cache. A prefetch is verified like every read. One that fails says nothing: the program's own read
//! will try again, and report.

use super::ledger::{Bet, Key, Ledger, len_of};
use super::{Block, Blocks, Manner, Parts};
use crate::buffer::AlignedBuf;
use crate::cache::BlockId;
use crate::object::{ObjectError, Priority};
use crate::{BlockError, Flaw};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_common::memory;
use holdfast_common::metrics::{AHEAD_BYTES, AHEAD_HELD, AHEAD_USED, AHEAD_WASTED, CACHE_HITS, CACHE_MISSES};
use holdfast_daemon::process::task;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

const SWEEP_EVERY: Duration = Duration::from_secs(5);
/// Lost prefetches that are kept for `outcome`.
const LOST_MAX: usize = 4096;
/// Prefetches on disk whose use is counted.
const ON_DISK_MAX: usize = 1 << 18;
/// Bytes on their way to the disk. Its queue takes them all.
const TO_DISK_BYTES_MAX: usize = 48 << 20;
/// Of a block that is hurried.
const TRANSFER_BYTES: u32 = 1 << 20;

/// None: the bytes are missing or damaged, or the prefetch was given up.
type Fetched = Result<Option<Bytes>, ObjectError>;
type Fetch = Shared<BoxFuture<'static, Fetched>>;

struct Flight {
    block: Block,
    fetch: Fetch,
    bytes: Option<Bytes>,
    wanted: CancellationToken,
    _ends_task: DropGuard,
}

/// What has become of prefetches.
#[derive(Debug, Default)]
pub struct Outcome {
    pub used_bytes: u64,
    /// Dropped unused, with the bytes that were fetched for each.
    pub lost: Vec<(Bet, u64)>,
}

struct State {
    ledger: Ledger<Flight>,
    outcome: Outcome,
    on_disk: Lru<BlockId, u32, ON_DISK_MAX>,
    is_swept: bool,
}

pub struct Prefetches {
    blocks: Arc<Blocks>,
    parts: Arc<Parts>,
    began: Instant,
    state: Mutex<State>,
    to_disk: Semaphore,
    stop: CancellationToken,
}

impl Prefetches {
    /// `bytes_max`: the budget, which must be less than the cache. `stop` ends all tasks.
    pub fn new(blocks: Arc<Blocks>, parts: Arc<Parts>, bytes_max: u64, stop: CancellationToken) -> Arc<Prefetches> {
        let ledger = Ledger::new(bytes_max);
        let state = State { ledger, outcome: Outcome::default(), on_disk: Lru::default(), is_swept: false }.into();
        let to_disk = Semaphore::new(memory::fitted(TO_DISK_BYTES_MAX));
        Arc::new(Prefetches { blocks, parts, began: Instant::now(), state, to_disk, stop })
    }

    /// Prefetches of imported blocks need the origins of their pieces.
    pub fn note(&self, pieces: &[holdfast_proto::pb::Piece], block_bytes: u32) {
        self.blocks.store.imports.note(pieces, block_bytes);
    }

    /// The same for pieces of this file.
    pub fn note_in(&self, ino: u64, pieces: &[holdfast_proto::pb::Piece], block_bytes: u32) {
        self.blocks.store.imports.note_in(Some(ino), pieces, block_bytes);
    }

    /// Begins to fetch a range of a block, unless it is here or on its way. False: the budget has no room.
    pub fn begin(self: &Arc<Self>, block: Block, range: Range<u32>, manner: Manner, bet: Bet) -> bool {
        self.begin_by(1, block, range, manner, bet)
    }

    /// The same for a whole block, by several transfers side by side: each has a limited speed.
    pub fn hurry(self: &Arc<Self>, block: Block, bet: Bet) {
        self.begin_by(block.len.div_ceil(TRANSFER_BYTES), block, 0..block.len, Manner::Whole, bet);
    }

    fn begin_by(self: &Arc<Self>, transfers: u32, block: Block, range: Range<u32>, manner: Manner, bet: Bet) -> bool {
        let (mut state, now) = (self.state.lock(), self.began.elapsed());
        if state.ledger.find(block.id, &range).is_some() || self.parts.has(block, &range) {
            return true;
        }
        let range = self.parts.worth_fetching(block, range, manner);
        let key = (block.id, range.start, range.end);
        let Some(gone) = state.ledger.room_for(len_of(key), now) else { return false };
        gone.into_iter().for_each(|key| state.give_up(key));
        state.ledger.insert(key, bet, now, |number| self.launch(transfers, block, key, number));
        self.borrow_memory(&state);
        if !std::mem::replace(&mut state.is_swept, true) {
            task::spawn(self.stop.clone().run_until_cancelled_owned(sweep(Arc::downgrade(self))));
        }
        true
    }

    /// A range of a block, if a prefetch has it or is fetching it. From then on it is in the cache.
    ///
    /// # Errors
    /// `Object`: the store did not answer.
    pub async fn take(&self, block: Block, range: Range<u32>) -> Result<Option<Bytes>, ClientError> {
        let Some((start, fetch)) = self.want(block, &range) else { return Ok(None) };
        Ok(fetch.await?.map(|bytes| bytes.slice((range.start - start) as usize..(range.end - start) as usize)))
    }

    /// Tells that a reader is at work, and returns what has happened to all prefetches since the last call.
    pub fn outcome(&self, reader: u64) -> Outcome {
        let mut state = self.state.lock();
        state.ledger.note(reader, Some(self.began.elapsed()));
        std::mem::take(&mut state.outcome)
    }

    /// The prefetches of this reader may make room for others.
    pub fn closed(&self, reader: u64) {
        self.state.lock().ledger.note(reader, None);
    }

    pub fn forget(&self, id: BlockId) {
        let mut state = self.state.lock();
        state.ledger.keys_of(id).into_iter().for_each(|key| state.give_up(key));
        self.borrow_memory(&state);
    }

    /// Fetches a block into the cache on disk, unless it is there. Returns when the disk has it, or has failed.
    pub async fn bring_to_disk(self: &Arc<Self>, block: Block, bet: Bet) {
        let (store, whole) = (&self.blocks.store, 0..block.len);
        let _pin = store.imports.pin(block.id.slice_id);
        let Ok(_share) = self.to_disk.acquire_many(block.len.min(memory::fitted(TO_DISK_BYTES_MAX) as u32)).await
        else {
            return;
        };
        if store.is_on_disk(block.name(), 0..block.len.into()).await {
            return;
        }
        let is_known = self.state.lock().ledger.find(block.id, &whole).is_some();
        if is_known || !self.begin(block, whole, Manner::Whole, bet) {
            return;
        }
        let key = (block.id, 0, block.len);
        let Some(fetch) = self.state.lock().ledger.get(key).map(|entry| entry.value.fetch.clone()) else { return };
        if !matches!(fetch.await, Ok(Some(_))) || store.catch_up().await.is_err() {
            return;
        }
        let mut state = self.state.lock();
        if state.ledger.remove(key).is_some() {
            state.on_disk.insert(block.id, block.len);
            self.borrow_memory(&state);
        }
    }

    fn want(&self, block: Block, range: &Range<u32>) -> Option<(u32, Fetch)> {
        let mut state = self.state.lock();
        if let Some(len) = state.on_disk.remove(&block.id) {
            metrics::counter!(AHEAD_USED).increment(len.into());
        }
        let key = state.ledger.find(block.id, range)?;
        let flight = &state.ledger.want(key, self.began.elapsed())?.value;
        flight.wanted.cancel();
        let Some(bytes) = flight.bytes.clone() else {
            metrics::counter!(CACHE_MISSES).increment(1);
            return Some((key.1, flight.fetch.clone()));
        };
        metrics::counter!(CACHE_HITS).increment(1);
        self.hand_over(&mut state, key, &bytes);
        Some((key.1, std::future::ready(Ok(Some(bytes))).boxed().shared()))
    }

    fn launch(self: &Arc<Self>, transfers: u32, block: Block, key: Key, number: u64) -> Flight {
        let (this, wanted, stop) = (self.clone(), CancellationToken::new(), self.stop.child_token());
        let (is_wanted, _ends_task) = (wanted.clone(), stop.clone().drop_guard());
        let pin = self.blocks.store.imports.pin(block.id.slice_id);
        let task = task::spawn(async move {
            let _pin = pin;
            let fetch = this.fetch(transfers, block, key.1..key.2, Priority::Prefetch(&is_wanted));
            let fetched = stop.run_until_cancelled(fetch).await.unwrap_or(Ok(None));
            this.arrived(key, number, fetched.clone().ok().flatten());
            fetched
        });
        let fetch = task.map(|joined| joined.unwrap_or(Ok(None))).boxed().shared();
        Flight { block, fetch, bytes: None, wanted, _ends_task }
    }

    async fn fetch(&self, transfers: u32, block: Block, range: Range<u32>, priority: Priority<'_>) -> Fetched {
        let fetched = match range.len() == block.len as usize {
            true if transfers > 1 => {
                let border = |number: u32| u64::from(block.len.min(number * TRANSFER_BYTES));
                let get =
                    |number| self.blocks.store.get_range(block.name(), border(number)..border(number + 1), priority);
                futures::future::try_join_all((0..transfers).map(get)).await.map(|pieces| joined(&pieces))
            }
            true => self.blocks.store.get(block.name(), priority).await,
            false => return self.parts.fetch(block, range, priority).await,
        };
        match fetched {
            Ok(object) => Ok(Flaw::check(block.name(), block.crc32c, &object).ok()),
            Err(BlockError::Flawed(..)) => Ok(None),
            Err(BlockError::Store(error)) => Err(error),
        }
    }

    fn arrived(&self, key: Key, number: u64, bytes: Option<Bytes>) {
        let mut state = self.state.lock();
        let Some(entry) = state.ledger.get(key).filter(|entry| entry.number == number) else { return };
        let Some(bytes) = bytes else {
            state.ledger.remove(key);
            return self.borrow_memory(&state);
        };
        metrics::counter!(AHEAD_BYTES).increment(len_of(key));
        match entry.is_wanted {
            true => self.hand_over(&mut state, key, &bytes),
            false => entry.value.bytes = Some(bytes),
        }
    }

    /// Moves a prefetch into the cache. That is one step for readers, which look here first.
    fn hand_over(&self, state: &mut State, key: Key, bytes: &Bytes) {
        let Some(entry) = state.ledger.remove(key) else { return };
        state.outcome.used_bytes += len_of(key);
        metrics::counter!(AHEAD_USED).increment(len_of(key));
        self.borrow_memory(state);
        match bytes.len() == entry.value.block.len as usize {
            true => self.blocks.cache.insert(key.0, bytes.clone()),
            false => drop(self.parts.keep(key.0, key.1, bytes)),
        }
    }

    fn borrow_memory(&self, state: &State) {
        self.blocks.cache.lend(state.ledger.bytes());
        metrics::gauge!(AHEAD_HELD).set(state.ledger.bytes() as f64);
    }
}

impl State {
    fn give_up(&mut self, key: Key) {
        let Some(entry) = self.ledger.remove(key) else { return };
        let wasted = entry.value.bytes.map_or(0, |bytes| bytes.len() as u64);
        metrics::counter!(AHEAD_WASTED).increment(wasted);
        if self.outcome.lost.len() < LOST_MAX {
            self.outcome.lost.push((entry.bet, wasted));
        }
    }
}

/// In memory that earlier blocks have used.
fn joined(pieces: &[Bytes]) -> Bytes {
    let mut block = AlignedBuf::with_capacity(pieces.iter().map(Bytes::len).sum());
    pieces.iter().for_each(|piece| block.extend(piece, 0));
    block.freeze()
}

/// Drops the prefetches that nobody comes for. Ends when there are none left.
async fn sweep(prefetches: Weak<Prefetches>) {
    loop {
        tokio::time::sleep(SWEEP_EVERY).await;
        let Some(prefetches) = prefetches.upgrade() else { return };
        let mut state = prefetches.state.lock();
        state.ledger.expired(prefetches.began.elapsed()).into_iter().for_each(|key| state.give_up(key));
        prefetches.borrow_memory(&state);
        if state.ledger.bytes() == 0 {
            state.is_swept = false;
            return;
        }
    }
}
