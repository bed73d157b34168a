//! Pure bookkeeping of releases: their first and last step (locks/release.rs), and who waits for them.

use super::{Dropping, LockTable};
use crate::LockOwner;
use crate::inodes::file_locks::{Close, FileLocks, LockKind, ReleasedOwners, Repair, Trigger};
use holdfast_common::Ino;
use holdfast_proto::range_lock::Mode;
use std::sync::Arc;

/// The locks that a close ends.
pub(crate) struct Release {
    /// The strongest of them, for step 2.
    pub strongest: Option<Mode>,
    /// Their owners, for step 3. None: there is nothing to send.
    pub dropping: Option<Dropping>,
}

impl Drop for Dropping {
    fn drop(&mut self) {
        self.locks.end_release(self.ino, &self.owners);
    }
}

impl LockTable {
    /// Step 1 for a close.
    pub(crate) fn begin_release(self: &Arc<Self>, ino: Ino, close: Close) -> Release {
        let strongest = self.strongest_released(ino, Trigger::Close(close));
        let begin = |file: &mut FileLocks| match close {
            Close::Descriptor { owner } => file.remove_owner(owner),
            Close::Last(fh) => {
                let (released, staying) = file.remove_handle(fh);
                staying.into_iter().for_each(|owner| self.note_owner(ino, owner, file));
                released
            }
        };
        let released = self.inodes.with_locks(ino, begin).flatten();
        Release { strongest, dropping: released.map(|owners| self.guard_release(ino, owners)) }
    }

    /// Step 1 for an unlock. Returns whether the owner may hold a lock of this kind.
    pub(crate) fn begin_range_release(&self, ino: Ino, owner: LockOwner, kind: LockKind) -> bool {
        let begin = |file: &mut FileLocks| {
            let may_hold = file.begin_range_release(owner, kind);
            if may_hold && kind == LockKind::Flock {
                self.note_owner(ino, owner, file);
            }
            may_hold
        };
        self.inodes.with_locks(ino, begin) == Some(true)
    }

    /// The strongest lock that may end.
    pub(crate) fn strongest_released(&self, ino: Ino, trigger: Trigger) -> Option<Mode> {
        self.inodes.with_locks(ino, |file| file.strongest_released(trigger))?
    }

    /// The drop of the result takes step 4, in whichever way the release ends.
    pub(crate) fn guard_release(self: &Arc<Self>, ino: Ino, released: ReleasedOwners) -> Dropping {
        Dropping { locks: self.clone(), ino, owners: released.owners, waits: released.waits }
    }

    /// Step 4 for a close.
    fn end_release(&self, ino: Ino, owners: &[LockOwner]) {
        self.inodes.with_locks(ino, |file| {
            file.releases.running -= 1;
            owners.iter().for_each(|owner| self.note_owner(ino, *owner, file));
        });
        self.changed.notify_waiters();
    }

    /// Waits until no close releases locks of the file. Returns how many ever did, so that a refusal can be told from
    /// one that a close has overtaken.
    pub(crate) async fn wait_for_releases(&self, ino: Ino) -> u64 {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let releases = self.inodes.with_locks(ino, |file| file.releases).unwrap_or_default();
            if releases.running == 0 {
                return releases.begun;
            }
            changed.await;
        }
    }

    /// Whether a close has released locks of the file since `begun` had done so, or does so now. A record that was
    /// forgotten meanwhile counts from 0 again, which is a change as well.
    pub(crate) fn has_released_since(&self, ino: Ino, begun: u64) -> bool {
        let releases = self.inodes.with_locks(ino, |file| file.releases).unwrap_or_default();
        releases.running > 0 || releases.begun != begun
    }

    /// The next step that takes back a leftover of the file.
    pub(crate) fn next_repair(&self, ino: Ino) -> Option<Repair> {
        self.inodes.with_locks(ino, |file| file.next_repair(ino))?
    }
}
