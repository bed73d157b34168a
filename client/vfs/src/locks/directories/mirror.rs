//! Takes and releases the cluster's lock of a directory, as its flocks on this mount come and go. The kernel decides
//! among the programs of the mount, so the mount is a single owner.
//!
//! Invariant: all written data is committed before an exclusive lock ends.

use super::Directories;
use super::table::Step;
use crate::inodes::file_locks::{Close, Trigger};
use crate::interrupt::{Interrupts, Waiter};
use crate::locks::release::RETRY_INTERVAL;
use crate::process::tree;
use crate::{Fh, Vfs};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_meta::MetaApi;
use holdfast_notes::{Found, kinds};
use holdfast_proto::FsErrno;
use holdfast_proto::range_lock::Mode;
use std::sync::Arc;
use std::time::Instant;

/// The owner of all locks of directories. The hand-over state has them under this number.
const OWNER: u64 = u64::MAX;
const CLOSE: Close = Close::Descriptor { owner: OWNER };

/// Never returns.
pub(super) async fn run<M: MetaApi>(vfs: &Vfs<M>) {
    let mut tasks = FuturesUnordered::new();
    loop {
        let changed = vfs.directories.changed.notified();
        let inos = vfs.directories.table.lock().start_tasks();
        tasks.extend(inos.into_iter().map(|ino| vfs.mirror_flocks(ino)));
        tokio::select! {
            () = changed => {}
            Some(()) = tasks.next() => {}
        }
    }
}

impl<M: MetaApi> Vfs<M> {
    /// Takes over the directories of an earlier process of the mount. Call it after `Locks::resume`.
    pub(crate) fn resume_directories(&self, found: &Found) {
        if self.meta.is_frozen() {
            return;
        }
        for ((ino, _), _) in found.all::<kinds::HeldLocks>().filter(|((_, owner), _)| *owner == OWNER) {
            let held = self.locks.strongest_released(ino, Trigger::Close(CLOSE));
            self.directories.table.lock().inherit(ino, held);
        }
        for ((fh, _), dir) in found.all::<kinds::Dir>() {
            self.directories.table.lock().open(Fh(fh), dir.ino, 0, Instant::now());
        }
        self.directories.opened.notify_one();
        self.directories.changed.notify_waiters();
    }

    async fn mirror_flocks(&self, ino: u64) {
        loop {
            let step = self.directories.table.lock().next_step(ino);
            match step {
                Some(Step::Take { mode, thread }) => self.take_directory_lock(ino, mode, thread).await,
                Some(Step::Release) => self.release_directory_lock(ino).await,
                None => return,
            }
        }
    }

    async fn take_directory_lock(&self, ino: u64, mode: Mode, thread: u32) {
        let Directories { table, changed, .. } = &self.directories;
        self.save_for_next_holder(ino).await;
        let result = self.wait_while_wanted(ino, mode, thread).await;
        // The directory is gone, or this client may not lock it. Only the kernel's flock counts then.
        let is_local = matches!(
            result,
            Err(ClientError::Refused(FsErrno::Stale | FsErrno::Inval | FsErrno::Access | FsErrno::ROFs))
        );
        table.lock().took(ino, (result.is_ok() || is_local).then_some(mode));
        changed.notify_waiters();
        match result {
            Err(error) if !is_local && error != FsErrno::Intr.into() => {
                tracing::debug!(ino, %error, "cannot lock a directory in the cluster; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Ok(()) | Err(_) => {}
        }
    }

    /// Waits in the cluster's queue. The end of the flock interrupts the wait, as a signal would.
    async fn wait_while_wanted(&self, ino: u64, mode: Mode, thread: u32) -> Result<(), ClientError> {
        const REQUEST: u64 = 1;
        let interrupts = Arc::new(Interrupts::default());
        let locking = interrupts.register(REQUEST, Waiter::default()).run(self.lock_directory(
            ino,
            OWNER,
            mode,
            tree::process_of(thread),
        ));
        let mut locking = Box::pin(locking);
        tokio::select! {
            biased;
            result = &mut locking => return result,
            () = self.until_unwanted(ino, mode) => interrupts.interrupt(REQUEST),
        }
        locking.await
    }

    async fn until_unwanted(&self, ino: u64, mode: Mode) {
        loop {
            let changed = self.directories.changed.notified();
            if self.directories.table.lock().wanted(ino).is_none_or(|(wanted, _)| wanted != mode) {
                return;
            }
            changed.await;
        }
    }

    async fn release_directory_lock(&self, ino: u64) {
        self.discard_fenced_pages(ino, |lost| lost == OWNER).await;
        self.save_for_next_holder(ino).await;
        self.finish_release(self.locks.begin_release(ino, CLOSE)).await;
    }

    /// The mount does not know which files a directory's lock guards.
    async fn save_for_next_holder(&self, ino: u64) {
        if self.locks.strongest_released(ino, Trigger::Close(CLOSE)) == Some(Mode::Exclusive) {
            let _ = Box::pin(self.data.flusher.flush(Scope::AllOrLate)).await;
        }
    }
}
