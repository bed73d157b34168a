//! LMDB's lock file: only the mount that attached first may write the database. Mounts that attach while another one is
//! attached only read. lmdb_access.rs keeps those readers apart from writes.
//!
//! A process attaches with a shared fcntl lock of byte 0, and keeps it until it closes the database. The first process
//! takes that byte exclusively, sets the memory up, and converts the lock.
//!
//! Invariant: at most one live session has the role of the writer, and only its changes to the lock file are stored.
//!
//! The file is `lock.mdb` or `NAME-lock`, and has the writer's mutex, the newest transaction and the readers. Readers
//! attach in the same way as writers, so the mount cannot refuse the lock. It gives the handles a *role* instead:
//!
//! - If nobody is attached, the mount is the writer until its session ends. Its writes to the data file work, unless a
//!   reader is attached.
//! - If only other mounts are attached, the mount is a reader. Its writes to the data file get EBUSY, and those to the
//!   lock file stay in its memory.
//! - Further processes of an attached mount have the role of that mount.
//!
//! A file counts as a lock file by its name and by LMDB's magic number. Roles, names and the mount's own copy are in
//! the notes, so the guard outlives a remount. The lock file is stored before the first process shares it, so that
//! other mounts find the magic number.
//!
//! The first process of a reading mount is told that it has byte 0 exclusively. So it sets up the mount's own copy. The
//! stored one may have a stale transaction, or a locked mutex. Each reader also locks the byte with its process id. The
//! mount moves those locks into a range of its session, because containers on different machines have the same ids.

use super::MappingGuard;
use super::table::{File, Kind};
use crate::handles::OF_LMDB;
use crate::lock_request::LockRequest;
use crate::{Caller, Fh, FileHandle, LockOwner, RequestContext, attr_of};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_data::{HasSession, Payload, Scope, SessionId};
use holdfast_meta::own_creds;
use holdfast_proto::{FsErrno, pb};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// The first word of a lock file that is set up.
const MAGIC: [u8; 4] = 0xBEEF_C0DE_u32.to_ne_bytes();
/// Of one lock file. That is room for 260 000 readers.
const PRIVATE_BYTES_MAX: u64 = 16 << 20;

// A role is kept in `FileHandle::attached_session`, so it outlives the process of the mount. These bits go with it.
/// The handle is of the data file. Otherwise it is of the lock file.
const OF_DATA: u64 = 1 << 62;
/// The handle has locked byte 0 exclusively. The file may still turn out to be another program's.
const SETS_UP: u64 = 1 << 61;
/// The role of a mount that only reads. That of the writer is its session, so it ends with the session.
const READER: u64 = 0;

/// `file`: `OF_DATA`, or 0 for a lock file.
fn role_of(handle: &FileHandle, file: u64) -> Option<u64> {
    let attached = handle.attached_session.load(Relaxed);
    (attached & (OF_LMDB | OF_DATA | SETS_UP) == OF_LMDB | file).then_some(attached & (SETS_UP - 1))
}

impl MappingGuard {
    /// Takes the lock that attaches a process, and gives its handles the role of this mount.
    ///
    /// # Errors
    /// As set_lock.
    pub(super) async fn attach_lmdb(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        handle: &FileHandle,
        file: &File,
        request: &LockRequest,
        waits: bool,
    ) -> Result<(), ClientError> {
        let writer = self.writer_role();
        if request.mode == pb::LockMode::Exclusive {
            return match self.locks.lock(cx, caller, handle, request, waits).await {
                Ok(()) => {
                    self.set_role(request.fh, handle, SETS_UP | writer);
                    *file.set_up_since.lock() = Some(Instant::now());
                    Ok(())
                }
                Err(ClientError::Refused(FsErrno::Again)) => {
                    self.set_up_privately(cx, caller, handle, file, request).await
                }
                failed => failed,
            };
        }
        if !waits {
            if handle.attached_session.load(Relaxed) == OF_LMDB | SETS_UP | writer {
                self.share_memory(cx, request.fh, handle, file, writer).await?;
            } else if role_of(handle, 0) == Some(READER) {
                self.locks.unlock(cx, handle, &self.own_byte(request, 0, pb::LockMode::Unlock)).await?;
            }
            return self.locks.lock(cx, caller, handle, request, false).await;
        }
        // LMDB never waits to convert its lock. Another program must not queue behind those that wait for that lock.
        let sets_up = |held: &Arc<FileHandle>| held.attached_session.load(Relaxed) & SETS_UP != 0;
        if self.lockers(handle.ino, |owner| owner == request.owner).iter().any(sets_up) {
            return self.locks.lock(cx, caller, handle, request, true).await;
        }
        let _turn = tokio::select! {
            biased;
            turn = file.turn.lock() => turn,
            () = cx.interrupted(caller.pid) => return Err(FsErrno::Intr.into()),
        };
        self.locks.lock(cx, caller, handle, request, true).await?;
        let joined = self.join_memory(cx, caller, handle, file, request).await;
        if joined.is_err() {
            self.locks.unlock(cx, handle, &LockRequest { mode: pb::LockMode::Unlock, ..*request }).await?;
        }
        joined
    }

    /// The first process has set the memory up. Stores it: by its magic number, other mounts know the database.
    async fn share_memory(
        &self,
        cx: RequestContext<'_>,
        fh: Fh,
        handle: &FileHandle,
        file: &File,
        role: u64,
    ) -> Result<(), ClientError> {
        self.begin_role(handle.ino).await;
        if !self.is_set_up(handle).await? {
            return Ok(());
        }
        self.data.flush_scope(Scope::File(handle.ino)).await?;
        let Some(data_ino) = self.take_role(fh, handle, file, role).await? else { return Ok(()) };
        // LMDB resizes the data file only for MDB_WRITEMAP, and the mount sees no store into that mapping.
        let resized = self.table.resized.lock().remove(&data_ino);
        let set_up_since = *file.set_up_since.lock();
        if resized.zip(set_up_since).is_some_and(|(resized, since)| resized >= since) {
            self.exclude_lmdb_readers(cx, handle.ino).await?;
        }
        // The header of a new database.
        self.data.flush_scope(Scope::File(data_ino)).await
    }

    /// If only other mounts are attached, tells the process that it is the first. So it sets up this mount's copy of
    /// the memory. The stored one may have a stale transaction, or a mutex that nobody here would ever unlock.
    ///
    /// # Errors
    /// EAGAIN: the process is not the first of this mount, another mount writes, or the file is another program's.
    async fn set_up_privately(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        handle: &FileHandle,
        file: &File,
        request: &LockRequest,
    ) -> Result<(), ClientError> {
        if self.role_here(handle.ino).is_some() || !self.is_set_up(handle).await? {
            return Err(FsErrno::Again.into());
        }
        let _turn = file.turn.lock().await;
        if self.role_here(handle.ino).is_some() {
            return Err(FsErrno::Again.into());
        }
        self.locks.lock(cx, caller, handle, &LockRequest { mode: pb::LockMode::Shared, ..*request }, false).await?;
        let may_read = match self.is_held_elsewhere(handle.ino, request).await? {
            true => self.exclude_lmdb_writers(cx, caller, handle, request).await,
            false => Err(FsErrno::Again.into()),
        };
        if may_read.is_err() {
            self.locks.unlock(cx, handle, &LockRequest { mode: pb::LockMode::Unlock, ..*request }).await?;
            return may_read;
        }
        // The next processes of this mount wait for this byte.
        self.locks.lock(cx, caller, handle, &self.own_byte(request, 0, pb::LockMode::Exclusive), false).await?;
        self.begin_role(handle.ino).await;
        self.take_role(request.fh, handle, file, READER).await.map(drop)
    }

    /// A process has attached to memory that another one sets up, or has set up.
    ///
    /// # Errors
    /// EBUSY: another mount writes the database.
    async fn join_memory(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        handle: &FileHandle,
        file: &File,
        request: &LockRequest,
    ) -> Result<(), ClientError> {
        let writer = self.writer_role();
        let role = match self.role_here(handle.ino) {
            Some(READER) => {
                self.locks.lock(cx, caller, handle, &self.own_byte(request, 0, pb::LockMode::Shared), true).await?;
                self.locks.unlock(cx, handle, &self.own_byte(request, 0, pb::LockMode::Unlock)).await?;
                READER
            }
            Some(role) => role,
            None if !self.is_set_up(handle).await? => return Ok(()),
            None => {
                let is_second = self.is_held_elsewhere(handle.ino, request).await?;
                self.begin_role(handle.ino).await;
                if is_second { READER } else { writer }
            }
        };
        if role == READER {
            let excluded = self.exclude_lmdb_writers(cx, caller, handle, request).await;
            if excluded == Err(FsErrno::Again.into()) {
                tracing::warn!(ino = handle.ino.get(), "LMDB cannot open a database here: another machine writes it");
                return Err(FsErrno::Busy.into());
            }
            excluded?;
        }
        self.take_role(request.fh, handle, file, role).await.map(drop)
    }

    /// Whether a process of another mount is attached. No other process of this mount may be: it could hide them.
    async fn is_held_elsewhere(&self, ino: Ino, request: &LockRequest) -> Result<bool, ClientError> {
        self.locks.wait_for_releases(ino).await;
        let (mode, range) = (pb::LockMode::Exclusive.into(), Some(pb::LockRange { first: 0, last: 0 }));
        let ask = pb::GetLockQuery { ino: ino.get(), owner: request.owner.get(), mode, range };
        let held = self.locks.find_lock(ask).await?;
        Ok(held.is_some_and(|held| held.session() != SessionId::of(&self.meta)))
    }

    /// The role of the processes that are attached through this mount. None: there are none.
    fn role_here(&self, lock_ino: Ino) -> Option<u64> {
        self.lockers(lock_ino, |_| true).iter().find_map(|handle| role_of(handle, 0))
    }

    /// The handles with which these owners have locked a file.
    fn lockers(&self, ino: Ino, counts: impl Fn(LockOwner) -> bool) -> Vec<Arc<FileHandle>> {
        let fhs = self.inodes.with_locks(ino, |file| {
            let owners = file.owners.iter().filter(|(owner, _)| counts(**owner));
            owners.flat_map(|(_, locks)| locks.fhs.iter().copied()).collect::<Vec<_>>()
        });
        fhs.into_iter().flatten().filter_map(|fh| self.files.file(fh).ok()).collect()
    }

    /// The kernel writes its changed pages of the lock file, and forgets all. Those of earlier readers are void.
    async fn begin_role(&self, lock_ino: Ino) {
        self.pages.invalidate(lock_ino);
        self.pages.drop_stale(lock_ino).await;
        self.table.drop_private(|ino| ino == lock_ino || !self.inodes.is_open(ino));
    }

    async fn is_set_up(&self, handle: &FileHandle) -> Result<bool, ClientError> {
        Ok(self.data.read(&handle.file, 0, MAGIC.len() as u32).await?.concat() == MAGIC)
    }

    /// Returns the inode of the data file, if there is one.
    async fn take_role(&self, fh: Fh, handle: &FileHandle, file: &File, role: u64) -> Result<Option<Ino>, ClientError> {
        self.set_role(fh, handle, role);
        let ask = pb::LookupQuery { parent: file.other.get(), name: file.data_name.clone() };
        let data = match self.meta.query(&own_creds(), ask).await {
            Ok(answer) => attr_of(answer.reply)?,
            Err(ClientError::Refused(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        let data_ino = data.ino();
        // A reader opens the data file before it attaches, and another mount may have committed in between.
        if self.inodes.is_open(data_ino) {
            self.attributes.catch_up(data_ino, Some(data)).await?;
        }
        self.table.add((data_ino, Kind::LmdbData), handle.ino, b"");
        // The first process has opened the data file by now. The others do so next.
        for (fh, data) in self.files.writers(data_ino) {
            if data.attached_session.load(Relaxed) == 0 {
                self.set_role(fh, &data, OF_DATA | role);
            }
        }
        Ok(Some(data_ino))
    }

    fn writer_role(&self) -> u64 {
        SessionId::of(&self.meta).get()
    }

    fn set_role(&self, fh: Fh, handle: &FileHandle, role: u64) {
        handle.attached_session.store(OF_LMDB | role, Relaxed);
        self.files.note_handle(fh, handle);
    }

    /// Gives a new handle of a data file the role of this mount.
    pub(crate) fn guard_open(&self, handle: &FileHandle) {
        let data = handle.writable.then(|| self.table.get(handle.ino, Kind::LmdbData)).flatten();
        if let Some(role) = data.and_then(|data| self.role_here(data.other)) {
            handle.attached_session.store(OF_LMDB | OF_DATA | role, Relaxed);
        }
    }

    /// # Errors
    /// The handle is of a data file. EBUSY: this mount only reads, or another one does. EIO: its role has ended with
    /// its session.
    async fn check_lmdb_write(&self, cx: RequestContext<'_>, handle: &FileHandle) -> Result<(), ClientError> {
        match role_of(handle, OF_DATA) {
            Some(READER) => {
                tracing::warn!(
                    ino = handle.ino.get(),
                    "LMDB cannot write a database here: another machine opened it first"
                );
                Err(FsErrno::Busy.into())
            }
            Some(role) if role != self.writer_role() => Err(FsErrno::Io.into()),
            Some(_) => match self.table.get(handle.ino, Kind::LmdbData) {
                Some(data) => self.exclude_lmdb_readers(cx, data.other).await,
                None => Ok(()),
            },
            None => Ok(()),
        }
    }

    /// With MDB_WRITEMAP, LMDB commits through a mapping, where no error reaches it. But it sets the size first.
    ///
    /// # Errors
    /// As `check_lmdb_write`.
    pub(crate) async fn guard_resize(&self, cx: RequestContext<'_>, ino: Ino) -> Result<(), ClientError> {
        self.table.resized.lock().insert(ino, Instant::now());
        if self.table.get(ino, Kind::LmdbData).is_none() {
            return Ok(());
        }
        // Older handles may be of processes that have outlived their session.
        match self.files.writers(ino).into_iter().max_by_key(|(fh, _)| *fh) {
            Some((_, newest)) => self.check_lmdb_write(cx, &newest).await,
            None => Ok(()),
        }
    }

    /// None: the handle reads the stored file.
    pub(crate) fn guard_read(&self, handle: &FileHandle, offset: u64, len: u32) -> Option<Bytes> {
        role_of(handle, 0).filter(|role| *role == READER)?;
        let private = self.table.private.lock();
        let rest = private.get(&handle.ino)?.get(usize::try_from(offset).ok()?..)?;
        Some(Bytes::copy_from_slice(&rest[..rest.len().min(len as usize)]))
    }

    /// Keeps a reader's changes to the lock file in this mount. False: the handle is another one.
    ///
    /// # Errors
    /// As `check_lmdb_write`. EFBIG. EIO: the stored file cannot be read.
    pub(crate) async fn guard_write(
        &self,
        cx: RequestContext<'_>,
        handle: &FileHandle,
        at: u64,
        data: &Payload,
    ) -> Result<bool, ClientError> {
        self.check_lmdb_write(cx, handle).await?;
        if role_of(handle, 0) != Some(READER) {
            return Ok(false);
        }
        let (end, size) = (at.saturating_add(data.len() as u64), handle.file.size());
        if end.max(size) > PRIVATE_BYTES_MAX {
            return Err(FsErrno::FBig.into());
        }
        let is_copied = self.table.private.lock().contains_key(&handle.ino);
        let stored = if is_copied { Vec::new() } else { self.data.read(&handle.file, 0, size as u32).await?.concat() };
        data.with(|bytes| self.table.change_private(handle.ino, stored, at as usize, bytes));
        Ok(true)
    }

    /// Each reader locks the byte with the number of its process. Processes of other machines may have the same number,
    /// so each session gets a range of its own for those bytes.
    pub(crate) fn with_own_pids(&self, handle: &FileHandle, request: LockRequest) -> LockRequest {
        let is_pid = request.first == request.last && (1..1 << 32).contains(&request.first);
        if !is_pid || role_of(handle, 0).is_none() {
            return request;
        }
        self.own_byte(&request, request.first, request.mode)
    }

    /// A request for a byte in the range of this session.
    fn own_byte(&self, request: &LockRequest, offset: u64, mode: pb::LockMode) -> LockRequest {
        let byte = ((SessionId::of(&self.meta).get() % (1 << 31)) << 32) | offset;
        LockRequest { first: byte, last: byte, mode, ..*request }
    }
}
