//! Requests whose callers are killed. Such a request is *abandoned* unless it has sent a change: the kernel gets an
//! error, and the rest of the work goes on without its mutations.
//!
//! Invariant: no change of a dead process is outstanding, except commits that have a condition.
//!
#![doc = include_str!("killed-calls.md")]

mod clean_up;
mod inherited;

pub use clean_up::Undelivered;

use super::waits::STALL_MAX;
use crate::abandoned::{Earlier, Footprint, Kind};
use crate::{RequestState, Vfs};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::bugs::{Bug, planted};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The mount learns of a kill within this time.
const NOTICED_WITHIN: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A request of the kernel, from its arrival until its reply.
pub struct Killable {
    vfs: Arc<Vfs>,
    /// The kernel's number.
    id: u64,
    footprint: Footprint,
    earlier: Earlier,
    state: Arc<RequestState>,
}

pub enum Ended<T> {
    Done(Result<T, ClientError>),
    /// Reply with an error, and then run the rest of the work.
    Abandoned(BoxFuture<'static, ()>),
}

impl Killable {
    /// Call it when the request arrives. It follows only the work that is abandoned by then.
    pub fn begin(vfs: Arc<Vfs>, id: u64, state: Arc<RequestState>, footprint: Footprint) -> Killable {
        let earlier = vfs.abandoned.before(&footprint);
        Killable { vfs, id, footprint, earlier, state }
    }

    /// Call it within `Interruptible::run`. `undelivered` says what the reply gives to the kernel.
    pub async fn run<T: Send + 'static>(
        self,
        mut work: BoxFuture<'static, Result<T, ClientError>>,
        undelivered: fn(&T) -> Undelivered,
    ) -> Ended<T> {
        tokio::select! {
            biased;
            result = self.attempt(&mut work) => return Ended::Done(result),
            () = self.wait_to_abandon() => {}
        }
        let work = async move { work.await.map(|value| undelivered(&value)) };
        Ended::Abandoned(self.abandon(Box::pin(work)))
    }

    /// May be dropped, and called again.
    async fn attempt<T>(&self, work: &mut BoxFuture<'static, Result<T, ClientError>>) -> Result<T, ClientError> {
        if !self.earlier.is_empty() {
            self.wait_for_earlier().await?;
        }
        work.await
    }

    /// # Errors
    /// EIO: the caller was killed, so its change never begins.
    fn wait_for_earlier(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async {
            let changes = matches!(self.footprint.kind, Kind::ChangesInode);
            tokio::select! {
                biased;
                () = self.earlier.ended() => Ok(()),
                () = self.state.context().killed(), if changes => Err(FsErrno::Io.into()),
            }
        })
    }

    /// Returns when the caller was killed, and need not wait any longer.
    async fn wait_to_abandon(&self) {
        tokio::select! {
            biased;
            () = self.state.context().killed() => {}
            () = self.soft_limit_passed() => {}
        }
        let Vfs { data, abandoned, .. } = &*self.vfs;
        let process = self.vfs.writer.lives().process_of(self.footprint.thread);
        data.writer_died(process, (Instant::now() - NOTICED_WITHIN).into_std());
        if matches!(self.footprint.kind, Kind::Closes(_)) {
            self.wait_for_stall().await;
            while data.awaits_answer(self.footprint.ino) && !planted(Bug::LateMutation) {
                sleep(POLL_INTERVAL).await;
            }
        }
        while !abandoned.has_room_for(&self.footprint) {
            sleep(POLL_INTERVAL).await;
        }
        if !self.state.cancel() && !planted(Bug::LateMutation) {
            return std::future::pending().await;
        }
        self.state.kill();
    }

    /// Ends when the request and an outage have both lasted for the limit of the option `soft`.
    async fn soft_limit_passed(&self) {
        let has_caller = !matches!(self.footprint.kind, Kind::Releases | Kind::WritesBack);
        let Some(limit) = self.vfs.options.soft_limit.filter(|_| has_caller) else {
            return std::future::pending().await;
        };
        let Footprint { kind, ino, .. } = self.footprint;
        let is_read = matches!(kind, Kind::Reads);
        // The program has waited for the read-ahead already.
        let is_repeated = is_read && self.vfs.abandoned.may_repeat_read(ino);
        sleep(if is_repeated { STALL_MAX } else { limit }).await;
        // The store may fail for some blocks only. That is no reason to end a wait for a lock.
        let may_need_blocks = !matches!(kind, Kind::Unordered);
        let waits_for_block = || may_need_blocks && self.vfs.data.longest_block_wait() >= limit;
        while !self.vfs.waits().iter().any(|wait| wait.time >= limit) && !waits_for_block() {
            sleep(POLL_INTERVAL).await;
        }
        if is_read && !is_repeated {
            self.vfs.abandoned.note_failed_read(ino);
        }
    }

    async fn wait_for_stall(&self) {
        let mut last_progress = Instant::now();
        while self.vfs.waits().is_empty() && last_progress.elapsed() < STALL_MAX && !planted(Bug::HastyDeath) {
            sleep(POLL_INTERVAL).await;
            if self.vfs.data.is_uploading() {
                last_progress = Instant::now();
            }
        }
    }

    /// Records the work, so that later requests and the next process of the mount find it. Returns its rest.
    fn abandon(self, mut work: BoxFuture<'static, Result<Undelivered, ClientError>>) -> BoxFuture<'static, ()> {
        self.vfs.pages.abandon_lock(self.footprint.ino, self.id);
        let running = self.vfs.abandoned.add(self.id, self.footprint.clone());
        Box::pin(async move {
            let result = self.attempt(&mut work).await;
            self.vfs.clean_up(&self.footprint, result.ok()).await;
            running.end();
        })
    }
}
