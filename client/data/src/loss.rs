//! Written data that is dropped before its commit.
//!
//! Invariant: no program goes on with a file that has lost its writes. All its other dirty data is dropped too, and
//! reads, writes and flushes fail until its last handle is released. Programs are written for that: it is what a power
//! cut does to them. An error that comes once, they ignore.

use super::{Data, OpenFile};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_notes::{Edit, kinds};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The kernel releases a handle after close(2) has returned. A program that opens the file anew waits so long for that.
const RELEASE_WAIT: Duration = Duration::from_secs(2);

/// The losses of all files.
#[derive(Default)]
pub struct Losses {
    listener: OnceLock<Box<dyn Fn(u64) + Send + Sync>>,
    /// Data was lost that the cluster had not refused.
    pub has_failed: AtomicBool,
}

fn is_failure(error: &ClientError) -> bool {
    !matches!(error, ClientError::Refused(_))
}

impl Losses {
    pub fn note(error: &ClientError, edit: &mut Edit) {
        if is_failure(error) {
            edit.put(kinds::OF_DATA, &kinds::Losses { count: 1 });
        }
    }

    pub fn report(&self, ino: u64, error: &ClientError) {
        self.has_failed.fetch_or(is_failure(error), Relaxed);
        self.listener.get().inspect(|listener| listener(ino));
    }
}

impl OpenFile {
    /// # Errors
    /// The file has lost written data, in a death or otherwise.
    pub fn check_death(&self) -> Result<(), ClientError> {
        self.inode.check()
    }

    /// Always 0: no report ends a loss.
    pub fn losses_synced(&self) -> u64 {
        0
    }
}

impl<M: MetaApi> Data<M> {
    /// `listener` gets each file that loses data.
    #[doc(hidden)]
    pub fn on_loss(&self, listener: Box<dyn Fn(u64) + Send + Sync>) {
        // The first one stays.
        let _ = self.losses.listener.set(listener);
    }

    /// Whether data was lost since the mount began, and not because of a full volume or a removed file.
    #[doc(hidden)]
    pub fn has_lost_data(&self) -> bool {
        self.losses.has_failed.load(Relaxed)
    }

    /// Call it before a file is used without a handle.
    ///
    /// # Errors
    /// It has lost data, and handles from that time are still open.
    #[doc(hidden)]
    pub async fn check_file(&self, ino: u64) -> Result<(), ClientError> {
        let Some(inode) = self.inode(ino) else { return Ok(()) };
        let Err(error) = inode.check() else { return Ok(()) };
        let released = async {
            loop {
                let mut progress = std::pin::pin!(inode.progress.notified());
                progress.as_mut().enable();
                if inode.state.lock().is_released {
                    return;
                }
                progress.await;
            }
        };
        Box::pin(tokio::time::timeout(RELEASE_WAIT, released)).await.map_err(|_| {
            tracing::warn!(ino, "this file has lost written data, and fails until all programs have closed it");
            error
        })
    }

    /// The session was lost. Drops its uncommitted data.
    pub fn fence(&self) {
        for inode in self.all_inodes() {
            inode.give_up(&ClientError::SessionLost, |state| {
                state.forget_slices();
                state.is_dirty()
            });
        }
    }

    /// The cluster has not taken what this mount had done in this file. What is known of it is dropped.
    pub fn lost(&self, ino: u64) {
        let Some(inode) = self.inode(ino) else { return };
        inode.give_up(&holdfast_meta::writeback::lost(), |state| {
            state.forget_slices();
            (state.version, state.own_since) = (0, 0);
            true
        });
    }
}
