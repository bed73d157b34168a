//! Tells whether Raft's core waits for the disk. It does so for a vote and for a truncation of the log, and reads no
//! message meanwhile. Asking takes no lock that is held during IO.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Clone, Copy, Default)]
enum State {
    #[default]
    Never,
    Waits,
    Ended(Instant),
}

#[derive(Default)]
pub(super) struct CoreWait(Mutex<State>);

impl CoreWait {
    /// The core drops `work` only when it stops.
    pub(crate) async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        *self.0.lock() = State::Waits;
        let result = work.await;
        *self.0.lock() = State::Ended(Instant::now());
        result
    }

    pub(crate) fn is_within(&self, last: Duration) -> bool {
        match *self.0.lock() {
            State::Never => false,
            State::Waits => true,
            State::Ended(at) => at.elapsed() < last,
        }
    }
}
