//! Transfers: the puts or the reads of one store. Tells a slow store from one that moves nothing.

use super::progress;
use crate::object::{Cause, ObjectError};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// A stall lasts so long after its last transfer has failed, because a mount begins another one.
const STALL_LASTS: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct Transfers {
    /// Also those that wait for their turn, or for their next attempt.
    running: AtomicUsize,
    /// Attempts that have failed or were given up, since the last one that has succeeded.
    failures: AtomicUsize,
    /// None: no transfer has waited for the store since its last success. A wait for the rate limit does not count.
    silence: Mutex<Option<Silence>>,
    attempts: AtomicUsize,
    /// Of the last attempt that has failed since the last success.
    failure: Mutex<Option<(Instant, String)>>,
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

impl Transfers {
    pub fn are_moving(&self) -> bool {
        self.running.load(Relaxed) > 0 && self.failures.load(Relaxed) == 0
    }

    /// For how long transfers have waited for a store that moves nothing. Moving bytes count as progress, unless
    /// attempts fail.
    pub fn stall(&self) -> Duration {
        self.end_old_stall();
        let mut silence = self.silence.lock();
        let Some(silence) = silence.as_mut() else { return Duration::ZERO };
        if silence.moves != progress::moves() && self.failures.load(Relaxed) == 0 {
            *silence = Silence::begin();
        }
        silence.since.elapsed()
    }

    /// The reason of a stall, for people.
    pub fn trouble(&self) -> String {
        self.failure.lock().as_ref().map_or_else(|| "it does not answer".to_owned(), |(_, why)| why.clone())
    }

    fn end_old_stall(&self) {
        let mut silence = self.silence.lock();
        let has_just_failed = || self.failure.lock().as_ref().is_some_and(|(at, _)| at.elapsed() < STALL_LASTS);
        if silence.is_some() && self.running.load(Relaxed) == 0 && !has_just_failed() {
            *silence = None;
        }
    }

    /// Runs a transfer with all its attempts.
    pub async fn whole<T>(&self, transfer: impl Future<Output = T>) -> T {
        self.end_old_stall();
        self.running.fetch_add(1, Relaxed);
        let _end = AtEnd(|| _ = self.running.fetch_sub(1, Relaxed));
        transfer.await
    }

    pub async fn attempt<T>(&self, request: impl Future<Output = Result<T, ObjectError>>) -> Result<T, ObjectError> {
        let failure = AtEnd(|| _ = self.failures.fetch_add(1, Relaxed));
        self.attempts.fetch_add(1, Relaxed);
        let end = AtEnd(|| _ = self.attempts.fetch_sub(1, Relaxed));
        self.silence.lock().get_or_insert_with(Silence::begin);
        let answer = request.await;
        if let Some(failure) = answer.as_ref().err().filter(|failure| !failure.is(Cause::Missing)) {
            *self.failure.lock() = Some((Instant::now(), failure.to_string()));
            return answer;
        }
        drop(end);
        std::mem::forget(failure);
        self.failures.store(0, Relaxed);
        *self.failure.lock() = None;
        let mut silence = self.silence.lock();
        *silence = (self.attempts.load(Relaxed) > 0).then(Silence::begin);
        answer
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
        let puts = Transfers::default();
        let put = puts.whole(async {
            sleep(10 * SECOND).await;
            puts.attempt(async { Err::<(), _>(ObjectError::refused("no bucket")) }).await.expect_err("fails");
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
