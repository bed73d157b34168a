//! How a signal ends a long wait, such as one for a lock. The kernel reports the signal with FUSE_INTERRUPT, also for a
//! caller that /proc hides. Where that message cannot come, the mount polls /proc.

use crate::process::{self, Status};
use holdfast_notes::request;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A shorter wait is not interrupted. So a program with a fast timer gets a free lock, and costs few commits.
const WAIT_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

tokio::task_local! {
    static CURRENT: Interruptible;
}

/// The requests that a signal may end, by the kernel's number. The value says whether one has come.
#[derive(Debug, Default)]
pub struct Interrupts(Mutex<HashMap<u64, watch::Sender<bool>>>);

/// A request that stays in `Interrupts` until the drop.
#[derive(Debug)]
pub struct Interruptible {
    table: Arc<Interrupts>,
    request: u64,
    has_signal: watch::Receiver<bool>,
}

impl Interrupts {
    pub fn register(self: &Arc<Self>, request: u64) -> Interruptible {
        let (sender, has_signal) = watch::channel(false);
        self.0.lock().insert(request, sender);
        Interruptible { table: self.clone(), request, has_signal }
    }

    /// Requests that are not registered run to their end.
    pub fn interrupt(&self, request: u64) {
        if let Some(has_signal) = self.0.lock().get(&request) {
            has_signal.send_replace(true);
        }
    }
}

impl Interruptible {
    /// Within `work`, `interrupted` is about this request.
    pub fn run<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }
}

impl Drop for Interruptible {
    fn drop(&mut self) {
        self.table.0.lock().remove(&self.request);
    }
}

/// Returns when the thread that has sent the current request has a signal to take.
pub(crate) async fn interrupted(thread: u32) {
    tokio::time::sleep(WAIT_MIN).await;
    let Ok(mut has_signal) = CURRENT.try_with(|current| current.has_signal.clone()) else {
        return signal_in_proc(thread).await;
    };
    tokio::select! {
        // The sender lives as long as the request.
        _ = has_signal.wait_for(|has_signal| *has_signal) => {}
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
    std::future::pending().await
}
