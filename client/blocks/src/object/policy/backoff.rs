//! RetryPolicy: repeats one request with growing pauses, until one deadline for all of its attempts. Time counts only
//! while nothing moves.

use super::attempt::Attempt;
use crate::object::{Cause, ObjectError};
use crate::retries::{self, Retries};
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_common::metrics;
use rand::RngExt;
use std::io::IsTerminal;
use std::sync::Once;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Adds time to an attempt for each byte, as on a usual line. The last ones may be on their way for so long.
const BYTES_PER_S_USUAL: u64 = 1 << 20;
/// If no answer came, the next attempt gets time for a slow line behind a proxy that takes whole bodies first.
const BYTES_PER_S_MIN: u64 = 64 << 10;
/// What the connection's buffers may hold, and how fast they empty if many blocks share a slow line.
const BUFFERS_BYTES: u64 = 512 << 10;
const BUFFERS_BYTES_PER_S_MIN: u64 = 8 << 10;

/// The last attempt begins at the deadline, and may be silent for this long.
const LAST_ATTEMPT_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Time for all attempts and pauses of one operation, without the time in which bytes moved, and without the extra
    /// time for a slow line.
    pub deadline: Duration,
    /// Maximum time without progress in one attempt, and without the time for its bytes. After a hanging connection,
    /// there must be time for another attempt.
    pub attempt_max: Duration,
    pub pause_first: Duration,
    pub pause_max: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        RetryPolicy {
            deadline: Duration::from_secs(30),
            attempt_max: Duration::from_secs(15),
            pause_first: Duration::from_millis(50),
            pause_max: Duration::from_secs(3),
        }
    }
}

impl RetryPolicy {
    /// Makes a request until it has an answer, or the deadline is over. `places` limits the requests in flight.
    /// `object_len`: bytes to transfer, if known.
    pub async fn retry<T, F, Fut>(
        &self,
        places: Option<&Semaphore>,
        what: &'static str,
        key: &str,
        object_len: u64,
        mut attempt_once: F,
    ) -> Result<T, ObjectError>
    where
        F: FnMut() -> Fut + Send,
        Fut: Future<Output = Result<T, ObjectError>> + Send,
    {
        self.retry_boxed(places, what, key, object_len, &mut || attempt_once().boxed()).await
    }

    /// Compiled once for each type of result, and not for each caller.
    async fn retry_boxed<'a, T>(
        &self,
        places: Option<&Semaphore>,
        what: &'static str,
        key: &str,
        object_len: u64,
        attempt_once: &mut (dyn FnMut() -> BoxFuture<'a, Result<T, ObjectError>> + Send),
    ) -> Result<T, ObjectError> {
        let mut left = self.deadline;
        let mut last_max = Duration::from_millis(object_len * 1000 / BYTES_PER_S_USUAL);
        let mut attempt = 0_u32;
        loop {
            // Waiting for a permit does not count against the deadline. A pause between two attempts holds no permit.
            let place = match places {
                Some(places) => places.acquire().await.ok(),
                None => None,
            };
            let (start, current) = (Instant::now(), Attempt::new(attempt == 0));
            let progress = &current.progress;
            let is_last = left.is_zero();
            let allowed = left.max(LAST_ATTEMPT_MAX.min(self.deadline));
            let idle_max = self.attempt_max.min(allowed);
            let whole = (self.attempt_max + last_max).min(allowed);
            let answer = current.watch(idle_max, whole - idle_max, attempt_once()).await;
            drop(place);
            current
                .report(answer.as_ref().is_some_and(|answer| !answer.as_ref().is_err_and(ObjectError::is_retryable)));
            left = left.saturating_sub(progress.idle());
            let is_left_to_caller = answer.is_some() && Retries::current() == Retries::ByCaller;
            let failure = match answer {
                Some(Err(failure)) if failure.is_retryable() => failure,
                Some(answer) => {
                    metrics::record(metrics::OBJECT_SECONDS, what, start.elapsed());
                    return answer;
                }
                None if progress.is_sending() => ObjectError::unavailable("the store takes no more bytes"),
                None if progress.has_received() => ObjectError::unavailable("the reply is too slow"),
                None => {
                    let patient = last_max_on_slow_lines(object_len);
                    if patient > last_max {
                        last_max = patient;
                        left += self.attempt_max + patient;
                    }
                    ObjectError::unavailable("no answer in time")
                }
            };
            metrics::failed(metrics::OBJECT_FAILURES);
            let asked = if let ObjectError::Busy { retry_after, .. } = failure { retry_after } else { Duration::ZERO };
            let pause = self.pause(attempt, asked).min(left);
            attempt += 1;
            if is_last || is_left_to_caller {
                return Err(
                    match failure.map_detail(|detail| format!("{what} {key}: {detail} (tried {attempt} times)")) {
                        ObjectError::Busy { reason, .. } => ObjectError::Unavailable(reason),
                        failure => failure,
                    },
                );
            }
            explain_wait(&failure);
            tracing::debug!(what, key, attempt, reason = %failure, "the object store failed, retrying");
            retries::pause(pause).await;
            left -= pause;
        }
    }

    /// Upper bound of the pause after attempt number `attempt` (from 0).
    fn pause_bound(&self, attempt: u32) -> Duration {
        self.pause_first.saturating_mul(1 << attempt.min(16)).min(self.pause_max)
    }

    /// The pause after an attempt. `asked`: the pause that the store asks for. At most half of the deadline counts, so
    /// that a store that asks for an hour gets an attempt before the last one.
    pub(crate) fn pause(&self, attempt: u32, asked: Duration) -> Duration {
        // Jitter, so that clients that failed together do not come back together.
        let spread = rand::rng().random_range(0.5..=1.0);
        let own = self.pause_bound(attempt).mul_f64(spread);
        own.max(asked.min(self.deadline / 2).mul_f64(1.0 + (spread - 0.5) / 5.0))
    }
}

/// A closed port is retried, because the store may be starting. A person who has mistyped it should not wait for that.
fn explain_wait(failure: &ObjectError) {
    static TOLD: Once = Once::new();
    if failure.is(Cause::PortClosed) && std::io::stderr().is_terminal() {
        TOLD.call_once(|| tracing::warn!("the port of the object store is closed, trying again: {failure}"));
    }
}

fn last_max_on_slow_lines(object_len: u64) -> Duration {
    let in_proxy = object_len * 1000 / BYTES_PER_S_MIN;
    let in_buffers = object_len.min(BUFFERS_BYTES) * 1000 / BUFFERS_BYTES_PER_S_MIN;
    Duration::from_millis(in_proxy.max(in_buffers))
}
