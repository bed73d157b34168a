//! Gives the unsaved data of files up, and keeps programs away from a file that has lost some (`loss.rs`).

use super::Files;
use crate::file_state::Discard;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use std::time::Duration;

/// The kernel releases a handle after close(2) has returned. A program that opens the file anew waits so long for that.
const RELEASE_WAIT: Duration = Duration::from_secs(2);

impl Files {
    /// Call it before a file is used without a handle.
    ///
    /// # Errors
    /// It has lost data, and handles from that time are still open.
    pub async fn check_file(&self, ino: Ino) -> Result<(), ClientError> {
        let Some(inode) = self.get(ino) else { return Ok(()) };
        let Err(error) = inode.check() else { return Ok(()) };
        let released = async {
            loop {
                let mut progress = std::pin::pin!(inode.progress.notified());
                progress.as_mut().enable();
                if inode.state.lock().is_released() {
                    return;
                }
                progress.await;
            }
        };
        Box::pin(tokio::time::timeout(RELEASE_WAIT, released)).await.map_err(|_| {
            tracing::warn!(
                ino = ino.get(),
                "this file has lost written data, and fails until all programs have closed it"
            );
            error
        })
    }

    /// The cluster has not taken what this mount had done in this file. What is known of it is dropped.
    pub fn lost(&self, ino: Ino) {
        match self.get(ino) {
            Some(inode) => drop(inode.discard(&Discard::StepsLost)),
            None => self.losses().record(ino, &Discard::StepsLost.error()),
        }
    }

    /// The mount could not take pages that the kernel has written back.
    pub fn discard_refused_pages(&self, ino: Ino) {
        self.get(ino).inspect(|inode| _ = inode.discard(&Discard::PagesRefused));
    }

    /// The data of this file was written under a lock that is lost.
    pub fn discard_fenced(&self, ino: Ino) {
        self.get(ino).inspect(|inode| _ = inode.discard(&Discard::Fenced));
    }

    /// Gives all uncommitted data up, because the mount must end.
    pub fn discard_unsaved(&self, error: &ClientError) {
        for inode in self.dirty() {
            inode.discard(&Discard::ForcedEnd(error.clone()));
        }
    }
}
