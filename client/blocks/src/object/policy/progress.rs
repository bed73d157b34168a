//! Whether bytes still move between this machine and the store. A slow line may take minutes for a block, and a dead
//! connection takes for ever. So a request is given up when nothing has moved for some time, not after some time.

use bytes::Bytes;
use parking_lot::Mutex;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// A body is given to the connection in pieces of this size, bytes.
pub const PIECE_BYTES: usize = 16 << 10;
/// The kernel takes no bytes until a third of its buffer is free, which is long on a line that many blocks share. It
/// ends a connection by itself when the other side takes nothing, so this is only a last resort.
const SENDING_FACTOR: u32 = 10;
/// The last bytes fill the kernel's buffer, and need some times as long as the third of it did.
const BUFFER_FACTOR: u32 = 4;

/// A reply counts as moving each time that so many bytes have come. With 15 s for an attempt, that is a minimum rate of
/// about 1 KiB/s.
const RECEIVED_STEP_BYTES: u64 = 16 << 10;

static MOVES: AtomicU64 = AtomicU64::new(0);

/// Grows while bytes move between this process and a store.
pub fn moves() -> u64 {
    MOVES.load(Relaxed)
}

/// The progress of one request.
#[derive(Debug)]
pub struct Progress {
    start: Instant,
    /// Milliseconds after `start`.
    moved_at: AtomicU64,
    is_sending: AtomicBool,
    /// Of the body of the reply.
    received_bytes: AtomicU64,
    /// The longest time for which the connection took no piece of the body, milliseconds.
    pause: AtomicU64,
    /// Is set if the request is given up.
    alarm: Mutex<Arc<AtomicBool>>,
}

impl Default for Progress {
    fn default() -> Progress {
        let (start, [moved_at, pause]) = (Instant::now(), [AtomicU64::new(0), AtomicU64::new(0)]);
        Progress {
            start,
            moved_at,
            is_sending: AtomicBool::new(false),
            received_bytes: AtomicU64::new(0),
            pause,
            alarm: Mutex::default(),
        }
    }
}

impl Progress {
    pub fn moved(&self) {
        MOVES.fetch_add(1, Relaxed);
        self.moved_at.store(self.start.elapsed().as_millis() as u64, Relaxed);
    }

    /// A piece of the reply has come. A trickle is no progress.
    pub fn received(&self, len: usize) {
        let before = self.received_bytes.fetch_add(len as u64, Relaxed);
        if before == 0 || before / RECEIVED_STEP_BYTES != (before + len as u64) / RECEIVED_STEP_BYTES {
            self.moved();
        }
    }

    pub fn has_received(&self) -> bool {
        self.received_bytes.load(Relaxed) > 0
    }

    /// Ends when nothing has moved for so long.
    pub async fn until_idle_for(&self, time: Duration) {
        while self.idle() < time {
            tokio::time::sleep(time.saturating_sub(self.idle())).await;
        }
    }

    /// Sets this flag if the request is given up.
    pub fn on_silence(&self, alarm: Arc<AtomicBool>) {
        *self.alarm.lock() = alarm;
    }

    /// How long nothing has moved.
    pub fn idle(&self) -> Duration {
        self.start.elapsed().saturating_sub(Duration::from_millis(self.moved_at.load(Relaxed)))
    }

    /// Whether a part of the body still waits for the connection. If not, the last bytes may be on their way.
    pub fn is_sending(&self) -> bool {
        self.is_sending.load(Relaxed)
    }

    fn sends(&self, left: &[Bytes]) {
        self.pause.fetch_max(self.idle().as_millis() as u64, Relaxed);
        self.moved();
        self.is_sending.store(left.iter().any(|part| !part.is_empty()), Relaxed);
    }

    /// Runs a request until it ends. None: nothing has moved for `idle_max`. When the connection has taken the whole
    /// body, the last bytes and the answer get `last_max` in addition, and more on a line that is slow.
    pub async fn watch<T>(
        &self,
        idle_max: Duration,
        last_max: Duration,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let mut request = std::pin::pin!(request);
        loop {
            let buffer = Duration::from_millis(self.pause.load(Relaxed)) * BUFFER_FACTOR;
            let allowed = if self.is_sending() { idle_max * SENDING_FACTOR } else { idle_max + last_max + buffer };
            let patience = allowed.saturating_sub(self.idle());
            if patience.is_zero() {
                self.alarm.lock().store(true, Relaxed);
                return None;
            }
            if let Ok(answer) = tokio::time::timeout(patience, &mut request).await {
                return Some(answer);
            }
        }
    }
}

/// The body in pieces of at most `piece_bytes`. Each one that the connection takes is progress.
pub fn pieces(
    mut parts: Vec<Bytes>,
    piece_bytes: usize,
    progress: Arc<Progress>,
) -> impl Iterator<Item = Bytes> + Send + 'static {
    progress.sends(&parts);
    std::iter::from_fn(move || {
        let part = parts.iter_mut().find(|part| !part.is_empty())?;
        let piece = part.split_to(part.len().min(piece_bytes));
        progress.sends(&parts);
        Some(piece)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_lasts_as_long_as_something_moves() {
        let idle_max = Duration::from_millis(100);
        let progress = Progress::default();
        let slow = async {
            for _ in 0..10 {
                tokio::time::sleep(Duration::from_millis(30)).await;
                progress.moved();
            }
        };
        assert_eq!(progress.watch(idle_max, Duration::ZERO, slow).await, Some(()));
        let stuck = tokio::time::sleep(Duration::from_secs(60));
        assert_eq!(Progress::default().watch(idle_max, Duration::ZERO, stuck).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reply_that_trickles_is_given_up_and_a_slow_one_is_not() {
        for (bytes_per_s, outcome) in [(1, None), (2000, Some(()))] {
            let progress = Progress::default();
            let reply = async {
                for _ in 0..100 {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    progress.received(bytes_per_s);
                }
            };
            assert_eq!(progress.watch(Duration::from_secs(15), Duration::ZERO, reply).await, outcome);
        }
    }

    #[test]
    fn the_pieces_of_a_body_are_the_body() {
        let (bytes, tail) = (Bytes::from(vec![7; 3 * PIECE_BYTES + 5]), Bytes::from_static(b"tail"));
        let cut: Vec<Bytes> = pieces(vec![bytes.clone(), tail.clone()], PIECE_BYTES, Arc::default()).collect();
        assert!(cut.concat() == [bytes, tail].concat() && cut.iter().all(|piece| piece.len() <= PIECE_BYTES));
        assert_eq!(pieces(vec![Bytes::new()], PIECE_BYTES, Arc::default()).count(), 0);
    }
}
