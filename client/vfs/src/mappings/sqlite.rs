//! SQLite's `NAME-shm`, in WAL mode: only one mount at a time may attach to it.
//!
//! SQLite attaches with a shared fcntl lock of one byte, and keeps it until it has unmapped the file. If another
//! session has that lock, the lock is refused here, and SQLite reports an error. The locks of a machine that died end
//! with its session. If the machine lives after all, it gets no further locks until it attaches anew.
//!
//! The locked byte is byte 128. The mount looks before it takes the lock, so that its attempts do not disturb the
//! holder, and once more afterwards, because another mount may have done the same. The cluster knows no special rule.

use super::MappingGuard;
use super::table::File;
use crate::lock_request::LockRequest;
use crate::{Caller, FileHandle, RequestContext};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{HasSession, SessionId};
use holdfast_proto::{FsErrno, pb};
use std::sync::atomic::Ordering;

/// The byte that is locked while the file is mapped (SQLite's os_unix.c: UNIX_SHM_DMS).
pub(super) const ATTACHED_BYTE: u64 = 128;

impl MappingGuard {
    /// Takes the lock that attaches a process to shared memory.
    ///
    /// # Errors
    /// EAGAIN: processes of another mount are attached. Others as set_lock.
    pub(super) async fn attach_sqlite(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        handle: &FileHandle,
        file: &File,
        request: &LockRequest,
    ) -> Result<(), ClientError> {
        let _turn = file.turn.lock().await;
        let session = SessionId::of(&self.meta);
        if self.is_attached_elsewhere(handle.ino, request).await? {
            return Err(FsErrno::Again.into());
        }
        self.locks.lock(cx, caller, handle, request, false).await?;
        // Of two mounts that attach at the same time, the one that locked last sees the other.
        match self.is_attached_elsewhere(handle.ino, request).await {
            Ok(false) => {
                handle.attached_session.store(session.get(), Ordering::Relaxed);
                self.files.note_handle(request.fh, handle);
                Ok(())
            }
            refused => {
                self.locks.unlock(cx, handle, &LockRequest { mode: pb::LockMode::Unlock, ..*request }).await?;
                refused.and(Err(FsErrno::Again.into()))
            }
        }
    }

    /// Whether a process of another mount is attached, or is about to be.
    async fn is_attached_elsewhere(&self, ino: Ino, request: &LockRequest) -> Result<bool, ClientError> {
        let range = Some(pb::LockRange { first: request.first, last: request.last });
        let mode = pb::LockMode::Exclusive.into();
        let ask = pb::GetLockQuery { ino: ino.get(), owner: request.owner.get(), mode, range };
        let held = self.locks.find_lock(ask).await?;
        let is_elsewhere = held.is_some_and(|held| held.session() != SessionId::of(&self.meta));
        if is_elsewhere {
            tracing::warn!(
                ino = ino.get(),
                "SQLite cannot open a database in WAL mode here: another machine has it open"
            );
        }
        Ok(is_elsewhere)
    }
}
