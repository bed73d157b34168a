//! Takes and releases the cluster's lock of a directory, as its flocks on this mount come and go.

use super::DirectoryLocks;
use super::table::Step;
use crate::locks::{Locks, RETRY_INTERVAL};
use crate::process::tree;
use crate::{Fh, RequestState};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_notes::{Found, kinds};
use holdfast_proto::FsErrno;
use holdfast_proto::range_lock::Mode;
use std::time::Instant;

impl DirectoryLocks {
    /// Never returns.
    pub(super) async fn mirror(&self, locks: &Locks) {
        let mut tasks = FuturesUnordered::new();
        loop {
            let changed = self.changed.notified();
            let inos = self.table.lock().start_tasks();
            tasks.extend(inos.into_iter().map(|ino| self.mirror_flocks(locks, ino)));
            tokio::select! {
                () = changed => {}
                Some(()) = tasks.next() => {}
            }
        }
    }

    /// Takes over the directories of an earlier process of the mount. Call it after `Locks::resume`.
    pub(crate) fn resume(&self, locks: &Locks, found: &Found) {
        if self.meta.is_frozen() {
            return;
        }
        for (ino, held) in locks.inherited_directories(found) {
            self.table.lock().inherit(ino, held);
        }
        for ((fh, _), noted) in found.all::<kinds::Dir>() {
            self.table.lock().open(Fh(fh), Ino::new(noted.ino), 0, Instant::now());
        }
        self.opened.notify_one();
        self.changed.notify_waiters();
    }

    async fn mirror_flocks(&self, locks: &Locks, ino: Ino) {
        loop {
            let step = self.table.lock().next_step(ino);
            match step {
                Some(Step::Take { mode, thread }) => self.take_directory_lock(locks, ino, mode, thread).await,
                Some(Step::Release) => locks.release_directory_lock(ino).await,
                None => return,
            }
        }
    }

    async fn take_directory_lock(&self, locks: &Locks, ino: Ino, mode: Mode, thread: u32) {
        let DirectoryLocks { table, changed, .. } = self;
        locks.save_for_next_holder(ino).await;
        let result = self.wait_while_wanted(locks, ino, mode, thread).await;
        // The directory is gone, or this client may not lock it. Only the kernel's flock counts then.
        let is_local = matches!(
            result,
            Err(ClientError::Refused(FsErrno::Stale | FsErrno::Inval | FsErrno::Access | FsErrno::ROFs))
        );
        table.lock().took(ino, (result.is_ok() || is_local).then_some(mode));
        changed.notify_waiters();
        match result {
            Err(error) if !is_local && error != FsErrno::Intr.into() => {
                tracing::debug!(ino = ino.get(), %error, "cannot lock a directory in the cluster; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Ok(()) | Err(_) => {}
        }
    }

    /// Waits in the cluster's queue. The end of the flock interrupts the wait, as a signal would.
    async fn wait_while_wanted(&self, locks: &Locks, ino: Ino, mode: Mode, thread: u32) -> Result<(), ClientError> {
        let state = RequestState::default();
        let mut locking = Box::pin(locks.lock_directory(state.context(), ino, mode, tree::process_of(thread)));
        tokio::select! {
            biased;
            result = &mut locking => return result,
            () = self.until_unwanted(ino, mode) => state.interrupt(),
        }
        locking.await
    }

    async fn until_unwanted(&self, ino: Ino, mode: Mode) {
        loop {
            let changed = self.changed.notified();
            if self.table.lock().wanted(ino).is_none_or(|(wanted, _)| wanted != mode) {
                return;
            }
            changed.await;
        }
    }
}
