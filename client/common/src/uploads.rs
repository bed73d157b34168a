//! Uploads: numbers the objects that are on their way to the store, so that no metadata that names them is sent before
//! they are there. The stage in memory counts, and the queue of `--writeback` waits.

use holdfast_proto::pb::mutation::Op;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

#[derive(Clone, Debug)]
pub struct Uploads {
    begun: Arc<AtomicU64>,
    /// All up to this number are stored.
    stored: Arc<watch::Sender<u64>>,
}

impl Default for Uploads {
    fn default() -> Uploads {
        Uploads { begun: Arc::default(), stored: Arc::new(watch::Sender::new(0)) }
    }
}

impl Uploads {
    /// Returns the number of a new one.
    pub fn begin(&self) -> u64 {
        self.begun.fetch_add(1, Ordering::AcqRel) + 1
    }

    pub fn begun(&self) -> u64 {
        self.begun.load(Ordering::Acquire)
    }

    /// This one is the first that is not stored yet. None: all are.
    pub fn stored_before(&self, first: Option<u64>) {
        self.stored.send_replace(first.map_or_else(|| self.begun(), |first| first - 1));
    }

    pub fn stored(&self) -> u64 {
        *self.stored.borrow()
    }

    /// Waits until all up to this number are stored.
    pub async fn reached(&self, number: u64) {
        // The sender lives as long as this.
        let _ = self.stored.subscribe().wait_for(|stored| *stored >= number).await;
    }

    /// The last object that an operation may name. 0: it names none.
    pub fn named_by(&self, op: &Op) -> u64 {
        let names_objects = match op {
            Op::CommitWrite(op) => op.slices.iter().any(|slice| slice.slice_len > 0),
            Op::Pack(_) => true,
            _ => false,
        };
        if names_objects { self.begun() } else { 0 }
    }
}
