//! Threads for work that blocks. A pool starts its reserve at once, and further threads when all are busy.
//!
//! Invariant: queued work needs no new thread. If the system refuses one, the work waits for a thread of the reserve.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Threads beyond the reserve end when the pool has had more than it needs for so long.
const SURPLUS_TIMEOUT: Duration = Duration::from_secs(5);

type Job = Box<dyn FnOnce() + Send>;

/// The name and the number of a pool's threads.
#[derive(Clone, Copy, Debug)]
pub struct PoolConfig {
    pub name: &'static str,
    /// These threads live as long as the pool. At least 1.
    pub reserved_count: usize,
    pub threads_max: usize,
}

/// The drop waits for no thread. They end when the queue is empty.
pub struct Pool(Arc<Shared>);

struct Shared {
    config: PoolConfig,
    state: Mutex<State>,
    has_work: Condvar,
}

struct State {
    queue: VecDeque<Job>,
    threads_count: usize,
    /// Jobs that are queued or running.
    jobs_count: usize,
    /// When there was last a job for each thread.
    exhausted_at: Instant,
    is_closed: bool,
}

impl Pool {
    /// # Errors
    /// The reserve cannot be started.
    pub fn start(config: PoolConfig) -> io::Result<Pool> {
        let state = State {
            queue: VecDeque::new(),
            threads_count: 0,
            jobs_count: 0,
            exhausted_at: Instant::now(),
            is_closed: false,
        };
        let pool = Pool(Arc::new(Shared { config, state: Mutex::new(state), has_work: Condvar::new() }));
        for _ in 0..config.reserved_count {
            pool.add_thread(&mut pool.0.state.lock())?;
        }
        Ok(pool)
    }

    /// Jobs begin in the order of these calls.
    pub fn execute(&self, job: impl FnOnce() + Send + 'static) {
        self.push(Box::new(job));
    }

    fn push(&self, job: Job) {
        let mut state = self.0.state.lock();
        state.queue.push_back(job);
        state.jobs_count += 1;
        let wanted_count = state.jobs_count;
        let grown = self.grow_to(&mut state, wanted_count);
        drop(state);
        self.0.has_work.notify_one();
        if let Err(error) = grown {
            let pool = self.0.config.name;
            tracing::warn!(pool, %error, "cannot start a thread, so work waits longer: raise the limit of tasks");
        }
    }

    /// Whether one more job would leave a thread idle, and at most `jobs_max` jobs in the pool. May start a thread.
    pub fn can_spare_thread(&self, jobs_max: usize) -> bool {
        let mut state = self.0.state.lock();
        let wanted_count = state.jobs_count + 2;
        state.jobs_count < jobs_max
            && self.grow_to(&mut state, wanted_count).is_ok()
            && state.threads_count >= wanted_count
    }

    fn grow_to(&self, state: &mut State, wanted_count: usize) -> io::Result<()> {
        if wanted_count >= state.threads_count {
            state.exhausted_at = Instant::now();
        }
        while state.threads_count < wanted_count.min(self.0.config.threads_max) {
            self.add_thread(state)?;
        }
        Ok(())
    }

    fn add_thread(&self, state: &mut State) -> io::Result<()> {
        let shared = self.0.clone();
        std::thread::Builder::new().name(self.0.config.name.into()).spawn(move || shared.work())?;
        state.threads_count += 1;
        Ok(())
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.has_work.notify_all();
    }
}

impl Shared {
    fn work(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(job) = state.queue.pop_front() {
                // The hook has reported a panic. The reserve must not shrink by it.
                MutexGuard::unlocked(&mut state, || drop(catch_unwind(AssertUnwindSafe(job))));
                state.jobs_count -= 1;
                continue;
            }
            let is_surplus = state.threads_count > self.config.reserved_count;
            let deadline = state.exhausted_at + SURPLUS_TIMEOUT;
            if state.is_closed || (is_surplus && Instant::now() >= deadline) {
                state.threads_count -= 1;
                return;
            }
            if is_surplus {
                self.has_work.wait_until(&mut state, deadline);
            } else {
                self.has_work.wait(&mut state);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Barrier, mpsc};

    fn pool(threads_max: usize) -> Pool {
        Pool::start(PoolConfig { name: "test", reserved_count: 1, threads_max }).expect("starts")
    }

    #[test]
    fn jobs_that_wait_for_each_other_get_a_thread_each() {
        let pool = pool(3);
        let barrier = Arc::new(Barrier::new(4));
        for _ in 0..3 {
            let barrier = barrier.clone();
            pool.execute(move || _ = barrier.wait());
        }
        assert!(!pool.can_spare_thread(usize::MAX));
        barrier.wait();
    }

    #[test]
    fn a_full_pool_queues_jobs_and_outlives_a_panic() {
        let pool = pool(1);
        let (done, results) = mpsc::channel();
        pool.execute(|| panic!("on purpose"));
        for number in 0..3 {
            let done = done.clone();
            pool.execute(move || done.send(number).expect("the test listens"));
        }
        drop((done, pool));
        assert_eq!(results.iter().collect::<Vec<_>>(), [0, 1, 2]);
    }
}
