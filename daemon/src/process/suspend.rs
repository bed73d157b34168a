//! Notices that the machine was suspended. `Instant` stands still meanwhile, so a lease would outlive its time.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Every lease has a larger margin.
const UNNOTICED_MAX: Duration = Duration::from_millis(1);

fn read(clock: libc::clockid_t) -> Duration {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: writes to a structure that lives as long as the call.
    unsafe { libc::clock_gettime(clock, &raw mut now) };
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// Suspends count.
pub fn since_boot() -> Duration {
    read(libc::CLOCK_BOOTTIME)
}

/// In this order, a pause between the two reads never looks like a suspend.
fn asleep() -> Duration {
    since_boot().saturating_sub(read(libc::CLOCK_MONOTONIC))
}

/// How long the machine has slept in all, and when that was last seen to grow.
#[derive(Debug)]
pub struct Suspends(Mutex<(Duration, Option<Instant>)>);

impl Default for Suspends {
    fn default() -> Suspends {
        Suspends(Mutex::new((asleep(), None)))
    }
}

impl Suspends {
    /// Whether the machine may have slept since this moment.
    pub fn any_since(&self, moment: Instant) -> bool {
        let asleep = asleep();
        let (known, noticed) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if asleep > *known + UNNOTICED_MAX {
            (*known, *noticed) = (asleep, Some(Instant::now()));
        }
        noticed.is_some_and(|noticed| noticed >= moment)
    }
}
