//! Rates: keep the transfers of a volume below what somebody has chosen, so that it leaves room on the line.

use futures::future::OptionFuture;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// A flow books its next turn so long before its last one, so that coarse timers waste no bandwidth.
const BOOKS_AHEAD: Duration = Duration::from_millis(100);

/// The transfers of one file. They book their turns one at a time, so those of other files get in between.
#[derive(Debug, Default)]
pub struct Flow(tokio::sync::Mutex<()>);

/// Unlimited at first.
#[derive(Debug, Default)]
pub struct Rates {
    pub uploads: Rate,
    pub downloads: Rate,
}

/// Bytes a second. An object waits for its turn, and goes at the speed of the line then.
#[derive(Debug, Default)]
pub struct Rate {
    /// 0: no limit.
    a_second: AtomicU64,
    /// When the next transfer may begin that is no prefetch.
    next: Mutex<Option<Instant>>,
    /// When the next prefetch may begin. All transfers count here.
    spare: Mutex<Option<Instant>>,
}

impl Rate {
    /// Whoever waits already goes on doing so.
    pub fn set(&self, a_second: u64) {
        if self.a_second.swap(a_second, Relaxed) != a_second {
            *self.next.lock() = None;
            *self.spare.lock() = None;
        }
    }

    /// None: there is no limit.
    fn time_of(&self, bytes: u64) -> Option<Duration> {
        let a_second = self.a_second.load(Relaxed);
        (a_second != 0).then(|| Duration::from_secs_f64(bytes as f64 / a_second as f64))
    }

    /// How long a transfer would wait, if so many more bytes came before it.
    pub fn delay(&self, before: u64) -> Duration {
        let waiting = self.next.lock().map(|next| next.saturating_duration_since(Instant::now()));
        self.time_of(before).map_or(Duration::ZERO, |time| time + waiting.unwrap_or_default())
    }

    /// A transfer was so much shorter than it had said.
    pub fn give_back(&self, bytes: u64) {
        let Some(time) = self.time_of(bytes) else { return };
        let mut spare = self.spare.lock();
        *spare = spare.and_then(|spare| spare.checked_sub(time));
        // If it was a prefetch, `next` has not counted it, and is earlier already.
        let mut next = self.next.lock();
        *next = (*next).min(*spare);
    }

    /// Takes the turn of a prefetch, if all earlier transfers have had their time. So prefetches exceed the limit by
    /// one object at most.
    ///
    /// # Errors
    /// How long those still need.
    pub(crate) fn take_spare(&self, bytes: u64) -> Result<(), Duration> {
        let Some(time) = self.time_of(bytes) else { return Ok(()) };
        let (mut spare, now) = (self.spare.lock(), Instant::now());
        if let Some(later) = spare.filter(|spare| *spare > now) {
            return Err(later - now);
        }
        *spare = now.checked_add(time);
        Ok(())
    }

    /// Waits for the turn of a transfer.
    pub async fn wait(&self, bytes: u64) {
        self.wait_in(None, bytes).await;
    }

    /// The same for one that may belong to a flow.
    pub(crate) async fn wait_in(&self, flow: Option<&Flow>, bytes: u64) {
        if self.time_of(bytes).is_none() {
            return;
        }
        let booking = OptionFuture::from(flow.map(|flow| flow.0.lock())).await;
        let Some(time) = self.time_of(bytes) else { return };
        let turn = {
            let mut spare = self.spare.lock();
            *spare = spare.unwrap_or_else(Instant::now).max(Instant::now()).checked_add(time);
            let mut next = self.next.lock();
            let turn = next.unwrap_or_else(Instant::now).max(Instant::now());
            *next = turn.checked_add(time);
            turn
        };
        if turn > Instant::now() + BOOKS_AHEAD {
            tokio::time::sleep_until(turn - BOOKS_AHEAD).await;
        }
        drop(booking);
        tokio::time::sleep_until(turn).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_does_not_wait_for_the_backlog_of_another_flow() {
        let (rate, backlog, began) = (Rate::default(), Flow::default(), Instant::now());
        rate.set(1000);
        let other = async {
            rate.wait(1000).await;
            began.elapsed().as_secs()
        };
        let all = futures::future::join_all((0..10).map(|_| rate.wait_in(Some(&backlog), 1000)));
        assert_eq!(tokio::join!(all, other).1, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn transfers_take_turns_at_the_chosen_rate() {
        let rate = Rate::default();
        let began = Instant::now();
        rate.wait(1 << 40).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        rate.set(1000);
        for _ in 0..5 {
            rate.wait(500).await;
        }
        assert_eq!(began.elapsed().as_millis(), 2_000, "the last one may begin");
        rate.give_back(400);
        assert_eq!(rate.delay(200).as_millis(), 300);
        rate.set(0);
        rate.wait(1 << 40).await;
        assert_eq!(began.elapsed().as_millis(), 2_000);
    }
}
