//! Starts tasks whose work is boxed. For each type of future or closure that it is given, tokio compiles about a
//! hundred functions. Boxed work shares them with all tasks that have the same result type, for one more allocation.

use futures::FutureExt;
use tokio::task::JoinHandle;

/// As `tokio::spawn`. For a `JoinSet` or a runtime's handle, call `boxed()` on the future instead.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(work.boxed())
}

/// As `tokio::task::spawn_blocking`.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    tokio::task::spawn_blocking(work)
}
