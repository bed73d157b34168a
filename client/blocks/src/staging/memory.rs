//! MemoryStage: with `--writeback`, a put returns before the block is in the store. The metadata that names the block
//! waits for it (`Uploads`). Until then, it is read from here.
//!
//! Others may ask for a directory at any time, and wait for its objects as well. So a put is taken only while uploads
//! keep up, and is as slow as without a stage otherwise.
//!
//! A block that the store refuses is *stuck*. Metadata passes it, because a removal that makes room would wait too.
//! So a block that hides stored bytes is not committed before the store has answered (`answered`).

use crate::bucket::Bucket;
use crate::keys::BlockName;
use crate::object::rates::{Rate, Rates};
use crate::object::{Body, ObjectError};
use bytes::Bytes;
use holdfast_common::memory;
use holdfast_common::uploads::Uploads;
use holdfast_daemon::process::task;
use holdfast_notes::{Found, Key, Notes, Parcel, kinds};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;

/// Most bytes that wait. Mostly the block cache has the same bytes.
const BYTES_MAX: usize = 128 << 20;
/// Uploads keep up if none takes longer.
const UPLOAD_MAX: Duration = Duration::from_millis(300);
/// Pause after the store has refused an object, or did not answer for long. Others may mend it.
const PAUSE: Duration = Duration::from_secs(1);
/// A store that takes longer is away, and not full.
const ANSWER_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Put {
    name: BlockName,
    body: Body,
    since: Instant,
    /// It hides no bytes that the store has, or no commit names it.
    may_be_passed: bool,
    /// From an earlier process of the mount, where it may have been stuck and committed.
    is_inherited: bool,
    unwanted: CancellationToken,
}

impl Put {
    fn new(name: BlockName, body: Body) -> Put {
        Put {
            name,
            body,
            since: Instant::now(),
            may_be_passed: false,
            is_inherited: false,
            unwanted: CancellationToken::new(),
        }
    }

    fn inherited(name: BlockName, body: Body) -> Put {
        Put { is_inherited: true, ..Put::new(name, body) }
    }
}

#[derive(Debug, Default)]
struct Table {
    /// By number.
    waiting: BTreeMap<u64, Put>,
    numbers: HashMap<BlockName, u64>,
    /// With their refusals.
    stuck: HashMap<u64, ObjectError>,
    bytes: usize,
}

impl Table {
    fn has_room(&self, len: usize, now: Instant, rate: &Rate) -> bool {
        let keeps_up = self.waiting.values().next().is_none_or(|put| now - put.since < UPLOAD_MAX);
        keeps_up
            && self.stuck.is_empty()
            && self.bytes + len <= memory::fitted(BYTES_MAX)
            && rate.delay(self.bytes as u64) < UPLOAD_MAX
    }

    fn first_awaited(&self) -> Option<u64> {
        self.waiting
            .iter()
            .find(|(number, put)| !(put.may_be_passed && self.stuck.contains_key(number)))
            .map(|(number, _)| *number)
    }

    fn body(&self, name: BlockName) -> Option<&Body> {
        self.waiting.get(self.numbers.get(&name)?).map(|put| &put.body)
    }
}

#[derive(Debug)]
pub struct MemoryStage {
    bucket: Bucket,
    rates: Arc<Rates>,
    table: Mutex<Table>,
    uploads: Uploads,
    /// Limits parallel uploads.
    places: Semaphore,
    stored: Notify,
    stopped: CancellationToken,
    notes: Notes,
}

fn key_of(name: BlockName) -> Key {
    (name.slice_id, name.index.into())
}

impl MemoryStage {
    pub fn new(
        bucket: Bucket,
        rates: Arc<Rates>,
        uploads: Uploads,
        uploads_max: usize,
        notes: Notes,
    ) -> Arc<MemoryStage> {
        Arc::new(MemoryStage {
            bucket,
            rates,
            table: Mutex::default(),
            uploads,
            places: Semaphore::new(uploads_max.max(1)),
            stored: Notify::new(),
            stopped: CancellationToken::new(),
            notes,
        })
    }

    /// Gives up the uploads that are left. No metadata names their blocks.
    pub fn stop(&self) {
        self.stopped.cancel();
    }

    /// False: there is no room.
    pub fn take(self: &Arc<Self>, name: BlockName, body: &Body) -> bool {
        self.take_as(name, body, false)
    }

    pub(crate) fn take_as(self: &Arc<Self>, name: BlockName, body: &Body, extends: bool) -> bool {
        let (now, mut table) = (Instant::now(), self.table.lock());
        if !table.has_room(body.len(), now, &self.rates.uploads) {
            return false;
        }
        self.add(&mut table, Put { may_be_passed: extends, ..Put::new(name, body.clone()) });
        true
    }

    fn add(self: &Arc<Self>, table: &mut Table, put: Put) {
        let (key, Body { bytes, tail }) = (key_of(put.name), &put.body);
        let kept = self.notes.arena().and_then(|arena| arena.find(bytes));
        self.notes.edit(|edit| {
            edit.put(key, &kinds::Unstored {});
            if let Some(kept) = kept {
                let note = kinds::KeptUpload { at: kept.at(), len: bytes.len() as u32, tail: tail.clone() };
                edit.put_kept(key, &note, Some(kept));
            }
        });
        // Under the lock, so that what is stored is counted in order.
        let number = self.uploads.begin();
        table.bytes += put.body.len();
        table.numbers.insert(put.name, number);
        table.waiting.insert(number, put);
        let me = self.clone();
        task::spawn(async move { me.stopped.run_until_cancelled(me.upload(number)).await });
    }

    /// The bytes that `pack` would give now.
    pub fn payloads(&self) -> Vec<bytes::Bytes> {
        self.unkept().into_iter().map(|(_, body)| body.bytes).collect()
    }

    /// The blocks that would die with this process.
    fn unkept(&self) -> Vec<(BlockName, Body)> {
        let is_kept = |put: &Put| self.notes.arena().is_some_and(|arena| arena.find(&put.body.bytes).is_some());
        self.table.lock().waiting.values().filter(|put| !is_kept(put)).map(|put| (put.name, put.body.clone())).collect()
    }

    /// Gives the blocks that wait to the next process of the mount, unless they are in the arena.
    pub fn pack(&self, parcel: &mut Parcel<'_>) {
        for (name, Body { mut bytes, tail }) in self.unkept() {
            let payload = parcel.refer(&mut bytes);
            parcel.put(key_of(name), &kinds::Block { len: name.len, bytes, tail, payload });
        }
    }

    pub fn unpack(self: &Arc<Self>, parcel: &Found) {
        let mut table = self.table.lock();
        for ((slice_id, index), kinds::Block { len, bytes, tail, payload }) in parcel.all() {
            let bytes = parcel.payload(payload).unwrap_or(bytes);
            let name = BlockName { slice_id, index: index as u32, len };
            self.add(&mut table, Put::inherited(name, Body { bytes, tail }));
        }
    }

    /// Goes on with the blocks in the arenas of earlier processes.
    pub fn resume(self: &Arc<Self>, found: &Found) {
        let mut table = self.table.lock();
        for (key @ (slice_id, index), kinds::KeptUpload { len, tail, .. }) in found.all() {
            let Some(bytes) = self.notes.inherited::<kinds::KeptUpload>(key) else { continue };
            let name = BlockName { slice_id, index: index as u32, len };
            self.add(&mut table, Put::inherited(name, Body { bytes, tail }));
        }
    }

    async fn upload(&self, number: u64) {
        let parts = |put: &Put| (put.name, put.body.clone(), put.unwanted.clone());
        let Some((name, body, unwanted)) = self.table.lock().waiting.get(&number).map(parts) else { return };
        let mut place = None;
        loop {
            if place.is_none() {
                place = self.places.acquire().await.ok();
            }
            let Err(error) = self.bucket.put(name, body.clone(), None).await else { break };
            tracing::error!(key = %name, %error, "upload failed; what this mount has done since is kept and waits for it");
            if !error.is_outage() {
                // Metadata waits for the blocks behind this one until they are refused too.
                place = None;
                let mut table = self.table.lock();
                table.stuck.insert(number, error);
                self.stored.notify_waiters();
                self.uploads.stored_before(table.first_awaited());
            }
            if unwanted.run_until_cancelled(tokio::time::sleep(PAUSE)).await.is_none() {
                break;
            }
        }
        let mut table = self.table.lock();
        table.waiting.remove(&number);
        table.stuck.remove(&number);
        table.bytes -= body.len();
        if table.numbers.get(&name) == Some(&number) {
            table.numbers.remove(&name);
            self.notes.edit(|edit| {
                edit.remove::<kinds::Unstored>(key_of(name));
                edit.remove::<kinds::KeptUpload>(key_of(name));
            });
        }
        self.uploads.stored_before(table.first_awaited());
        drop(table);
        self.stored.notify_waiters();
    }

    /// Why some block is stuck.
    pub fn refusal(&self) -> Option<ObjectError> {
        self.table.lock().stuck.values().next().cloned()
    }

    pub fn is_stuck(&self) -> bool {
        !self.table.lock().stuck.is_empty()
    }

    pub fn has(&self, name: BlockName) -> bool {
        self.table.lock().numbers.contains_key(&name)
    }

    /// No file needs the block. Waits for the attempt that runs.
    pub(crate) async fn cancel(&self, name: BlockName) {
        {
            let table = self.table.lock();
            table.numbers.get(&name).and_then(|number| table.waiting.get(number)).inspect(|put| put.unwanted.cancel());
        }
        self.uploaded(name).await;
    }

    /// Waits until a block is stored or stuck. The caller commits no stuck block.
    pub async fn answered(&self, name: BlockName) {
        let is_answered = |table: &mut Table| {
            let Some(&number) = table.numbers.get(&name) else { return true };
            let is_stuck = table.stuck.contains_key(&number);
            table.waiting.entry(number).and_modify(|put| put.may_be_passed = is_stuck);
            self.uploads.stored_before(table.first_awaited());
            is_stuck
        };
        let _ = tokio::time::timeout(ANSWER_MAX, self.until(is_answered)).await;
    }

    /// Waits until each block of an earlier process is stored or stuck. Before that, `refusal` cannot know of it.
    pub async fn inherited_answered(&self) {
        // They have the lowest numbers.
        let are_answered = |table: &mut Table| {
            let mut inherited = table.waiting.iter().take_while(|(_, put)| put.is_inherited);
            inherited.all(|(number, _)| table.stuck.contains_key(number))
        };
        let _ = tokio::time::timeout(ANSWER_MAX, self.until(are_answered)).await;
    }

    /// Waits until an object is not on its way any more.
    async fn uploaded(&self, name: BlockName) {
        self.until(|table| !table.numbers.contains_key(&name)).await;
    }

    async fn until(&self, holds: impl Fn(&mut Table) -> bool) {
        loop {
            let mut stored = std::pin::pin!(self.stored.notified());
            // Registered first, so that no end of an upload is missed.
            stored.as_mut().enable();
            if holds(&mut self.table.lock()) {
                return;
            }
            if self.stopped.run_until_cancelled(stored).await.is_none() {
                return;
            }
        }
    }

    /// A block that waits here, with its checksums.
    pub fn get(&self, name: BlockName) -> Option<Bytes> {
        let table = self.table.lock();
        let Body { bytes, tail } = table.body(name)?;
        Some(if tail.is_empty() { bytes.clone() } else { [&bytes[..], tail].concat().into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BlockStore;
    use crate::object::Priority;
    use crate::object::fault::FaultStore;
    use crate::object::{LocalStore, Store};

    const A: BlockName = BlockName { slice_id: 1 << 32, index: 0, len: 3 };
    const B: BlockName = BlockName { index: 1, ..A };

    fn body() -> Body {
        Bytes::from_static(b"abc").into()
    }

    fn staged(objects: Store, uploads: &Uploads) -> BlockStore {
        let memory_stage =
            Some(MemoryStage::new(objects.clone().into(), Arc::default(), uploads.clone(), 4, Notes::default()));
        BlockStore { memory_stage, ..objects.into() }
    }

    async fn stage(name: &str) -> (BlockStore, Arc<FaultStore>, Uploads) {
        let dir = std::env::temp_dir().join(format!("holdfast-stage-{name}-{}", std::process::id()));
        let store = Arc::new(FaultStore::new(Arc::new(LocalStore::new(dir, false))));
        store.store().prepare().await.expect("makes its directory");
        let uploads = Uploads::default();
        (staged(store.store(), &uploads), store, uploads)
    }

    #[tokio::test]
    async fn a_put_returns_first_and_metadata_waits_until_it_is_stored() {
        let (stage, store, uploads) = stage("first").await;
        store.set(|faults| faults.put_delay = Duration::from_millis(50));
        stage.put(A, body(), Some(false), None).await.expect("takes it");
        let begun = uploads.begun();
        assert!(uploads.stored() < begun, "it is on its way");
        assert_eq!(stage.get(A, Priority::Demand).await.as_deref(), Ok(&b"abc"[..]));
        assert_eq!(stage.get_range(A, 1..9, Priority::Demand).await.as_deref(), Ok(&b"bc"[..]));
        uploads.reached(begun).await;
        assert_eq!(store.store().get(&A.key()).await.as_deref(), Ok(&b"abc"[..]));
        stage.delete(A).await.expect("deletes");
        assert!(stage.get(A, Priority::Demand).await.is_err());
    }

    #[tokio::test]
    async fn in_an_outage_only_the_uploads_that_have_a_place_try_again() {
        let (stage, store, _) = stage("outage").await;
        store.set_puts_fail(true);
        tokio::time::pause();
        let memory = stage.memory_stage.expect("has one");
        let taken = (0..40).filter(|index| memory.take(BlockName { index: *index, ..A }, &body())).count();
        tokio::time::sleep(PAUSE * 5 / 2).await;
        assert_eq!(store.counts().puts, 3 * taken.min(4) as u64);
    }

    #[tokio::test]
    async fn while_the_store_is_slow_a_put_takes_as_long_as_the_store() {
        let (stage, store, uploads) = stage("slow").await;
        store.fail_next_puts(1);
        stage.put(A, body(), Some(false), None).await.expect("takes it");
        tokio::time::sleep(UPLOAD_MAX).await;
        let begun = uploads.begun();
        stage.put(B, body(), Some(false), None).await.expect("stores it");
        assert_eq!((uploads.begun(), store.store().get(&B.key()).await.as_deref()), (begun, Ok(&b"abc"[..])));
        stage.delete(A).await.expect("waits for its upload");
        assert_eq!(uploads.stored(), begun);
    }
}
