//! How signals reach the requests that wait (docs/internals/kernel.md). The kernel reports a signal with
//! FUSE_INTERRUPT, also for a caller that /proc hides. Only /proc tells whether the signal is fatal.

mod watcher;

use crate::process::{self, Status};
use holdfast_notes::request;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// A shorter wait is not interrupted. So a program with a fast timer gets a free lock, and costs few commits.
const WAIT_MIN: Duration = Duration::from_millis(100);
/// After a signal, the cluster has this long to grant a lock or to cancel the wait for it.
const CANCEL_TIMEOUT: Duration = Duration::from_millis(400);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

tokio::task_local! {
    static CURRENT: Arc<Signals>;
}

/// What has happened to the caller of one request.
#[derive(Debug, Default)]
struct Signals {
    has_any: AtomicBool,
    has_fatal: AtomicBool,
    changed: Notify,
}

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
    signals: Arc<Signals>,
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
    waiter: Waiter,
    is_listed: bool,
}

/// The signals that end a wait.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EndedBy {
    FatalSignal,
    AnySignal { thread: u32 },
}

impl Signals {
    fn raise(&self, flag: &AtomicBool) {
        flag.store(true, SeqCst);
        self.changed.notify_waiters();
    }

    async fn wait_for(&self, flag: &AtomicBool) {
        loop {
            let changed = self.changed.notified();
            if flag.load(SeqCst) {
                return;
            }
            changed.await;
        }
    }
}

impl Interrupts {
    pub fn register(self: &Arc<Self>, request: u64, waiter: Waiter) -> Interruptible {
        Interruptible { table: self.clone(), request, waiter, is_listed: false }
    }

    /// The caller of a request has some signal to take.
    pub fn interrupt(&self, request: u64) {
        if let Some(Entry { signals, .. }) = self.entries.lock().get(&request) {
            signals.raise(&signals.has_any);
        }
    }

    /// The caller of a request will never see the reply.
    pub fn kill(&self, request: u64) {
        if let Some(Entry { signals, .. }) = self.entries.lock().get(&request) {
            signals.raise(&signals.has_fatal);
        }
    }
}

impl Interruptible {
    /// Within `work`, `interrupted` and `killed` are about this request.
    pub async fn run<F: Future>(mut self, work: F) -> F::Output {
        let signals = Arc::<Signals>::default();
        let mut work = pin!(CURRENT.scope(signals.clone(), work));
        let poll = |context: &mut std::task::Context<'_>| {
            let polled = work.as_mut().poll(context);
            if polled.is_pending() && !self.is_listed {
                self.list(signals.clone());
            }
            polled
        };
        poll_fn(poll).await
    }

    fn list(&mut self, signals: Arc<Signals>) {
        self.is_listed = true;
        self.table.entries.lock().insert(self.request, Entry { signals, waiter: self.waiter, since: Instant::now() });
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

/// Returns when the caller of the current request was killed.
pub async fn killed() {
    let Ok(signals) = CURRENT.try_with(Arc::clone) else { return pending().await };
    signals.wait_for(&signals.has_fatal).await;
}

/// From now on, the caller of the current request counts as killed.
pub(crate) fn treat_as_killed() {
    let _ = CURRENT.try_with(|signals| signals.raise(&signals.has_fatal));
}

/// Runs `work`. None: a signal has come, and `work` was dropped or its result is of no use.
pub(crate) async fn unless_ended<T>(by: EndedBy, work: impl Future<Output = T>) -> Option<T> {
    let Ok(signals) = CURRENT.try_with(Arc::clone) else { return Some(work.await) };
    let timed_out = async {
        let EndedBy::AnySignal { thread } = by else { return pending().await };
        interrupted(thread).await;
        tokio::time::sleep(CANCEL_TIMEOUT).await;
    };
    tokio::select! {
        biased;
        result = work => Some(result).filter(|_| !signals.has_fatal.load(SeqCst)),
        () = killed() => None,
        () = timed_out => None,
    }
}

/// Returns when the thread that has sent the current request has a signal to take.
pub(crate) async fn interrupted(thread: u32) {
    tokio::time::sleep(WAIT_MIN).await;
    let Ok(signals) = CURRENT.try_with(Arc::clone) else { return signal_in_proc(thread).await };
    tokio::select! {
        () = signals.wait_for(&signals.has_any) => {}
        // An earlier process of the mount may have read the interrupt. Linux before 6.9 does not send it again.
        () = signal_in_proc(thread), if request::is_repeated() => {}
    }
}

/// Never returns for a hidden thread.
async fn signal_in_proc(thread: u32) {
    while process::has_own_proc()
        && let Ok(status) = Status::read(thread)
    {
        if status.has_signal() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    pending().await
}
