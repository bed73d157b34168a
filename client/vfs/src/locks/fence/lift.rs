//! The end of a fence: its program unlocks, closes the file, or locks again.
//!
//! Invariant: nothing that a program has done under a lost lock takes effect afterwards.

use super::{Fence, LostLock};
use crate::LockOwner;
use crate::inodes::file_locks::{Claim, FileLocks};
use holdfast_common::Ino;
use holdfast_data::SessionId;
use holdfast_proto::FsErrno;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;

impl Fence {
    /// Call it before an owner with a lost lock asks for a lock of that file.
    ///
    /// # Errors
    /// EIO: the owner would not notice its loss.
    pub(crate) async fn may_lock_again(&self, ino: Ino, owner: LockOwner, claim: Claim) -> Result<(), FsErrno> {
        // The lost lock may be that of a closed file with the same owner number.
        self.table.wait_for_last_closes(ino).await;
        if self.inodes.with_locks(ino, |file| file.would_hide_loss(owner, claim)) == Some(true) {
            self.table.tell_loss(ino, owner);
            return Err(FsErrno::Io);
        }
        self.discard_fenced_pages(ino, |lost| lost == owner).await;
        Ok(())
    }

    /// Makes the kernel write back what fenced programs have stored in mappings, while the fence still refuses it. Call
    /// it before locks of a file end. `may_end` selects their owners.
    pub(crate) async fn discard_fenced_pages(&self, ino: Ino, may_end: impl Fn(LockOwner) -> bool) {
        if self.pages.kernel().is_none() || !self.has_locked.load(SeqCst) {
            return;
        }
        let has_holder = |file: &mut FileLocks| file.owners.values().any(|locks| locks.holds());
        if SessionId::of(&self.meta) != self.reclaimed_under() && self.inodes.with_locks(ino, has_holder) == Some(true)
        {
            // If the cluster is away, the release reports that.
            let _ = self.session_after_reclaim().await;
        }
        for lost in self.lost_locks() {
            if lost.ino == ino && may_end(lost.owner) {
                Box::pin(self.write_back_mapped_files(&lost)).await;
            }
        }
    }

    async fn write_back_mapped_files(&self, lost: &LostLock) {
        let _running = lost.discards.subscribe();
        lost.discards.send_modify(|count| *count += 1);
        let inos: BTreeSet<Ino> = if self.visible_holders(lost).await.is_some() {
            lost.mapped_files.lock().clone()
        } else {
            let mappable = self.files.openers(|_, handle| handle.may_change_pages());
            mappable.iter().map(|opener| opener.ino).collect()
        };
        inos.iter().for_each(|ino| self.pages.invalidate(*ino));
        for ino in inos {
            self.pages.drop_stale(ino).await;
        }
    }
}
