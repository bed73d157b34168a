//! Asks the process that serves a mount, with a deadline.

use std::io;
use std::sync::mpsc;
use std::time::Duration;

/// Runs `ask` on its own thread. None if it fails, or has no answer within `deadline`.
///
/// A mount process that hangs blocks the thread for ever, so nobody joins it.
pub fn within(deadline: Duration, ask: impl FnOnce() -> io::Result<String> + Send + 'static) -> Option<String> {
    let (sender, answer) = mpsc::channel();
    std::thread::spawn(move || sender.send(ask()));
    answer.recv_timeout(deadline).ok()?.ok()
}
