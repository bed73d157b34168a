//! Files through which the processes of one machine share memory: SQLite's `NAME-shm`, in WAL mode. Two machines that
//! map such a file do not see each other's changes, and lose commits in silence. So only one mount at a time may attach
//! to it.
//!
//! SQLite attaches with a shared fcntl lock of one byte, and keeps it until it has unmapped the file. If another
//! session has that lock, the lock is refused here, and SQLite reports an error. The locks of a machine that died end
//! with its session. If the machine lives after all, it gets no further locks until it attaches anew.

use crate::locks::LockKind;
use crate::ops::set_lock::LockRequest;
use crate::{Caller, FileHandle, Vfs};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_notes::{Notes, kinds};
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::atomic::Ordering;
use tokio::sync::MutexGuard;

const NAME_END: &[u8] = b"-shm";
/// The byte that is locked while the file is mapped (SQLite's os_unix.c: UNIX_SHM_DMS).
const ATTACHED_BYTE: u64 = 128;
/// With more files, the table starts again from none.
const FILES_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub struct SharedMemory {
    /// Inodes whose name says what they are. The kernel opens and locks by inode, and has looked up the name before.
    files: Mutex<HashSet<u64>>,
    /// Requests to attach come one after the other, so that none takes another for a process that is attached.
    turn: tokio::sync::Mutex<()>,
    notes: Notes,
}

impl SharedMemory {
    pub fn new(notes: Notes) -> SharedMemory {
        SharedMemory { notes, ..SharedMemory::default() }
    }

    /// The kernel learns to which inode a name leads.
    pub fn note(&self, name: &[u8], ino: u64) {
        if name.ends_with(NAME_END) {
            self.add(ino);
        }
    }

    pub fn has(&self, ino: u64) -> bool {
        self.files.lock().contains(&ino)
    }

    pub fn add(&self, ino: u64) {
        let mut files = self.files.lock();
        if files.len() >= FILES_MAX {
            self.notes.edit(|edit| files.drain().for_each(|ino| edit.remove::<kinds::SharedMemory>((ino, 0))));
            files.clear();
        }
        if files.insert(ino) {
            self.notes.put((ino, 0), &kinds::SharedMemory {});
        }
    }

    /// None: the request does not attach to shared memory.
    pub async fn turn_to_attach(&self, ino: u64, request: &LockRequest) -> Option<MutexGuard<'_, ()>> {
        let is_one_byte = (request.first, request.last) == (ATTACHED_BYTE, ATTACHED_BYTE);
        let is_attach = request.kind == LockKind::Range && request.mode == pb::LockMode::Shared && is_one_byte;
        if is_attach && self.has(ino) { Some(self.turn.lock().await) } else { None }
    }
}

impl<M: MetaApi> Vfs<M> {
    /// Takes the lock that attaches a process to shared memory.
    ///
    /// # Errors
    /// EAGAIN: processes of another mount are attached. Others as set_lock.
    pub(super) async fn attach(
        &self,
        caller: Caller,
        handle: &FileHandle,
        request: &LockRequest,
    ) -> Result<(), ClientError> {
        let session = self.meta.session();
        if self.is_attached_elsewhere(handle.ino, request).await? {
            return Err(FsErrno::Again.into());
        }
        self.lock(caller, handle, request, false).await?;
        // Of two mounts that attach at the same time, the one that locked last sees the other.
        match self.is_attached_elsewhere(handle.ino, request).await {
            Ok(false) => {
                handle.attached_session.store(session, Ordering::Relaxed);
                self.note_handle(request.fh, handle);
                Ok(())
            }
            refused => {
                self.unlock(handle, &LockRequest { mode: pb::LockMode::Unlock, ..*request }).await?;
                refused.and(Err(FsErrno::Again.into()))
            }
        }
    }

    /// Whether a process of another mount is attached, or is about to be.
    async fn is_attached_elsewhere(&self, ino: u64, request: &LockRequest) -> Result<bool, ClientError> {
        let range = Some(pb::LockRange { first: request.first, last: request.last });
        let ask = pb::GetLockQuery { ino, owner: request.owner, mode: pb::LockMode::Exclusive.into(), range };
        let held = self.find_lock(ask).await?;
        let is_elsewhere = held.is_some_and(|held| held.session != self.meta.session());
        if is_elsewhere {
            tracing::warn!(ino, "SQLite cannot open a database in WAL mode here: another machine has it open");
        }
        Ok(is_elsewhere)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fh;

    #[tokio::test]
    async fn only_the_byte_that_attaches_counts_and_only_in_files_of_that_name() {
        let memory = SharedMemory::default();
        memory.note(b"a.db-shm", 5);
        memory.note(b"a.db", 6);
        let attach = LockRequest {
            fh: Fh(1),
            owner: 2,
            kind: LockKind::Range,
            mode: pb::LockMode::Shared,
            first: ATTACHED_BYTE,
            last: ATTACHED_BYTE,
            pid: 3,
        };
        assert!(memory.turn_to_attach(5, &attach).await.is_some());
        assert!(memory.turn_to_attach(6, &attach).await.is_none());
        let others = [
            LockRequest { last: ATTACHED_BYTE + 1, ..attach },
            LockRequest { first: ATTACHED_BYTE - 5, last: ATTACHED_BYTE - 5, ..attach },
            LockRequest { mode: pb::LockMode::Exclusive, ..attach },
            LockRequest { kind: LockKind::Flock, ..attach },
        ];
        for other in others {
            assert!(memory.turn_to_attach(5, &other).await.is_none(), "{other:?}");
        }
    }
}
