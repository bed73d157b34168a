//! Cork: requests that one task queues together leave in one frame, so that they share a log entry. Otherwise the first
//! one wakes the sender, which may run before the second is queued.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::Waker;

thread_local! {
    /// The senders to wake when the cork is removed. None: there is no cork.
    static HELD: RefCell<Option<Vec<Waker>>> = const { RefCell::new(None) };
}

struct Cork {
    outer: Option<Vec<Waker>>,
}

impl Drop for Cork {
    fn drop(&mut self) {
        let held = HELD.replace(self.outer.take());
        held.into_iter().flatten().for_each(wake);
    }
}

/// Holds back the requests of `work` until it has to wait.
pub fn corked<F: Future>(mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
    std::future::poll_fn(move |cx| {
        let _cork = Cork { outer: HELD.replace(Some(Vec::new())) };
        work.as_mut().poll(cx)
    })
}

pub(crate) fn wake(sender: Waker) {
    HELD.with_borrow_mut(|held| match held {
        Some(held) => held.push(sender),
        None => sender.wake(),
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    #[derive(Default)]
    struct Wakeups(AtomicU32);

    impl std::task::Wake for Wakeups {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn the_sender_wakes_when_the_outermost_work_has_to_wait() {
        let wakeups = Arc::new(Wakeups::default());
        let work = pin!(async {
            corked(pin!(async { wake(wakeups.clone().into()) })).await;
            assert_eq!(wakeups.0.load(Relaxed), 0);
            std::future::pending::<()>().await;
        });
        assert_eq!(corked(work).now_or_never(), None);
        assert_eq!(wakeups.0.load(Relaxed), 1);
        wake(wakeups.clone().into());
        assert_eq!(wakeups.0.load(Relaxed), 2);
    }
}
