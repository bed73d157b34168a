//! The cluster's lock of a directory. The kernel decides among the programs of the mount, so the mount is one owner.
//!
//! Invariant: all written data is committed before an exclusive lock ends.

use super::Locks;
use crate::inodes::file_locks::{Close, LockKind, Trigger};
use crate::lock_request::LockRequest;
use crate::{Caller, Fh, LockOwner, RequestContext};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_notes::{Found, kinds};
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::range_lock::Mode;

/// The hand-over state has all locks of directories under this number.
const OWNER: LockOwner = LockOwner::new(u64::MAX);
const CLOSE: Close = Close::Descriptor { owner: OWNER };

impl Locks {
    /// Waits for the flock of a directory, which the kernel has granted to process `pid` by itself.
    pub(crate) async fn lock_directory(
        &self,
        cx: RequestContext<'_>,
        ino: Ino,
        mode: Mode,
        pid: u32,
    ) -> Result<(), ClientError> {
        const NO_HANDLE: Fh = Fh(0);
        let request = LockRequest {
            fh: NO_HANDLE,
            owner: OWNER,
            kind: LockKind::Flock,
            mode: mode.to_wire(),
            first: 0,
            last: LOCK_LAST_BYTE,
            pid,
        };
        self.lock_inode(cx, Caller::ROOT, ino, None, &request, true).await
    }

    pub(super) async fn release_directory_lock(&self, ino: Ino) {
        self.fence.discard_fenced_pages(ino, |lost| lost == OWNER).await;
        self.save_for_next_holder(ino).await;
        self.finish_release(self.table.begin_release(ino, CLOSE)).await;
    }

    /// The mount does not know which files a directory's lock guards.
    pub(super) async fn save_for_next_holder(&self, ino: Ino) {
        if self.table.strongest_released(ino, Trigger::Close(CLOSE)) == Some(Mode::Exclusive) {
            let _ = Box::pin(self.data.flush_scope(Scope::AllOrLate)).await;
        }
    }

    /// The directories whose locks an earlier process of the mount has asked for, and what it holds of them.
    pub(super) fn inherited_directories(&self, found: &Found) -> Vec<(Ino, Option<Mode>)> {
        let noted = found.all::<kinds::HeldLocks>().filter(|((_, owner), _)| *owner == OWNER.get());
        let inos = noted.map(|((ino, _), _)| Ino::new(ino));
        inos.map(|ino| (ino, self.ending_lock(ino, CLOSE))).collect()
    }
}
