//! A timeout that does not blame the other side for the time in which this process got no processor.

use std::time::Duration;
use tokio::time::Instant;

/// Time is counted in such steps. A step that takes twice as long does not count.
const STEP: Duration = Duration::from_millis(20);
/// A starved process waits at most this many times as long.
const EXTENSION_MAX: u32 = 10;

/// Why the wait has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Elapsed {
    /// The other side had its time.
    Silent,
    /// This process hardly ran, so nothing is known about the other side.
    Starved,
}

/// As `tokio::time::timeout`, but counts only the time in which this task was woken punctually.
///
/// # Errors
/// The time is over.
pub async fn while_running<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, Elapsed> {
    let mut work = std::pin::pin!(work);
    let began = Instant::now();
    let mut counted = Duration::ZERO;
    while counted < limit {
        if began.elapsed() >= limit * EXTENSION_MAX {
            return Err(Elapsed::Starved);
        }
        let step_began = Instant::now();
        if let Ok(done) = tokio::time::timeout(STEP, &mut work).await {
            return Ok(done);
        }
        let took = step_began.elapsed();
        if took < 2 * STEP {
            counted += took;
        }
    }
    Err(Elapsed::Silent)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    /// Ends after `periods` of 100 ms, in which no timer is served.
    async fn throttled(periods: u32) {
        for _ in 0..periods {
            tokio::time::advance(Duration::from_millis(100)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_time_in_which_the_process_ran_counts() {
        assert_eq!(while_running(LIMIT, tokio::time::sleep(2 * LIMIT)).await, Err(Elapsed::Silent));
        assert_eq!(while_running(LIMIT, throttled(50)).await, Ok(()));
        assert_eq!(while_running(LIMIT, throttled(500)).await, Err(Elapsed::Starved));
    }
}
