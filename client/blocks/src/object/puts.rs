//! Puts: tells a slow store from one that takes nothing. Whoever waits for an upload gives up only on the second.

use super::failure::Failure;
use super::progress;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct Puts {
    /// Also those that wait for their turn, or for their next attempt.
    running: AtomicUsize,
    /// Attempts that have failed or were given up, since the last one that has succeeded.
    failures: AtomicUsize,
    /// None: no put has waited for the store since its last success. A wait for the rate limit does not count.
    silence: Mutex<Option<Silence>>,
    attempts: AtomicUsize,
}

#[derive(Clone, Copy, Debug)]
struct Silence {
    since: Instant,
    /// `progress::moves` at that moment.
    moves: u64,
}

impl Silence {
    fn begin() -> Silence {
        Silence { since: Instant::now(), moves: progress::moves() }
    }
}

/// Acts also when its future is dropped.
struct AtEnd<F: FnMut()>(F);

impl<F: FnMut()> Drop for AtEnd<F> {
    fn drop(&mut self) {
        self.0();
    }
}

impl Puts {
    pub fn are_moving(&self) -> bool {
        self.running.load(Relaxed) > 0 && self.failures.load(Relaxed) == 0
    }

    /// For how long puts have waited for a store that takes nothing. Moving bytes count as progress, unless attempts
    /// fail.
    pub fn stall(&self) -> Duration {
        let mut silence = self.silence.lock();
        let Some(silence) = silence.as_mut() else { return Duration::ZERO };
        if silence.moves != progress::moves() && self.failures.load(Relaxed) == 0 {
            *silence = Silence::begin();
        }
        silence.since.elapsed()
    }

    /// Runs a put with all its attempts.
    pub async fn whole<T>(&self, put: impl Future<Output = T>) -> T {
        self.running.fetch_add(1, Relaxed);
        let _end = AtEnd(|| {
            let mut silence = self.silence.lock();
            if self.running.fetch_sub(1, Relaxed) == 1 {
                *silence = None;
            }
        });
        put.await
    }

    pub async fn attempt(&self, put: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
        let failure = AtEnd(|| _ = self.failures.fetch_add(1, Relaxed));
        self.attempts.fetch_add(1, Relaxed);
        let end = AtEnd(|| _ = self.attempts.fetch_sub(1, Relaxed));
        self.silence.lock().get_or_insert_with(Silence::begin);
        put.await?;
        drop(end);
        std::mem::forget(failure);
        self.failures.store(0, Relaxed);
        let mut silence = self.silence.lock();
        *silence = (self.attempts.load(Relaxed) > 0).then(Silence::begin);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join;
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_wait_for_the_rate_limit_is_no_stall_and_a_failing_store_is_one() {
        let puts = Puts::default();
        let put = puts.whole(async {
            sleep(10 * SECOND).await;
            puts.attempt(async { Err(Failure::refused("no bucket")) }).await.expect_err("fails");
            sleep(10 * SECOND).await;
            puts.attempt(async { Ok(()) }).await.expect("works");
            sleep(10 * SECOND).await;
        });
        let sample = async {
            let mut stalls = Vec::new();
            for pause in [5, 10, 10] {
                sleep(pause * SECOND).await;
                stalls.push(puts.stall().as_secs());
            }
            stalls
        };
        assert_eq!(join(put, sample).await.1, [0, 5, 0]);
    }
}
