//! Bounds the parallel uploads, and shares them among files. Each file has only one block in the queue, so files take
//! turns, and none waits for the backlog of another.

use holdfast_blocks::object::rates::Flow;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

/// With so many places, one is kept for blocks that are not full. On a slow line, the others all end at the same time.
const RESERVES_FROM: usize = 8;

/// The uploads of one file.
#[derive(Default)]
pub struct FileUploads {
    /// Held by its block in the queue.
    turn: Mutex<()>,
    pub flow: Flow,
}

pub struct UploadPlaces {
    all: Semaphore,
    for_full_blocks: Semaphore,
}

/// Held during an upload.
pub struct Place<'a> {
    _permits: [Option<SemaphorePermit<'a>>; 2],
}

impl UploadPlaces {
    pub fn new(count: usize) -> UploadPlaces {
        let count = count.max(1);
        let reserved = usize::from(count >= RESERVES_FROM);
        UploadPlaces { all: Semaphore::new(count), for_full_blocks: Semaphore::new(count - reserved) }
    }

    pub async fn take(&self, uploads: &FileUploads, is_full_block: bool) -> Place<'_> {
        let _turn = uploads.turn.lock().await;
        let as_full_block = if is_full_block { self.for_full_blocks.acquire().await.ok() } else { None };
        Place { _permits: [as_full_block, self.all.acquire().await.ok()] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn beside_a_backlog_a_small_block_goes_at_once_and_a_full_one_second() {
        let places = UploadPlaces::new(8);
        let [copy, other] = [(); 2].map(|()| FileUploads::default());
        let mut backlog: Vec<_> = (0..30).map(|_| places.take(&copy, true).boxed()).collect();
        let mut in_flight: Vec<_> = backlog.iter_mut().filter_map(|take| take.now_or_never()).collect();
        assert_eq!(in_flight.len(), 7);
        assert!(places.take(&other, false).now_or_never().is_some());
        let mut full = places.take(&other, true).boxed();
        assert!((&mut full).now_or_never().is_none());
        in_flight.truncate(5);
        assert!(full.now_or_never().is_some());
    }
}
