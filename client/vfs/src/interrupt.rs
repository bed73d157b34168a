//! How signals reach the requests that wait (docs/internals/kernel.md). The kernel reports a signal with
//! FUSE_INTERRUPT, also for a caller that /proc hides. Only /proc tells whether the signal is fatal.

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
