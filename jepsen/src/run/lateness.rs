//! Lateness: how long the machine did not run threads that were ready to run. A busy machine delays nodes and clients
//! alike, and the availability checker subtracts that time. One thread regularly does a little work, and compares the
//! elapsed time with the processor time that it got.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(100);
/// Processor time. Longer than the bonus that the scheduler gives to a thread after sleeping.
const WORK: Duration = Duration::from_millis(5);

/// Measures in the background until `by_second` is called.
pub struct Lateness {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<u64>>,
}

impl Lateness {
    /// `start`: the beginning of the run's clock.
    pub(crate) fn watch(start: Instant) -> Lateness {
        let is_over = Arc::new(AtomicBool::new(false));
        let asked = is_over.clone();
        let watch = move || {
            let (mut late, mut last) = (Vec::new(), start.elapsed());
            while !asked.load(Ordering::Relaxed) {
                std::thread::sleep(PAUSE);
                let share = waiting_share();
                let now = start.elapsed();
                add(&mut late, now, (now - last).mul_f64(share));
                last = now;
            }
            late.into_iter().map(|late: Duration| late.as_millis() as u64).collect()
        };
        Lateness { is_over, thread: std::thread::spawn(watch) }
    }

    /// Milliseconds for each second of the run.
    pub(crate) fn by_second(self) -> Vec<u64> {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().unwrap_or_default()
    }
}

/// The part of its time, 0 to 1, that a busy thread currently waits for a processor.
fn waiting_share() -> f64 {
    let (start, had) = (Instant::now(), processor_time());
    while processor_time() - had < WORK {
        std::hint::spin_loop();
    }
    1.0 - WORK.as_secs_f64() / start.elapsed().max(WORK).as_secs_f64()
}

/// Processor time of this thread so far.
fn processor_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: writes to a structure that lives as long as the call.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Adds the delay before `now` to the seconds in which it happened.
fn add(seconds: &mut Vec<Duration>, now: Duration, late: Duration) {
    let (mut until, from) = (now, now.saturating_sub(late));
    seconds.resize(seconds.len().max(now.as_secs() as usize + 1), Duration::ZERO);
    while until > from {
        // The second that contains the moment just before `until`.
        let second = (until - Duration::from_nanos(1)).as_secs();
        let begins = Duration::from_secs(second).max(from);
        seconds[second as usize] += until - begins;
        until = begins;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_second_has_its_share() {
        let mut seconds = Vec::new();
        add(&mut seconds, Duration::from_millis(500), Duration::from_millis(100));
        add(&mut seconds, Duration::from_millis(3_250), Duration::from_millis(2_500));
        let ms: Vec<_> = seconds.iter().map(Duration::as_millis).collect();
        assert_eq!(ms, [350, 1_000, 1_000, 250]);
    }

    /// With many busy threads per processor, each of them mostly waits.
    #[test]
    fn a_busy_machine_is_late() {
        let is_over = Arc::new(AtomicBool::new(false));
        let work = |asked: Arc<AtomicBool>| move || while !asked.load(Ordering::Relaxed) {};
        let count = std::thread::available_parallelism().map_or(1, usize::from) * 8;
        let threads: Vec<_> = (0..count).map(|_| std::thread::spawn(work(is_over.clone()))).collect();
        let lateness = Lateness::watch(Instant::now());
        std::thread::sleep(Duration::from_secs(2));
        let late = lateness.by_second();
        is_over.store(true, Ordering::Relaxed);
        threads.into_iter().for_each(|thread| thread.join().expect("ends"));
        assert!(late[1] > 500, "{late:?}");
    }
}
