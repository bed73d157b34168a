//! Starts tasks whose work is boxed. For each type of future or closure that it is given, tokio compiles about a
//! hundred functions. Boxed work shares them with all tasks that have the same result type, for one more allocation.
//!
//! tokio panics if it has no thread for blocking work and cannot start one. After `start_runtime`, that cannot happen.

use crate::process::pool::{Pool, PoolConfig};
use futures::FutureExt;
use std::any::Any;
use std::io;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinError, JoinHandle};

const BLOCKING: PoolConfig = PoolConfig { name: "blocking", reserved_count: 2, threads_max: 512 };
const STORE: PoolConfig = PoolConfig { name: "store", ..BLOCKING };
/// tokio's own blocking threads serve only dependencies, as when object_store reads a file with credentials.
const TOKIO_THREADS_MAX: usize = 4;
const FOR_EVER: Duration = Duration::from_secs(u32::MAX as u64);

/// The pools of a process that has called `start_runtime`.
struct Pools {
    blocking: Pool,
    /// Other work may wait for a disk that hangs, or in /proc for a program that waits for an upload.
    store: Pool,
}

static POOLS: OnceLock<Pools> = OnceLock::new();

/// Builds a runtime with several threads for a service, and reserves threads for the blocking work of this process.
///
/// # Errors
/// The threads cannot be started.
pub fn start_runtime(builder: &mut Builder) -> io::Result<Runtime> {
    if POOLS.get().is_none() {
        let pools = Pools { blocking: Pool::start(BLOCKING)?, store: Pool::start(STORE)? };
        POOLS.get_or_init(|| pools);
    }
    let runtime = builder.enable_all().max_blocking_threads(TOKIO_THREADS_MAX).thread_keep_alive(FOR_EVER).build()?;
    // The thread for this work stays.
    runtime.spawn_blocking(|| {});
    Ok(runtime)
}

/// As `tokio::spawn`. For a `JoinSet` or a runtime's handle, call `boxed()` on the future instead.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(work.boxed())
}

type AnyResult = Box<dyn Any + Send>;

/// As `JoinHandle`, for blocking work. All result types share the code of one task.
pub struct Blocking<T> {
    task: JoinHandle<AnyResult>,
    result: PhantomData<fn() -> T>,
}

impl<T: Send + 'static> Blocking<T> {
    fn start(pool: Option<&Pool>, work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
        Blocking { task: spawn_on(pool, Box::new(move || Box::new(work()))), result: PhantomData }
    }

    pub fn abort_handle(&self) -> AbortHandle {
        self.task.abort_handle()
    }
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.task.poll_unpin(context).map_ok(|result| *result.downcast().expect("the work returns this type"))
    }
}

/// As `tokio::task::spawn_blocking`.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking::start(POOLS.get().map(|pools| &pools.blocking), work)
}

/// The same for a part of a request to the object store. It never waits for a thread behind other kinds of work.
pub fn spawn_for_store<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking::start(POOLS.get().map(|pools| &pools.store), work)
}

/// Runs blocking work for which no runtime waits when it shuts down.
///
/// # Errors
/// The process has no reserve, and no thread can be started.
pub(crate) fn spawn_detached(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let Some(pools) = POOLS.get() else { return std::thread::Builder::new().name(name.into()).spawn(work).map(drop) };
    pools.blocking.execute(work);
    Ok(())
}

fn spawn_on(pool: Option<&Pool>, work: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
    let Some(pool) = pool else { return tokio::task::spawn_blocking(work) };
    let (done, result) = oneshot::channel();
    let runtime = Handle::current();
    pool.execute(move || {
        let _inside = runtime.enter();
        // Fails if the runtime has shut down.
        let _ = done.send(catch_unwind(AssertUnwindSafe(work)));
    });
    spawn(async move { result.await.expect("a pool runs each job").unwrap_or_else(|panic| resume_unwind(panic)) })
}
