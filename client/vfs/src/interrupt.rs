//! How signals reach the requests that wait. The kernel reports a signal with FUSE_INTERRUPT, also for a caller that
//! /proc hides. Only /proc tells whether the signal is fatal.
//!
//! **A wait for a lock** is cancelled at the cluster. Without an answer in 0.4 s, the mount replies EINTR, and takes
//! the request back later. After a hand-over, Linux 6.9 sends the request and its interrupt again. Older kernels do
//! not, so the mount also polls `/proc` for the requests that it has inherited. On those kernels, a hidden caller goes
//! on waiting if the old server has read its interrupt and not answered yet.
//!
//! The kernel turns EINTR from a lock request into its own ERESTARTSYS. A thread without a signal to take would return
//! that number, 512, to its program. So a pending signal of the process in `/proc` is not enough: another thread may
//! take it. A thread waits for FUSE in state S, and in state D once a signal has woken it, so the mount reads the state
//! too.
//!
//! **A fatal signal.** Once the mount has read a request, the kernel waits for the reply, even after `kill -9`. It
//! sends one `FUSE_INTERRUPT` for the first signal of any kind, and none for direct IO or for some closes at an exit.
//! So a thread reads the pending signals of such callers in `/proc`, once their requests are 0.5 s old
//! (`interrupt/watcher.rs`). `ops/killable` says what becomes of the request.

mod watcher;

use crate::context::RequestState;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Instant;

/// The thread behind a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waiter {
    /// 0: it is hidden.
    pub thread: u32,
    /// The thread may be killed without a FUSE_INTERRUPT.
    pub needs_polling: bool,
}

#[derive(Clone, Debug)]
struct Entry {
    state: Arc<RequestState>,
    waiter: Waiter,
    since: Instant,
}

/// The requests that wait, by the kernel's number.
#[derive(Debug, Default)]
pub struct Interrupts {
    entries: Mutex<HashMap<u64, Entry>>,
    watcher: OnceLock<Thread>,
}

/// A request that is in `Interrupts` from its first wait until the drop. Most requests never wait.
#[derive(Debug)]
pub struct Interruptible {
    table: Arc<Interrupts>,
    request: u64,
    state: Arc<RequestState>,
    waiter: Waiter,
    is_listed: bool,
}

impl Interrupts {
    pub fn register(self: &Arc<Self>, request: u64, state: Arc<RequestState>, waiter: Waiter) -> Interruptible {
        Interruptible { table: self.clone(), request, state, waiter, is_listed: false }
    }

    /// The caller of a request has some signal to take.
    pub fn interrupt(&self, request: u64) {
        if let Some(Entry { state, .. }) = self.entries.lock().get(&request) {
            state.interrupt();
        }
    }

    /// The caller of a request will never see the reply.
    pub fn kill(&self, request: u64) {
        if let Some(Entry { state, .. }) = self.entries.lock().get(&request) {
            state.kill();
        }
    }
}

impl Interruptible {
    /// While `work` waits, the signals of its caller reach its context.
    pub async fn run<F: Future>(mut self, work: F) -> F::Output {
        let mut work = pin!(work);
        let poll = |context: &mut std::task::Context<'_>| {
            let polled = work.as_mut().poll(context);
            if polled.is_pending() && !self.is_listed {
                self.list();
            }
            polled
        };
        poll_fn(poll).await
    }

    fn list(&mut self) {
        self.is_listed = true;
        self.table
            .entries
            .lock()
            .insert(self.request, Entry { state: self.state.clone(), waiter: self.waiter, since: Instant::now() });
        self.table.watcher.get().into_iter().for_each(Thread::unpark);
    }
}

impl Drop for Interruptible {
    fn drop(&mut self) {
        if self.is_listed {
            self.table.entries.lock().remove(&self.request);
        }
    }
}
