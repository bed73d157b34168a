//! Starts the calls of the agent, and answers its requests. `state/resize.rs` has their rules.
//!
//! Invariant: the agent's lookup and getattr wait only for the cluster, never for a page or for another request.

use super::state::LockHolder;
use super::{DropGuard, PageCache, Pages, now};
use crate::KernelCache;
use crate::kernel::{AgentError, AgentFile};
use crate::process::system_call::SystemCall;
use futures::future::{BoxFuture, ready};
use holdfast_common::Ino;
use holdfast_daemon::process::task;
use holdfast_notes::kinds;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Semaphore;

/// An idle descriptor is closed within this time. A new one costs a process.
const LINGER: Duration = Duration::from_millis(50);
/// The agent works on so many files at a time. Each of its calls takes a thread and a process.
const TURNS_COUNT: usize = 8;
/// A file that takes longer no longer counts. Its calls may be waiting for another file, or for the store.
const TURN_MAX: Duration = Duration::from_millis(500);
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(2);

type Call<T> = BoxFuture<'static, Result<T, AgentError>>;

fn fails<T: Send + 'static>() -> Call<T> {
    Box::pin(ready(Err(AgentError)))
}

/// What all files of a mount share of the agent.
pub(super) struct SharedAgent {
    turns: Arc<Semaphore>,
    /// The last attachment to any file has failed.
    has_failed: AtomicBool,
}

impl Default for SharedAgent {
    fn default() -> SharedAgent {
        SharedAgent { turns: Arc::new(Semaphore::new(TURNS_COUNT)), has_failed: AtomicBool::new(false) }
    }
}

impl PageCache {
    pub(super) fn start_attach(self: &Arc<Self>, kernel: &dyn KernelCache, ino: Ino) {
        let generation = self.update(ino, |pages| pages.generation).unwrap_or(0);
        let call = kernel.agent().map_or_else(fails, |agent| agent.attach(ino, generation));
        let cache = self.clone();
        task::spawn(async move {
            cache.take_turn(ino).await;
            let result = call.await.map(|descriptor| drop(cache.table.lock().attached.insert(ino, descriptor)));
            cache.agent.has_failed.store(result.is_err(), Relaxed);
            cache.update(ino, |pages| pages.end_attach(result, now()));
            loop {
                tokio::time::sleep(LINGER).await;
                if cache.with(ino, |pages, _, _| pages.detach_if_idle()) != Some(false) {
                    return;
                }
            }
        });
    }

    /// Waits until few files occupy the agent. A waiting file needs no thread, and its held fills have no timeout.
    async fn take_turn(self: &Arc<Self>, ino: Ino) {
        let turn = self.agent.turns.clone().acquire_owned().await;
        let cache = self.clone();
        task::spawn(tokio::time::timeout(TURN_MAX, async move {
            let _turn = turn;
            while cache.table.lock().open.get(&ino).is_some_and(Pages::occupies_agent) {
                tokio::time::sleep(TURN_POLL_INTERVAL).await;
            }
        }));
    }

    /// Whether reads through the pages would probably fail at the end of the file.
    pub(super) fn lacks_agent(&self, ino: Ino) -> bool {
        self.agent.has_failed.load(Relaxed) && self.with(ino, |pages, known, _| pages.may_be_long(known)) == Some(true)
    }

    /// Whether a getattr may be a SEEK_END that finds an old end of the file. A write there would leave a hole.
    pub(crate) async fn may_be_stale_seek(&self, ino: Ino, thread: u32) -> bool {
        let stays_long = self.table.lock().open.get(&ino).is_some_and(Pages::stays_long);
        stays_long && self.callers().system_call(thread).await.is_none_or(|call| call == SystemCall::Seek)
    }

    fn call(&self, ino: Ino, start: fn(Arc<dyn AgentFile>) -> Call<()>) -> Call<()> {
        let descriptor = self.table.lock().attached.get(&ino).cloned();
        descriptor.map_or_else(fails, start)
    }

    pub(super) fn start_lock(self: &Arc<Self>, ino: Ino) {
        let call = self.call(ino, AgentFile::lock);
        let cache = self.clone();
        task::spawn(async move {
            let result = call.await;
            cache.update(ino, |pages| pages.end_lock(result, now()));
        });
        // A waiting request may be the holder of that lock.
        self.changed.notify_waiters();
    }

    pub(super) fn start_lowering(self: &Arc<Self>, ino: Ino, id: u64) {
        self.follow_lowering(ino, id, self.call(ino, AgentFile::stat));
    }

    /// As `Pages::inherit_lowering`.
    pub(crate) fn inherit_lowering(self: &Arc<Self>, ino: Ino, process: u32) {
        let Some(agent) = self.kernel.get().and_then(|kernel| kernel.agent()) else { return };
        let Some(id) = self.update(ino, |pages| pages.inherit_lowering(process)) else { return };
        let exit = agent.wait_for_exit(process);
        let call = async move {
            exit.await;
            Ok(())
        };
        self.follow_lowering(ino, id, Box::pin(call));
    }

    fn follow_lowering(self: &Arc<Self>, ino: Ino, id: u64, call: Call<()>) {
        let cache = self.clone();
        task::spawn(async move {
            let result = call.await;
            cache.update(ino, |pages| {
                if let Some(process) = pages.end_lowering(id, result, now()) {
                    cache.notes.remove::<kinds::Lowering>((ino.get(), process.into()));
                }
            });
        });
    }

    /// Runs the work of a request that holds the inode's lock and writes nothing. Meanwhile the agent needs no lock.
    /// `request`: its number, for `abandon_lock`.
    pub(crate) async fn holding_lock<F: Future>(
        self: &Arc<Self>,
        ino: Ino,
        request: Option<u64>,
        work: impl FnOnce() -> F,
    ) -> F::Output {
        let holder = LockHolder { token: self.lock_holders_count.fetch_add(1, Relaxed), request };
        self.update(ino, |pages| pages.hold_lock(holder));
        let forget = |pages: &mut Pages| pages.kept.lock_holder.take_if(|current| *current == holder);
        let _held = DropGuard(|| _ = self.update(ino, forget));
        let output = work().await;
        self.run(ino, |pages, _, _| pages.release_lock(holder)).await;
        output
    }

    /// A request gets its reply before its work has ended, so the kernel releases the lock.
    pub(crate) fn abandon_lock(&self, ino: Ino, request: u64) {
        self.update(ino, |pages| pages.kept.lock_holder.take_if(|holder| holder.request == Some(request)));
    }

    /// The size in the reply to `AgentFile::stat`. None: the reply must not change the kernel's.
    pub(crate) fn size_for_agent(&self, ino: Ino, process: u32) -> Option<u64> {
        let reply = |pages: &mut Pages, known, _| {
            let size = pages.reply_to_agent(process, known)?;
            self.notes.put((ino.get(), process.into()), &kinds::Lowering { size });
            if !pages.has_blocked_write(known) {
                self.notes.remove::<kinds::LastAppend>(kinds::LastAppend::key(ino.get()));
            }
            Some(size)
        };
        self.with(ino, reply)?
    }
}
