//! Requests whose callers are killed (docs/internals/killed-calls.md). A dying process waits for its changes while the
//! cluster and the store make progress. Otherwise its request is *abandoned*: the kernel gets an error, the request's
//! mutations are withdrawn, and the rest of its work goes on.
//!
//! Invariant: after the reply, the work replaces nothing that another process has changed since.

mod clean_up;
mod footprint;
mod noted;
mod table;

pub use clean_up::Undelivered;
pub use footprint::{Footprint, Kind};
pub use holdfast_notes::kinds::Closing;
pub(crate) use table::Table;

use crate::interrupt::killed;
use crate::{Fh, Vfs};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_meta::withdrawal::Withdrawal;
use holdfast_proto::FsErrno;
use holdfast_proto::bugs::{Bug, planted};
use std::sync::Arc;
use std::time::Duration;
use table::Earlier;
use tokio::time::{Instant, sleep, sleep_until};

/// After this time without progress, a dying process stops waiting. A change of the leader takes less.
const STALL_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A request of the kernel, from its arrival until its reply.
pub struct Killable<M: MetaApi> {
    vfs: Arc<Vfs<M>>,
    /// The kernel's number.
    id: u64,
    footprint: Footprint,
    earlier: Earlier,
    withdrawal: Withdrawal,
}

pub enum Ended<T> {
    Done(Result<T, ClientError>),
    /// Reply with an error, and then run the rest of the work.
    Abandoned(BoxFuture<'static, ()>),
}

impl<M: MetaApi> Killable<M> {
    /// Call it when the request arrives. It follows only the work that is abandoned by then.
    pub fn begin(vfs: Arc<Vfs<M>>, id: u64, footprint: Footprint) -> Killable<M> {
        let earlier = vfs.abandoned.before(&footprint, || vfs.ends_lock(&footprint));
        // A process that dies in an outage closes its files one by one. Their commits are conditional from the start,
        // so it need not wait until each has expired.
        if vfs.abandoned.has_change_of(footprint.thread) {
            vfs.mark_closed_file_late(&footprint);
        }
        Killable { vfs, id, footprint, earlier, withdrawal: Withdrawal::default() }
    }

    /// Call it within `Interruptible::run`. `undelivered` says what the reply gives to the kernel.
    pub async fn run<T: Send + 'static>(
        self,
        mut work: BoxFuture<'static, Result<T, ClientError>>,
        undelivered: fn(&T) -> Undelivered,
    ) -> Ended<T> {
        let result = tokio::select! {
            biased;
            result = self.attempt(&mut work) => Some(result),
            () = self.wait_to_abandon() => None,
        };
        let Some(result) = result else {
            let work = async move { work.await.map(|value| undelivered(&value)) };
            return Ended::Abandoned(self.abandon(Box::pin(work)));
        };
        if let Err(error) = &result {
            self.after_failure(error).await;
        }
        Ended::Done(result)
    }

    /// May be dropped, and called again.
    async fn attempt<T>(&self, work: &mut BoxFuture<'static, Result<T, ClientError>>) -> Result<T, ClientError> {
        if !self.earlier.is_empty() {
            self.wait_for_earlier().await?;
        }
        self.withdrawal.scope(work).await
    }

    /// # Errors
    /// ESTALE, after which the kernel resolves the path again. EIO: the caller was killed, so its change never begins.
    fn wait_for_earlier(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async {
            let may_be_dropped = matches!(self.footprint.kind, Kind::ChangesInode | Kind::ChangesNames);
            let have_names_changed = tokio::select! {
                biased;
                have_names_changed = self.earlier.ended() => have_names_changed,
                () = killed(), if may_be_dropped => return Err(FsErrno::Io.into()),
            };
            if have_names_changed && self.footprint.follows_path() { Err(FsErrno::Stale.into()) } else { Ok(()) }
        })
    }

    /// Returns when the caller was killed, and need not wait any longer.
    async fn wait_to_abandon(&self) {
        killed().await;
        if self.footprint.is_change() && !planted(Bug::HastyDeath) {
            self.wait_for_stall().await;
        }
        let data_expiry = self.vfs.mark_closed_file_late(&self.footprint);
        if let Some(expiry) = self.withdraw().max(data_expiry) {
            sleep_until(expiry).await;
        }
    }

    async fn wait_for_stall(&self) {
        let Vfs { meta, data, .. } = &*self.vfs;
        let mut last_progress = Instant::now();
        while meta.longest_wait().max(data.upload_stall()).max(last_progress.elapsed()) < STALL_MAX {
            sleep(POLL_INTERVAL).await;
            let progress = if data.is_uploading() { Some(Instant::now()) } else { self.withdrawal.last_begun() };
            last_progress = progress.map_or(last_progress, |progress| progress.max(last_progress));
        }
    }

    fn withdraw(&self) -> Option<Instant> {
        if planted(Bug::LateMutation) { None } else { self.withdrawal.withdraw() }
    }

    async fn after_failure(&self, error: &ClientError) {
        if self.withdrawal.is_withdrawn() {
            // Some steps of the work may have happened.
            self.vfs.clean_up(&self.footprint, None).await;
        } else if matches!(error, ClientError::Unavailable(_)) {
            // The program goes on after a timeout, and may be started again elsewhere.
            if let Some(expiry) = self.withdraw() {
                sleep_until(expiry).await;
            }
        }
    }

    /// Records the work, so that later requests and the next process of the mount find it. Returns its rest.
    fn abandon(self, mut work: BoxFuture<'static, Result<Undelivered, ClientError>>) -> BoxFuture<'static, ()> {
        let has_sent = self.withdrawal.last_begun().is_some();
        self.vfs.pages.abandon_lock(self.footprint.ino, self.id);
        let running = self.vfs.abandoned.add(self.id, self.footprint.clone(), has_sent);
        Box::pin(async move {
            let result = self.attempt(&mut work).await;
            let is_refused = matches!(result, Err(ClientError::Refused(_)));
            self.vfs.clean_up(&self.footprint, result.ok()).await;
            running.end(!is_refused);
        })
    }
}

impl<M: MetaApi> Vfs<M> {
    /// Returns when the last unconditional commit of the file expires. None also for other requests than a close.
    fn mark_closed_file_late(&self, footprint: &Footprint) -> Option<Instant> {
        let Kind::Closes(closing) = footprint.kind else { return None };
        let handle = self.file(Fh(closing.fh)).ok().filter(|handle| handle.writable)?;
        self.data.mark_late(handle.ino)
    }
}
