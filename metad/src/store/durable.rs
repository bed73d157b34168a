//! DurableStore: the storage of a node's state machine. Reads look at the newest changes, then at those being drained,
//! then at the image. Acknowledgements wait for nothing here: the log is durable, and is replayed from `image_index`
//! on. Checkpoints are in durable_checkpoint.rs, and long reads in durable_still.rs.
//!
//! The caller puts Raft's applied log id and membership into each batch (keys::raft_applied, keys::raft_membership). So
//! the image always has those of its own index.
//!
//! A frozen generation exists only while somebody holds the gate: a drain, or `still`, for which a commit freezes the
//! changes at the requested index. Nobody holds the gate for longer than a drain, except to load a checkpoint. A start
//! freezes the changes of an interrupted drain again, and whoever takes the gate first completes it.

use super::checkpoint::Pair;
use super::checkpoint_dir::CheckpointDir;
use super::cursor::Cursor;
use super::drain::{self, Failpoint};
use super::failure::with_causes;
use super::image_dir::{ImageDir, Interrupted, checkpoint_dir_of, is_damage, mark_suspect};
use super::journal::Span;
use super::sled_image::SledImage;
use super::undo::Undo;
use bytes::Bytes;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_rules::store::memtable::{Changes, Layered, Memtable};
use holdfast_rules::store::{Batch, KvCommit, KvRead, StoreError, Visit};
use parking_lot::{Condvar, Mutex, MutexGuard, RwLock};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;

#[derive(Clone, Debug)]
pub struct DurableOptions {
    /// A generation is drained when it takes this much memory. A large value means that a hot key is written once for
    /// many changes.
    pub drain_bytes: usize,
    /// Or after this many writes, even if all are to one key. A restart replays what was not drained.
    pub drain_writes: usize,
    /// Size of sled's cache.
    pub cache_bytes: usize,
    /// During a drain, commits wait once the new changes exceed `drain_bytes` times this factor. A caller that
    /// asks `has_room` never gets that far.
    pub stall_factor: usize,
    /// For tests: the first drain stops for good before this step, as if killed.
    pub stop_after: Option<usize>,
}

impl Default for DurableOptions {
    fn default() -> DurableOptions {
        DurableOptions {
            drain_bytes: 64 << 20,
            drain_writes: 250_000,
            cache_bytes: 256 << 20,
            stall_factor: 3,
            stop_after: None,
        }
    }
}

pub struct DurableStore {
    shared: Arc<Shared>,
    drainer: Option<JoinHandle<()>>,
}

struct Shared {
    dir: PathBuf,
    checkpoints: CheckpointDir,
    /// Held by whoever writes a checkpoint or joins journals. Taken before `gate`.
    writing: Mutex<()>,
    options: DurableOptions,
    layers: RwLock<Layers>,
    /// Held by whoever writes to the image or needs it to stand still. Taken before `layers`, never after.
    gate: Mutex<ImageDir>,
    /// One for each reader of a still state. Added to under the gate.
    undos: Mutex<Vec<Weak<Undo>>>,
    stills_count: AtomicU64,
    image_index: AtomicU64,
    signal: Mutex<Signal>,
    wake_drainer: Condvar,
    drained: Condvar,
    froze: Condvar,
    poison: OnceLock<String>,
    on_poison: OnceLock<OnPoison>,
    failpoint: Failpoint,
}

type OnPoison = Box<dyn Fn(&str) + Send + Sync>;

#[derive(Default)]
struct Signal {
    wanted: bool,
    stopping: bool,
}

struct Layers {
    active: Memtable,
    frozen: Option<Arc<Generation>>,
    image: Arc<SledImage>,
    /// Log index of the newest batch.
    index: u64,
    /// The commit of this index, or of a later one, freezes the active changes. Somebody holds the gate and waits for
    /// that.
    freeze_at: Option<u64>,
}

/// Changes that are being drained. With them the image is at `index`.
struct Generation {
    table: Memtable,
    index: u64,
    /// Their journal, if an earlier process has written it.
    interrupted: Option<Span>,
    /// How many of them have reached the image.
    written: AtomicUsize,
}

impl Layers {
    fn at(index: u64, image: Arc<SledImage>) -> Layers {
        Layers { active: Memtable::default(), frozen: None, image, index, freeze_at: None }
    }

    /// Freezes the active changes as a generation.
    fn freeze(&mut self) -> Arc<Generation> {
        self.freeze_at = None;
        let table = std::mem::take(&mut self.active);
        let generation = Arc::new(Generation { table, index: self.index, interrupted: None, written: 0.into() });
        self.frozen.insert(generation).clone()
    }

    fn take_in(&mut self, batch: Batch) -> Result<(), StoreError> {
        let image = Cursor::new(&self.image);
        let below = below(self.frozen.as_deref(), &image);
        for (key, value) in batch.0 {
            // A tombstone is needed only if it hides something. Without it, short-lived keys leave nothing that later
            // scans have to skip.
            if value.is_none() && below.get(&key)?.is_none() {
                self.active.forget(&key);
            } else {
                self.active.put(key, value);
            }
        }
        Ok(())
    }
}

/// The state without the active changes.
fn below<'a>(frozen: Option<&'a Generation>, image: &'a Cursor<'_>) -> Layered<'a> {
    static NONE: Changes = Changes::new();
    Layered { upper: frozen.map_or(&NONE, |frozen| frozen.table.changes()), lower: image }
}

impl DurableStore {
    /// Opens the image in `dir`. A damaged one is moved to `<dir>.damaged-<n>`, and the store starts empty at index 0.
    ///
    /// # Errors
    /// The directory cannot be read or written, or another process has it open.
    pub fn open(dir: &Path, options: DurableOptions) -> Result<DurableStore, StoreError> {
        let mut store = DurableStore::without_drainer(dir, options)?;
        let background = store.shared.clone();
        let drainer = std::thread::Builder::new()
            .name("drain".into())
            .spawn(move || background.drain_loop())
            .map_err(|source| StoreError::Io { context: "start the drain thread".into(), source })?;
        store.drainer = Some(drainer);
        Ok(store)
    }

    fn without_drainer(dir: &Path, options: DurableOptions) -> Result<DurableStore, StoreError> {
        let (image_dir, interrupted) = ImageDir::open(dir, options.cache_bytes)?;
        let image = image_dir.image.clone();
        let frozen = interrupted.map(|Interrupted { span, changes }| {
            Arc::new(Generation { table: changes, index: span.to_index, interrupted: Some(span), written: 0.into() })
        });
        let index = frozen.as_ref().map_or_else(|| image.index(), |frozen| Ok(frozen.index))?;
        let layers = Layers { frozen, ..Layers::at(index, image) };
        let shared = Arc::new(Shared {
            dir: dir.to_path_buf(),
            checkpoints: CheckpointDir::open(&checkpoint_dir_of(dir))?,
            writing: Mutex::default(),
            failpoint: Failpoint::after(options.stop_after),
            options,
            layers: RwLock::new(layers),
            gate: Mutex::new(image_dir),
            undos: Mutex::default(),
            stills_count: AtomicU64::new(0),
            image_index: AtomicU64::new(index),
            signal: Mutex::default(),
            wake_drainer: Condvar::new(),
            drained: Condvar::new(),
            froze: Condvar::new(),
            poison: OnceLock::new(),
            on_poison: OnceLock::new(),
        });
        Ok(DurableStore { shared, drainer: None })
    }

    /// Why the store refuses all calls. None: it works.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.shared.poison.get().map(String::as_str)
    }

    /// Reports the failure that poisons the store, whichever thread meets it, and also if it has happened already.
    pub(crate) fn on_failure(&self, report: impl Fn(&str) + Send + Sync + 'static) {
        let report = self.shared.on_poison.get_or_init(|| Box::new(report));
        // `poisoning` takes this lock too, so one of the two sees what the other has set.
        let _signal = self.shared.signal.lock();
        self.failure().into_iter().for_each(report);
    }

    /// Log index up to which the image and its journal have everything on stable storage. The log is needed from the
    /// next index on.
    pub fn image_index(&self) -> u64 {
        self.shared.image_index.load(Ordering::Acquire)
    }

    /// Log index up to which the journals of drains have been kept for the next checkpoint.
    pub(crate) fn kept_index(&self) -> u64 {
        self.shared.interrupted().map_or_else(|| self.image_index(), |(span, _)| span.from_index)
    }

    /// Drains everything that was committed before the call. An orderly stop does this to make the next start short.
    ///
    /// # Errors
    /// The disk failed; the store is poisoned.
    pub fn drain_now(&self) -> Result<(), StoreError> {
        self.shared.drain_all(&self.shared.take_gate()?)
    }

    /// Whether the next commit may come. If changes arrive faster than they are drained, they get memory for one
    /// generation, and for a second one as the drain goes on. So writers are slowed evenly, and never stopped for long.
    pub(crate) fn has_room(&self) -> bool {
        let layers = self.shared.layers.read();
        let Some(frozen) = layers.frozen.as_ref().filter(|_| self.shared.poison.get().is_none()) else { return true };
        let done = frozen.written.load(Ordering::Relaxed) as f64 / frozen.table.changes().len().max(1) as f64;
        (layers.active.bytes() as f64) < self.shared.options.drain_bytes as f64 * (1.0 + done.min(1.0))
    }
}

impl Drop for DurableStore {
    fn drop(&mut self) {
        self.shared.signal.lock().stopping = true;
        self.shared.wake_drainer.notify_all();
        if let Some(drainer) = self.drainer.take()
            && drainer.join().is_err()
        {
            tracing::error!("the drain thread panicked");
        }
    }
}

impl KvCommit for DurableStore {
    fn view<R>(&self, read: impl FnOnce(&dyn KvRead) -> R) -> R {
        let layers = self.shared.layers.read();
        let image = Cursor::new(&layers.image);
        let lower = &below(layers.frozen.as_deref(), &image);
        read(&DurableView { shared: &self.shared, layers: Layered { upper: layers.active.changes(), lower } })
    }

    fn commit(&self, index: u64, batch: Batch) -> Result<(), StoreError> {
        self.shared.check_poison()?;
        let mut layers = self.shared.layers.write();
        self.shared.poisoning(layers.take_in(batch))?;
        layers.index = index;
        let froze = layers.freeze_at.is_some_and(|at| at <= index);
        if froze {
            layers.freeze();
        }
        let active_bytes = layers.active.bytes();
        let full = self.shared.is_full(&layers.active);
        drop(layers);
        if froze {
            let _signal = self.shared.signal.lock();
            self.shared.froze.notify_all();
        }
        if full {
            self.shared.want_drain(active_bytes)?;
        }
        Ok(())
    }
}

impl Shared {
    fn check_poison(&self) -> Result<(), StoreError> {
        self.poison.get().map_or(Ok(()), |reason| Err(StoreError::Poisoned(reason.clone())))
    }

    /// After a failure the store's contents are uncertain. So all later calls are refused, and the next start checks
    /// the image.
    fn poisoning<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error) = &result {
            let mut first = false;
            let reason = self.poison.get_or_init(|| {
                first = true;
                with_causes(error)
            });
            if first && is_damage(error) {
                mark_suspect(&self.dir, error);
            }
            let _signal = self.signal.lock();
            self.drained.notify_all();
            self.on_poison.get().into_iter().for_each(|report| report(reason));
        }
        result
    }

    fn interrupted(&self) -> Option<(Span, Arc<Generation>)> {
        let frozen = self.layers.read().frozen.clone()?;
        Some((frozen.interrupted?, frozen))
    }

    /// When it returns, no generation is frozen.
    fn take_gate(&self) -> Result<MutexGuard<'_, ImageDir>, StoreError> {
        let gate = self.gate.lock();
        self.check_poison()?;
        if let Some((span, generation)) = self.interrupted() {
            self.poisoning(drain::redo(&gate, span, &generation.table, &generation.written))?;
            self.release(generation);
        }
        Ok(gate)
    }

    fn is_full(&self, active: &Memtable) -> bool {
        active.bytes() >= self.options.drain_bytes || active.writes_count() >= self.options.drain_writes
    }

    /// Wakes the drain thread. Waits for it only if far too much has gathered.
    fn want_drain(&self, active_bytes: usize) -> Result<(), StoreError> {
        let mut signal = self.signal.lock();
        if !signal.wanted {
            signal.wanted = true;
            self.wake_drainer.notify_one();
        }
        let stall_bytes = self.options.drain_bytes.saturating_mul(self.options.stall_factor.max(1));
        if active_bytes >= stall_bytes && self.layers.read().frozen.is_some() && self.poison.get().is_none() {
            self.drained.wait(&mut signal);
        }
        drop(signal);
        self.check_poison()
    }

    fn drain_loop(&self) {
        loop {
            // The first round completes an interrupted drain.
            if self.poison.get().is_none()
                && let Err(error) = self.drain_if_full()
            {
                tracing::error!(%error, source = ?std::error::Error::source(&error), "drain failed: the store stops");
            }
            let mut signal = self.signal.lock();
            while !signal.wanted && !signal.stopping {
                self.wake_drainer.wait(&mut signal);
            }
            if signal.stopping {
                return;
            }
            signal.wanted = false;
        }
    }

    /// `still` may have drained the changes in the meantime.
    fn drain_if_full(&self) -> Result<(), StoreError> {
        let gate = self.take_gate()?;
        let is_full = self.is_full(&self.layers.read().active);
        if is_full { self.drain_generation(&gate) } else { Ok(()) }
    }

    fn drain_all(&self, gate: &MutexGuard<'_, ImageDir>) -> Result<(), StoreError> {
        let idle = {
            let layers = self.layers.read();
            // The first log entry has index 0, as an empty image has.
            layers.index == self.image_index.load(Ordering::Acquire) && layers.active.is_empty()
        };
        if idle { Ok(()) } else { self.drain_generation(gate) }
    }

    fn drain_generation(&self, gate: &MutexGuard<'_, ImageDir>) -> Result<(), StoreError> {
        let generation = {
            let mut layers = self.layers.write();
            match &layers.frozen {
                Some(frozen) => frozen.clone(),
                None => layers.freeze(),
            }
        };
        let index = generation.index;
        self.undos().iter().for_each(|undo| undo.save(&gate.image, generation.table.changes()));
        self.poisoning(drain::run(gate, index, &generation.table, &generation.written, &self.failpoint))?;
        self.release(generation);
        Ok(())
    }

    /// Call it when the image has the frozen generation. To free such a large tree takes time, so that comes last.
    fn release(&self, generation: Arc<Generation>) {
        self.layers.write().frozen = None;
        self.image_index.store(generation.index, Ordering::Release);
        // Taking the lock makes sure that a commit that is about to wait gets this notification.
        let _signal = self.signal.lock();
        self.drained.notify_all();
    }

    /// Replaces the state by `pairs` (ascending), the state at `index`. The old state stays until the new one is
    /// complete.
    fn replace(
        &self,
        gate: &mut ImageDir,
        index: u64,
        pairs: &mut dyn Iterator<Item = std::io::Result<Pair>>,
    ) -> Result<(), StoreError> {
        self.undos().iter().for_each(|undo| undo.lose("a checkpoint has replaced it".to_owned()));
        // The new image has a cache of its own.
        gate.image.page_out()?;
        let next = gate.create_next()?;
        crash_point(Point::ImageCreated);
        drain::fill_new(&next.image, pairs)?;
        next.image.finish(index)?;
        crash_point(Point::ImageFilled);
        next.make_current()?;
        crash_point(Point::ImageCurrent);
        let image = next.image.clone();
        let old = std::mem::replace(&mut *self.layers.write(), Layers::at(index, image));
        self.image_index.store(index, Ordering::Release);
        drop(old);
        *gate = next;
        gate.remove_others()?;
        crash_point(Point::ImageReplaced);
        Ok(())
    }
}

struct DurableView<'a> {
    shared: &'a Shared,
    layers: Layered<'a>,
}

impl KvRead for DurableView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.shared.check_poison()?;
        self.shared.poisoning(self.layers.get(key))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.shared.check_poison()?;
        self.shared.poisoning(self.layers.scan(start, end, visit))
    }
}

#[path = "durable_checkpoint.rs"]
mod durable_checkpoint;
#[path = "durable_still.rs"]
mod durable_still;

#[cfg(test)]
#[path = "durable_checkpoint_test.rs"]
mod checkpoint_tests;
#[cfg(test)]
#[path = "durable_test.rs"]
mod tests;
