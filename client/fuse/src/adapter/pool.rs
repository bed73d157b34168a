//! Threads for calls that may wait in the kernel for a reply of this mount.

use std::io;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

/// The keeper knows these threads and their children by this name.
pub(crate) const THREAD_NAME: &str = "notify";

/// Only the blocking threads of the runtime are used. None after the drop, which waits for no thread.
pub(super) struct Pool(Option<Runtime>);

impl Pool {
    pub fn new(threads_max: usize) -> io::Result<Pool> {
        Ok(Pool(Some(
            Builder::new_current_thread().thread_name(THREAD_NAME).max_blocking_threads(threads_max).build()?,
        )))
    }

    /// The call runs also if nobody waits for its result.
    pub fn run<T: Send + 'static>(&self, call: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
        let (done, result) = oneshot::channel();
        self.run_for(done, call);
        result
    }

    pub fn run_for<T: Send + 'static>(&self, done: oneshot::Sender<T>, call: impl FnOnce() -> T + Send + 'static) {
        if let Some(runtime) = &self.0 {
            runtime.spawn_blocking(move || drop(done.send(call())));
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
