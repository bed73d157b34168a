//! flock(2) of directories. The kernel grants it without a request, so the mount finds it in /proc, and then takes the
//! same lock in the cluster. `table` decides, `looks` reads /proc, `mirror` asks the cluster.
//!
//! Invariant: a program with a known flock opens and changes nothing until the cluster has granted that lock.
//!
#![doc = include_str!("flocks.md")]

mod looks;
mod mirror;
mod table;

pub(crate) use table::Intent;

use super::Locks;
use crate::base::Base;
use crate::process::open_files::Inspector;
use crate::process::tree;
use crate::{Fh, Outages, RequestContext, VfsOptions};
use holdfast_common::Ino;
use holdfast_meta::Meta;
use holdfast_proto::FsErrno;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use table::{Table, Uncovered};
use tokio::sync::Notify;

/// The mount cannot tell whether a program has asked with LOCK_NB. So a request waits this long, and then fails.
const GRANT_TIMEOUT: Duration = Duration::from_secs(10);

/// The open directories of one mount.
pub(crate) struct DirectoryLocks {
    meta: Meta,
    outages: Outages,
    options: VfsOptions,
    table: Mutex<Table>,
    /// Unset if /proc cannot show who has files open, as for a library.
    inspector: OnceLock<Arc<Inspector>>,
    /// A flock or a lock in the cluster has changed.
    changed: Notify,
    opened: Notify,
}

impl DirectoryLocks {
    pub(crate) fn new(base: &Base) -> Self {
        DirectoryLocks {
            meta: base.meta.clone(),
            outages: base.outages.clone(),
            options: base.options.clone(),
            table: Mutex::default(),
            inspector: OnceLock::new(),
            changed: Notify::new(),
            opened: Notify::new(),
        }
    }

    pub fn set_inspector(&self, inspector: Arc<Inspector>) {
        self.inspector.get_or_init(|| inspector);
    }

    /// Follows the flocks of directories. Never returns.
    pub async fn watch(self: Arc<Self>, locks: Arc<Locks>) {
        tokio::join!(self.poll(), self.mirror(&locks));
    }

    /// The directory is listed or synced.
    pub fn note_use(&self, fh: Fh) {
        self.table.lock().note_use(fh);
    }

    pub fn close(&self, fh: Fh) {
        if self.table.lock().close(fh) {
            self.changed.notify_waiters();
        }
    }

    fn refuse(&self, flocks: &[Uncovered]) {
        for flock in flocks {
            tracing::warn!(
                ino = flock.ino.get(),
                pid = tree::process_of(flock.thread),
                "a program cannot use its lock of a directory: another machine holds that lock"
            );
            self.table.lock().refuse(*flock);
        }
        self.changed.notify_waiters();
    }

    fn can_lock_directories(&self) -> bool {
        !self.meta.is_frozen()
    }

    pub(crate) fn watch_directory(&self, fh: Fh, ino: Ino, thread: u32) {
        if thread != 0 && self.inspector.get().is_some() && self.can_lock_directories() {
            self.table.lock().open(fh, ino, thread, Instant::now());
            self.opened.notify_one();
        }
    }

    /// Waits until the cluster has granted the locks of the directories that the thread's program has locked.
    ///
    /// # Errors
    /// EBUSY: another mount has kept such a lock for too long.
    pub(crate) async fn wait_for_directory_locks(
        &self,
        cx: RequestContext<'_>,
        thread: u32,
        intent: Intent,
    ) -> Result<(), FsErrno> {
        if thread == 0 || self.table.lock().is_empty() {
            return Ok(());
        }
        Box::pin(self.look_and_wait(cx, thread, intent)).await
    }

    async fn look_and_wait(&self, cx: RequestContext<'_>, thread: u32, intent: Intent) -> Result<(), FsErrno> {
        let DirectoryLocks { table, changed, .. } = self;
        self.survey_directories().await;
        let looks = table.lock().looks_for(thread, intent, Instant::now());
        self.look_at_directories(looks, Some(thread)).await;
        if table.lock().uncovered().is_empty() {
            return Ok(());
        }
        let lineage = tree::lineage(thread).await.unwrap_or_default();
        let mut timeout = std::pin::pin!(self.outages.sleep(GRANT_TIMEOUT));
        loop {
            let changed = changed.notified();
            let mut own = table.lock().uncovered();
            own.retain(|flock| lineage.contains(&tree::process_of(flock.thread)));
            if own.is_empty() {
                return Ok(());
            }
            if own.iter().any(|flock| flock.is_refused) {
                return Err(FsErrno::Busy);
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = cx.killed() => return Err(FsErrno::Busy),
                () = &mut timeout => {
                    self.refuse(&own);
                    return Err(FsErrno::Busy);
                }
            }
        }
    }
}
