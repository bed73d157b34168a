//! Thread: whether a thread has run since it got a reply, and the length of the kernel's clock ticks.

use holdfast_vfs::process::{self, Status};
use std::io::ErrorKind;
use std::time::Duration;

/// The slowest clock that Linux can be built with: 100 Hz.
const TICK_MAX: Duration = Duration::from_millis(10);
/// After so much time on a core, a thread has taken its reply from the kernel. That takes some microseconds, and one or
/// two for each name of a listing.
const TAKES_NS_MAX: u64 = 4_000_000;

/// A thread that slept until it got a reply.
#[derive(Clone, Copy, Debug)]
pub struct Answered {
    pub thread: u32,
    /// Its time on cores at the first check, nanoseconds.
    ran: Option<u64>,
}

/// Whether /proc shows all threads, under the numbers that the kernel gives for them.
pub(crate) fn are_visible() -> bool {
    process::has_own_proc() && Status::read(1).is_ok() && process::ran_ns(std::process::id()).is_some()
}

/// One tick of the kernel's clock.
pub(crate) fn tick() -> Duration {
    let mut tick = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a timespec of this function.
    let known = unsafe { libc::clock_getres(libc::CLOCK_MONOTONIC_COARSE, &raw mut tick) } == 0;
    if known { Duration::new(tick.tv_sec as u64, tick.tv_nsec as u32) } else { TICK_MAX }
}

impl Answered {
    pub fn new(thread: u32) -> Answered {
        Answered { thread, ran: None }
    }

    /// Whether it has run since the reply. False if /proc does not tell.
    ///
    /// Call it only on a thread that nobody waits for. If the thread's process ends meanwhile, the kernel may free its
    /// memory here, and writes back what it has changed in mapped files: also in those of this mount.
    pub(crate) fn has_run(&mut self) -> bool {
        let state = match Status::read(self.thread) {
            Ok(status) => status.state(),
            Err(error) => return error.kind() == ErrorKind::NotFound || error.raw_os_error() == Some(libc::ESRCH),
        };
        // It sleeps again, is stopped, or has ended.
        if matches!(state, Some('S' | 'T' | 't' | 'Z' | 'X')) {
            return true;
        }
        let Some(ran) = process::ran_ns(self.thread) else { return false };
        ran >= *self.ran.get_or_insert(ran) + TAKES_NS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Instant;

    #[test]
    fn a_thread_has_run_when_it_sleeps_again_or_has_used_a_core_or_has_ended() {
        let (tell, told) = mpsc::channel();
        let (stop, stopped) = mpsc::channel::<()>();
        let sleeper = std::thread::spawn(move || {
            tell.send(nix::unistd::gettid().as_raw() as u32).expect("somebody listens");
            stopped.recv().unwrap_err();
        });
        let thread = told.recv().expect("it began");
        let mut answered = Answered::new(thread);
        while !answered.has_run() {
            std::thread::yield_now();
        }
        drop(stop);
        sleeper.join().expect("it ended");
        assert!(Answered::new(thread).has_run());
        // This thread is awake, and has not run for long since it was first looked at.
        let mut own = Answered::new(nix::unistd::gettid().as_raw() as u32);
        assert!(!own.has_run());
        let began = Instant::now();
        while !own.has_run() {
            assert!(began.elapsed().as_secs() < 60, "it runs all the time");
        }
    }
}
