//! Shows a reader the state of a DurableStore at one log index, for as long as it needs. Commits and drains go on.

use super::{DurableStore, Shared};
use crate::store::cursor::Cursor;
use crate::store::image_dir::scratch_dir_of;
use crate::store::undo::Undo;
use bytes::Bytes;
use holdfast_rules::store::{KvRead, StoreError, Visit};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The old values that a reader needs get this part of the size of the image's cache.
const UNDO_CACHE_DIVISOR: usize = 16;

impl DurableStore {
    /// Shows `read` the whole state at log index `at`. If that index has passed, or does not come within `wait`, `read`
    /// sees the state of that moment. The state is drained into the image for this.
    ///
    /// # Errors
    /// The disk failed; the store is poisoned.
    pub fn still<R>(&self, at: u64, wait: Duration, read: impl FnOnce(&dyn KvRead) -> R) -> Result<R, StoreError> {
        let shared = &*self.shared;
        let gate = shared.take_gate()?;
        shared.freeze_at(at, wait);
        shared.drain_all(&gate)?;
        let dir = self.scratch_dir().join(format!("undo-{}", shared.stills_count.fetch_add(1, Ordering::Relaxed)));
        let undo = Arc::new(Undo::new(dir, shared.options.cache_bytes / UNDO_CACHE_DIVISOR));
        shared.undos.lock().push(Arc::downgrade(&undo));
        let image = gate.image.clone();
        let view = StillView { shared, image: Cursor::new(&image), undo };
        drop(gate);
        let seen = read(&view);
        drop(view);
        shared.undos.lock().retain(|undo| undo.strong_count() > 0);
        Ok(seen)
    }

    /// A directory for temporary files. It may not exist yet.
    pub fn scratch_dir(&self) -> PathBuf {
        scratch_dir_of(&self.shared.dir)
    }
}

impl Shared {
    pub(super) fn undos(&self) -> Vec<Arc<Undo>> {
        self.undos.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Makes the commit of index `at` freeze the active changes, and waits for it. Waiting in vain is no error.
    fn freeze_at(&self, at: u64, wait: Duration) {
        {
            let mut layers = self.layers.write();
            if layers.index >= at {
                return;
            }
            layers.freeze_at = Some(at);
        }
        let deadline = Instant::now() + wait;
        let mut signal = self.signal.lock();
        while self.layers.read().frozen.is_none() {
            if self.froze.wait_until(&mut signal, deadline).timed_out() {
                break;
            }
        }
        drop(signal);
        self.layers.write().freeze_at = None;
    }
}

/// Exactly the state that the image had when `undo` was made.
struct StillView<'a> {
    shared: &'a Shared,
    image: Cursor<'a>,
    undo: Arc<Undo>,
}

impl KvRead for StillView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.undo.get(key, self.shared.poisoning(self.image.get(key))?)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        // Only failures of the image poison the store.
        let mut undone = Ok(());
        let scanned = self.image.scan_leaves(start, end, |range, leaf| {
            self.undo.scan(range, leaf.pairs(range), visit).unwrap_or_else(|error| {
                undone = Err(error);
                ControlFlow::Break(())
            })
        });
        self.shared.poisoning(scanned).and(undone)
    }
}
