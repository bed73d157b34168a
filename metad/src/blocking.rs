//! Runs work that waits for a disk on threads of its own, so that it delays no heartbeat. A simulated run has one
//! thread only and must repeat exactly: there the work runs in place, after a delay that the run chooses.

use holdfast_daemon::process::task;
use std::cell::Cell;
use std::io;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

thread_local! {
    static IN_PLACE: Cell<Option<fn() -> Duration>> = const { Cell::new(None) };
}

/// From now on, work that this thread spawns runs on the thread's own runtime, after the delay that `after` returns.
pub fn stay_in_place(after: fn() -> Duration) {
    IN_PLACE.set(Some(after));
}

async fn in_place<T>(after: Duration, work: impl FnOnce() -> T) -> T {
    tokio::time::sleep(after).await;
    work()
}

/// For short work.
pub fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    match IN_PLACE.get() {
        Some(after) => task::spawn(in_place(after(), work)),
        None => tokio::task::spawn_blocking(Box::new(work) as Box<dyn FnOnce() -> T + Send>),
    }
}

/// For long work that is not urgent. Runs on a thread of low priority.
///
/// # Errors
/// No thread could be started.
pub(crate) fn spawn_unhurried<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<oneshot::Receiver<T>> {
    let (done, result) = oneshot::channel();
    match IN_PLACE.get() {
        Some(after) => drop(task::spawn(in_place(after(), || drop(done.send(work()))))),
        None => {
            let body = move || {
                crate::priority::lower();
                // The receiver may be gone.
                drop(done.send(work()));
            };
            std::thread::Builder::new().name(name.to_owned()).spawn(body)?;
        }
    }
    Ok(result)
}

/// Sends from within spawned work, and waits for room. Work in place cannot wait, so its channel must have room.
///
/// # Errors
/// BrokenPipe: the receiver is gone.
pub fn send<T>(sender: &mpsc::Sender<T>, value: T) -> io::Result<()> {
    let is_sent = match sender.try_send(value) {
        Err(TrySendError::Full(value)) => sender.blocking_send(value).is_ok(),
        tried => tried.is_ok(),
    };
    if is_sent { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_done_elsewhere_unless_it_is_to_stay() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let here = std::thread::current().id();
        let whereabouts = || {
            runtime.block_on(async {
                let unhurried = spawn_unhurried("t", || std::thread::current().id()).expect("a thread");
                let moments = spawn(|| std::thread::current().id()).await.expect("done");
                (moments, unhurried.await.expect("done"))
            })
        };
        let (moments, unhurried) = whereabouts();
        assert!(moments != here && unhurried != here);
        stay_in_place(|| Duration::from_millis(1));
        assert_eq!(whereabouts(), (here, here));
    }
}
