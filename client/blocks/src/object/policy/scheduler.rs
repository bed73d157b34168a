//! Scheduler: who may send a request to the store now. A program's own request goes at once. A prefetch waits until
//! places and bandwidth are spare, or until a program wants its bytes. So no program waits behind a prefetch.
//!
//! - A prefetch starts only while less than three quarters of `requests_max` requests are in flight.
//! - Each throttling reply (429, 503) halves that limit of requests. Successful replies raise it again slowly.
//! - A late read is *hedged* if a program waits for it: it is sent a second time, and the first reply counts. `pace.rs`
//!   says when a read is late, and limits the hedges.

use super::attempt::Attempt;
use super::pace::{Direction, Late, Pace};
use super::rates::Rate;
use crate::object::ObjectError;
use holdfast_common::metrics::HEDGES;
use parking_lot::Mutex;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A prefetch that waits for bandwidth looks again after this time, because the limit may have changed.
const RATE_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Who waits for a request.
#[derive(Clone, Copy, Debug)]
pub enum Priority<'a> {
    /// A program.
    Demand,
    /// Nobody, until this token is cancelled.
    Prefetch(&'a CancellationToken),
}

impl Priority<'_> {
    /// Ends when a program waits for the request.
    async fn wanted(self) {
        if let Priority::Prefetch(wanted) = self {
            wanted.cancelled().await;
        }
    }
}

/// What an attempt moves.
#[derive(Clone, Copy, Debug)]
pub struct Transfer<'a> {
    pub direction: Direction,
    /// About so many bytes.
    pub len: u64,
    pub priority: Priority<'a>,
    /// The store may lock the name while the request runs, as MinIO does for a conditional put. A second request would
    /// wait for that lock, so it ends the first one.
    pub locks_name: bool,
}

#[derive(Debug)]
pub struct Scheduler {
    began: Instant,
    pace: Mutex<Pace>,
    /// Prefetches go in the order in which they came.
    turn: tokio::sync::Mutex<()>,
    freed: Notify,
}

/// An operation that is under way, with its retries.
pub struct UnderWay<'a>(&'a Scheduler);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.pace.lock().under_way -= 1;
        self.0.freed.notify_one();
    }
}

impl Scheduler {
    pub fn new(requests_max: usize) -> Scheduler {
        Scheduler { began: Instant::now(), pace: Pace::new(requests_max).into(), turn: ().into(), freed: Notify::new() }
    }

    pub fn enter(&self) -> UnderWay<'_> {
        self.pace.lock().under_way += 1;
        UnderWay(self)
    }

    /// Waits for the turn of a read of `len` bytes.
    pub async fn admit(&self, rate: &Rate, len: u64, priority: Priority<'_>) -> UnderWay<'_> {
        tokio::select! {
            biased;
            () = priority.wanted() => {}
            under_way = self.admit_prefetch(rate, len) => return under_way,
        }
        rate.wait(len).await;
        self.enter()
    }

    async fn admit_prefetch(&self, rate: &Rate, len: u64) -> UnderWay<'_> {
        let _turn = self.turn.lock().await;
        loop {
            while !self.pace.lock().has_spare_place() {
                self.freed.notified().await;
            }
            match rate.take_spare(len) {
                Ok(()) => return self.enter(),
                Err(pause) => tokio::time::sleep(pause.min(RATE_PAUSE_MAX)).await,
            }
        }
    }

    /// As `Pace::best`.
    pub fn read_time(&self, len: u64) -> Option<Duration> {
        self.pace.lock().best(len)
    }

    /// Runs one attempt, and learns whether the store is busy.
    pub async fn attempt<T>(&self, request: impl Future<Output = Result<T, ObjectError>>) -> Result<T, ObjectError> {
        let answer = request.await;
        match &answer {
            Err(failure) if failure.is_busy() => self.pace.lock().slow_down(self.began.elapsed()),
            Err(_) => {}
            Ok(_) => self.pace.lock().speed_up(),
        }
        answer
    }

    /// One attempt. If a program waits for it much longer than usual, the request is sent a
    /// second time, on a new connection, and the first answer counts.
    pub async fn hedged<T, F>(
        &self,
        places: &Semaphore,
        rate: &Rate,
        Transfer { direction, len, priority, locks_name }: Transfer<'_>,
        request: impl Fn() -> F,
    ) -> Result<T, ObjectError>
    where
        F: Future<Output = Result<T, ObjectError>>,
    {
        let start = Instant::now();
        let late = self.pace.lock().late(direction, len);
        let replaced = Notify::new();
        let first = async {
            tokio::select! {
                biased;
                answer = request() => Some(answer),
                () = replaced.notified(), if locks_name => None,
            }
        };
        let second = async {
            match late {
                Late::After(time) => tokio::time::sleep(time).await,
                Late::IdleFor(time) => Attempt::current().progress.until_idle_for(time).await,
            }
            priority.wanted().await;
            let _place = places.try_acquire().ok()?;
            self.pace.lock().take_hedge(self.began.elapsed()).then_some(())?;
            rate.take_spare(len).ok()?;
            metrics::counter!(HEDGES).increment(1);
            let first = Attempt::current();
            first.report(false);
            if locks_name {
                replaced.notify_one();
                tokio::task::yield_now().await;
            }
            // A second body that gets stuck must not count as the first one, which would get more time for that.
            let is_beside_body = direction == Direction::Put && !locks_name;
            let progress = if is_beside_body { Arc::default() } else { first.progress.clone() };
            let hedge = Attempt::hedge(progress);
            let answer = hedge.clone().scope(self.attempt(request())).await;
            hedge.report(answer.is_ok());
            (answer.is_ok() || locks_name).then_some(answer)
        };
        let answer = tokio::select! {
            biased;
            Some(answer) = first => answer?,
            Some(answer) = second => answer?,
        };
        self.pace.lock().measured(direction, len, start.elapsed());
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::FutureExt;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    fn transfer(direction: Direction) -> Transfer<'static> {
        Transfer { direction, len: 1000, priority: Priority::Demand, locks_name: false }
    }

    #[tokio::test(start_paused = true)]
    async fn a_prefetch_leaves_places_to_programs_and_goes_at_once_when_it_is_wanted() {
        let (scheduler, rate, wanted) = (Scheduler::new(8), Rate::default(), CancellationToken::new());
        let prefetch = || scheduler.admit(&rate, 1, Priority::Prefetch(&wanted)).boxed();
        let mut running: Vec<_> = std::iter::from_fn(|| prefetch().now_or_never()).collect();
        assert_eq!(running.len(), 6);
        assert!(scheduler.admit(&rate, 1, Priority::Demand).now_or_never().is_some());
        running.pop();
        running.push(prefetch().await);
        let mut waiting = prefetch();
        assert!((&mut waiting).now_or_never().is_none());
        wanted.cancel();
        assert!(waiting.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn under_a_limit_a_program_goes_before_prefetches_and_the_limit_holds() {
        let (scheduler, rate, start) = (Scheduler::new(64), Rate::default(), Instant::now());
        rate.set(1000);
        let wanted = CancellationToken::new();
        let prefetch = || scheduler.admit(&rate, 1000, Priority::Prefetch(&wanted)).map(|_| start.elapsed().as_secs());
        let own = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            scheduler.admit(&rate, 2000, Priority::Demand).map(|_| start.elapsed().as_millis()).await
        };
        assert_eq!(
            tokio::join!(futures::future::join_all([prefetch(), prefetch(), prefetch()]), own),
            (vec![0, 3, 4], 100)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_read_among_many_is_sent_again_and_a_slow_store_is_not_flooded() {
        let (scheduler, places, rate, sent) =
            (Scheduler::new(8), Semaphore::new(8), Rate::default(), AtomicU32::new(0));
        let read = async |is_slow: fn(u32) -> bool| {
            let request = || {
                let time = Duration::from_millis(if is_slow(sent.fetch_add(1, Relaxed)) { 10_000 } else { 20 });
                tokio::time::sleep(time).map(|()| Ok(Bytes::new()))
            };
            let start = Instant::now();
            scheduler.hedged(&places, &rate, transfer(Direction::Read), request).await.expect("reads");
            start.elapsed()
        };
        for _ in 0..200 {
            assert!(read(|number| number == 150).await < Duration::from_millis(300));
        }
        assert_eq!(sent.swap(0, Relaxed), 201);
        futures::future::join_all((0..200).map(|_| read(|_| true))).await;
        assert!(sent.load(Relaxed) <= 210);
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_put_ends_the_first_one_that_holds_the_lock_of_the_name() {
        for answer in [Ok(()), Err(ObjectError::unavailable("reset"))] {
            let name = tokio::sync::Mutex::new(());
            let sent = AtomicU32::new(0);
            let request = || async {
                let _lock = name.try_lock().expect("no other put runs");
                if sent.fetch_add(1, Relaxed) == 0 { std::future::pending().await } else { answer.clone() }
            };
            let put = Transfer { locks_name: true, ..transfer(Direction::Put) };
            let scheduler = Scheduler::new(8);
            let places = Semaphore::new(8);
            let rate = Rate::default();
            assert_eq!(Attempt::new(true).scope(scheduler.hedged(&places, &rate, put, request)).await, answer);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_request_is_sent_again_if_it_hangs_and_not_if_it_moves() {
        let places = Semaphore::new(8);
        for direction in [Direction::Read, Direction::Put] {
            for (moves, sent_count) in [(false, 2), (true, 1)] {
                let scheduler = Scheduler::new(8);
                let sent = AtomicU32::new(0);
                let request = || async {
                    let seconds = if sent.fetch_add(1, Relaxed) == 0 { 10 } else { 0 };
                    for _ in 0..seconds {
                        tokio::time::sleep(Duration::from_secs(1)).await;
                        if moves {
                            Attempt::current().progress.moved();
                        }
                    }
                    Ok(())
                };
                let rate = Rate::default();
                let hedged = scheduler.hedged(&places, &rate, transfer(direction), request);
                assert_eq!(Attempt::new(true).scope(hedged).await, Ok(()));
                assert_eq!(sent.load(Relaxed), sent_count, "{direction:?}");
            }
        }
    }
}
