//! Keeps the readers of an LMDB database on one mount apart from a writer on another. The writer would not see them,
//! and reuse their pages. Whichever comes second gets EBUSY.
//!
//! Invariant: while a mount with the role of a reader is attached, no mount writes the data file.
//!
//! An error in a mapping is SIGBUS, so the mount refuses earlier, by locks of a range beyond all process ids. Each
//! process of a reading mount shares that range when it attaches. Before a write to the data file, each attached
//! process of the writer's mount gets one byte of it exclusively. With `MDB_WRITEMAP`, the resize at the open counts as
//! that write. A finished database is never written, so any number of mounts can attach to it.

use super::MappingGuard;
use crate::inodes::file_locks::{Claim, FileLocks, LockKind};
use crate::lock_request::LockRequest;
use crate::{Caller, Fh, FileHandle, LockOwner, RequestContext};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::range_lock::{Mode, Range};
use holdfast_proto::{FsErrno, pb};

/// Bytes of the lock file beyond all process ids. Each process of a reading mount shares all of them. Each process of a
/// mount that has written holds one of them exclusively. So these locks end when their process detaches.
const ACCESS: Range = Range { first: 1 << 31, last: (1 << 32) - 1 };

fn holds(file: &FileLocks, owner: LockOwner, byte: u64, mode: Mode) -> bool {
    let range = Range { first: byte, last: byte };
    file.has_all_of(owner, Claim { kind: LockKind::Range, fh: Fh(0), range, mode })
}

fn is_attached(file: &FileLocks, owner: LockOwner) -> bool {
    holds(file, owner, 0, Mode::Shared)
}

/// The requests for the bytes that the attached processes of a writing mount lack.
fn missing_bytes(file: &FileLocks) -> Vec<LockRequest> {
    let attached = file.owners.iter().filter(|(owner, _)| is_attached(file, **owner));
    let requests = attached.filter_map(|(&owner, locks)| {
        let byte = ACCESS.first + owner.get() % (ACCESS.last - ACCESS.first);
        let request = LockRequest {
            fh: *locks.fhs.last()?,
            owner,
            kind: LockKind::Range,
            mode: pb::LockMode::Exclusive,
            first: byte,
            last: byte,
            pid: locks.holder.locker,
        };
        (!holds(file, owner, byte, Mode::Exclusive)).then_some(request)
    });
    requests.collect()
}

impl MappingGuard {
    /// Call it before a process of a reading mount attaches.
    ///
    /// # Errors
    /// EAGAIN: another mount has written, and is still attached. Others as set_lock.
    pub(super) async fn exclude_lmdb_writers(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        handle: &FileHandle,
        attach: &LockRequest,
    ) -> Result<(), ClientError> {
        let request = LockRequest { mode: pb::LockMode::Shared, first: ACCESS.first, last: ACCESS.last, ..*attach };
        self.locks.lock(cx, caller, handle, &request, false).await
    }

    /// Call it before each change of the data file.
    ///
    /// # Errors
    /// EBUSY: another mount is attached. Others as set_lock.
    pub(super) async fn exclude_lmdb_readers(&self, cx: RequestContext<'_>, lock_ino: Ino) -> Result<(), ClientError> {
        for request in self.inodes.with_locks(lock_ino, |file| missing_bytes(file)).unwrap_or_default() {
            // These mutations are no part of the kernel's request.
            Box::pin(self.lock_for_process(cx.anonymous(), &request)).await?;
        }
        Ok(())
    }

    async fn lock_for_process(&self, cx: RequestContext<'_>, request: &LockRequest) -> Result<(), ClientError> {
        let Ok(handle) = self.files.file(request.fh) else { return Ok(()) };
        let locked = self.locks.lock(cx, Caller::ROOT, &handle, request, false).await;
        if locked == Err(FsErrno::Again.into()) {
            tracing::warn!(ino = handle.ino.get(), "LMDB cannot write a database here: another machine has it open");
            return Err(FsErrno::Busy.into());
        }
        // The process may have closed the file meanwhile, and then nothing else would end this lock.
        if self.inodes.with_locks(handle.ino, |file| is_attached(file, request.owner)) != Some(true) {
            self.locks.unlock(cx, &handle, &LockRequest { mode: pb::LockMode::Unlock, ..*request }).await?;
        }
        locked
    }
}
