//! Solo: while one thread alone asks, and for small things, one reader answers and the others rest. The kernel would
//! give its requests to all readers in turn, and each would begin with cold caches.
//!
//! Invariant: a reader rests only while requests are taken. So one that hangs holds up the others for two ticks.
//!
//! Another caller or a large transfer wakes the resting readers, three of four. We rejected polling `/dev/fuse`: it
//! gains little, and costs processor time.
//!
//! The readers do not follow a caller to its core. The scheduler keeps the two together only if the reader has the
//! policy `SCHED_IDLE`, and then it starves: beside four busy loops, the read of a warm file took 71 ms in place of
//! 0.3. FUSE over io_uring has a queue for each core, and saves a quarter of a bare request's time, but kernels have it
//! off by default.

use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Threads that read requests. More than cores, so that a lookup does not wait while others copy large writes.
pub(crate) const READERS_COUNT: usize = 4;
/// So many requests of one thread in a row begin a solo.
const ROW_MIN: u64 = 16;
/// So many requests without a thread in a row end it: their callers are in another pid namespace, and may be many.
const NAMELESS_MAX: u64 = ROW_MIN / 2;
/// To copy more takes longer than to wake another reader.
const SMALL_BYTES_MAX: usize = 128 << 10;
/// Longer than a round of the cluster, for which the thread may wait.
const TICK: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub struct Solo {
    thread: AtomicU32,
    /// Requests of that thread in a row.
    row: AtomicU64,
    /// Requests without a thread in a row.
    nameless: AtomicU64,
    resting_count: Mutex<usize>,
    ended: Condvar,
}

impl Solo {
    /// A reader has taken a request. `thread` 0 is the kernel, which releases files for all.
    pub fn note(&self, thread: u32) {
        let is_another = if thread == 0 {
            self.nameless.fetch_add(1, Relaxed) >= NAMELESS_MAX
        } else {
            self.nameless.store(0, Relaxed);
            self.thread.swap(thread, Relaxed) != thread
        };
        if is_another {
            self.end();
        }
        self.row.fetch_add(1, Relaxed);
    }

    /// A reader is about to copy so many bytes.
    pub(crate) fn note_copy(&self, len: usize) {
        if len > SMALL_BYTES_MAX {
            self.end();
        }
    }

    fn end(&self) {
        if self.row.swap(0, Relaxed) >= ROW_MIN {
            self.ended.notify_all();
        }
    }

    /// A reader calls this before each read. Returns when it is needed, or when the mount is idle.
    pub fn rest(&self) {
        self.rest_by(TICK);
    }

    fn rest_by(&self, tick: Duration) {
        let mut seen = self.row.load(Relaxed);
        if seen < ROW_MIN {
            return;
        }
        let mut resting_count = self.resting_count.lock();
        if *resting_count + 1 >= READERS_COUNT {
            return;
        }
        *resting_count += 1;
        while self.ended.wait_for(&mut resting_count, tick).timed_out() {
            let row = self.row.load(Relaxed);
            if row <= std::mem::replace(&mut seen, row) {
                break;
            }
        }
        *resting_count -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: Duration = Duration::from_secs(3600);

    fn begun() -> Solo {
        let solo = Solo::default();
        (0..ROW_MIN).for_each(|number| solo.note(if number % 4 == 3 { 0 } else { 7 }));
        solo
    }

    #[test]
    fn all_readers_but_one_rest_until_another_thread_asks_or_much_is_copied() {
        for end in [|solo: &Solo| solo.note(8), |solo: &Solo| solo.note_copy(1 << 20)] {
            let solo = begun();
            solo.note_copy(4096);
            std::thread::scope(|threads| {
                (1..READERS_COUNT).for_each(|_| drop(threads.spawn(|| solo.rest_by(NEVER))));
                while *solo.resting_count.lock() < READERS_COUNT - 1 {
                    std::thread::yield_now();
                }
                solo.rest_by(NEVER);
                end(&solo);
            });
            solo.rest_by(NEVER);
            assert_eq!(*solo.resting_count.lock(), 0);
        }
    }

    #[test]
    fn callers_that_the_kernel_cannot_name_have_no_solo() {
        for solo in [Solo::default(), begun()] {
            (0..2 * ROW_MIN).for_each(|_| solo.note(0));
            assert!(solo.row.load(Relaxed) < ROW_MIN);
        }
    }

    #[test]
    fn nobody_rests_for_long_while_no_request_is_taken() {
        let solo = begun();
        solo.rest();
        assert_eq!(*solo.resting_count.lock(), 0);
    }
}
