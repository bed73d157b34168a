//! Stops all threads that work for a mount, at places where they hold no lock: readers before their next request, and
//! the threads of the runtimes between two polls. Nothing is cancelled, so the mount can go on afterwards.

use super::drive::Runtimes;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
use nix::unistd::{Pid, gettid};
use parking_lot::{Condvar, Mutex};
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

/// Interrupts the read of a thread. Nothing else uses it.
const WAKE: Signal = Signal::SIGURG;
/// A signal is lost if it comes just before the read.
const WAKE_EVERY: Duration = Duration::from_millis(2);

thread_local! {
    static IS_KNOWN: Cell<bool> = const { Cell::new(false) };
}

#[derive(Debug, Default)]
struct Threads {
    readers: Vec<Pid>,
    stopped_count: usize,
    /// Counts how often the gate was opened again.
    round: u64,
}

#[derive(Debug, Default)]
pub struct Gate {
    is_closed: AtomicBool,
    threads: Mutex<Threads>,
    changed: Condvar,
}

/// The threads go on when this is dropped.
#[derive(Debug)]
pub struct Stopped(Arc<Gate>);

impl Drop for Stopped {
    fn drop(&mut self) {
        let mut threads = self.0.threads.lock();
        self.0.is_closed.store(false, SeqCst);
        (threads.round, threads.stopped_count) = (threads.round + 1, 0);
        self.0.changed.notify_all();
    }
}

extern "C" fn wake_up(_: libc::c_int) {}

impl Gate {
    /// A reader calls this before each read.
    pub fn pass(&self) {
        if !IS_KNOWN.replace(true) {
            self.threads.lock().readers.push(gettid());
        }
        if self.is_closed.load(SeqCst) {
            self.wait(None);
        }
    }

    /// `only_in`: the round for which the caller was sent.
    fn wait(&self, only_in: Option<u64>) {
        let mut threads = self.threads.lock();
        let round = threads.round;
        if self.is_closed.load(SeqCst) && only_in.is_none_or(|meant| meant == round) {
            threads.stopped_count += 1;
            self.changed.notify_all();
            self.changed.wait_while(&mut threads, |threads| threads.round == round);
        }
    }

    /// None: a thread has not come in time, and all go on.
    pub fn close(self: &Arc<Self>, readers_count: usize, runtimes: &Runtimes, deadline: Instant) -> Option<Stopped> {
        let handler = SigAction::new(SigHandler::Handler(wake_up), SaFlags::empty(), SigSet::empty());
        // SAFETY: the handler does nothing.
        unsafe { sigaction(WAKE, &handler) }.ok()?;
        let stopped = Stopped(self.clone());
        // After `stopped`, which takes this lock when it is dropped.
        let mut threads = self.threads.lock();
        self.is_closed.store(true, SeqCst);
        while threads.stopped_count < readers_count {
            for reader in &threads.readers {
                // SAFETY: a plain system call. It fails if the thread has ended.
                unsafe { libc::syscall(libc::SYS_tgkill, std::process::id(), reader.as_raw(), WAKE as libc::c_int) };
            }
            let are_stopped = |threads: &mut Threads| threads.stopped_count >= readers_count;
            self.changed.wait_while_for(&mut threads, |threads| !are_stopped(threads), WAKE_EVERY);
            (Instant::now() < deadline).then_some(())?;
        }
        // One task at a time: a thread that took two would keep the second from the others.
        for runtime in [&runtimes.data, &runtimes.meta] {
            for _ in 0..runtime.metrics().num_workers() {
                let (gate, round, count) = (self.clone(), threads.round, threads.stopped_count);
                runtime.spawn(async move { gate.wait(Some(round)) });
                let waited =
                    self.changed.wait_while_until(&mut threads, |threads| threads.stopped_count == count, deadline);
                (!waited.timed_out()).then_some(())?;
            }
        }
        drop(threads);
        Some(stopped)
    }
}
