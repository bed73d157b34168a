//! What `--writeback` has answered and the cluster has not taken reaches the files and directories concerned.
//!
//! Invariant: after `hear_losses`, every earlier loss is marked. So a call that reports losses does not depend on the
//! task of `pushes`, which may be waiting for the cluster.

use super::Writer;
use crate::RequestContext;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_notes::kinds;
use parking_lot::{MappedMutexGuard, MutexGuard};
use std::task::{Context, Poll};
use tokio::sync::mpsc::UnboundedReceiver;

impl Writer {
    /// Marks the losses so far.
    pub fn hear_losses(&self) {
        let Some(mut losses) = self.losses() else { return };
        while let Ok(inos) = losses.try_recv() {
            self.lost(inos.into_iter().map(Ino::new));
        }
    }

    /// As `Files::check_file`.
    pub(crate) async fn check_file(&self, ino: Ino) -> Result<(), ClientError> {
        self.hear_losses();
        self.data.check_file(ino).await
    }

    /// Fails once after a loss of this file or directory, through whichever descriptor.
    pub(crate) fn take_unsynced(&self, cx: RequestContext<'_>, ino: Ino) -> Result<(), ClientError> {
        self.hear_losses();
        self.data.losses().take_unreported_loss(cx.identity(), ino)
    }

    /// Marks the next one, for the task of `pushes`.
    pub(crate) fn poll_loss(&self, context: &mut Context<'_>) -> Poll<()> {
        let Some(mut losses) = self.losses() else { return Poll::Pending };
        let Poll::Ready(Some(inos)) = losses.poll_recv(context) else { return Poll::Pending };
        self.lost(inos.into_iter().map(Ino::new));
        Poll::Ready(())
    }

    /// None: this client has no `--writeback`.
    fn losses(&self) -> Option<MappedMutexGuard<'_, UnboundedReceiver<Vec<u64>>>> {
        let mut losses = self.losses.lock();
        *losses = losses.take().or_else(|| self.meta.take_losses());
        MutexGuard::try_map(losses, Option::as_mut).ok()
    }

    /// What this mount had done in these directories and files is lost.
    pub(crate) fn lost(&self, inos: impl IntoIterator<Item = Ino>) {
        for ino in inos {
            self.data.lost(ino);
            self.notes.remove::<kinds::Lost>((ino.get(), 0));
            self.inodes.lost(ino);
            self.pages.invalidate(ino);
            self.pages.drop_attr(ino);
        }
    }
}
