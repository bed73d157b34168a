//! write(2): buffers bytes of an open file. They are durable after `flush`, `close` or `fsync`, or at once
//! with O_SYNC.

use crate::closing::Closing;
use crate::pages::{Route, Write};
use crate::process::system_call::SystemCall;
use crate::{Caller, Fh, FileHandle, Vfs};
use holdfast_common::error::ClientError;
use holdfast_data::{Payload, Scope, WrittenBy};
use holdfast_meta::{MetaApi, pinned};
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::{FsErrno, pb};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// Where a read or a write begins, and who asks for it.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    pub fh: Fh,
    pub offset: u64,
    /// As `Caller::pid`.
    pub thread: u32,
    pub route: Route,
}

impl Transfer {
    /// That of a program without a kernel.
    pub fn at(fh: Fh, offset: u64) -> Transfer {
        Transfer { fh, offset, thread: 0, route: Route::Direct }
    }
}

/// The flags of one write. fcntl(2) and pwritev2(2) make them differ from those of the open.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteMode {
    pub appends: bool,
    /// O_SYNC, O_DSYNC, their flags of pwritev2(2), or the mount option `sync`.
    pub syncs: bool,
}

impl<M: MetaApi> Vfs<M> {
    /// Takes `data`, or the part of it that fits into the volume, and returns its length. The bytes may be borrowed.
    /// Waits while the buffers are full. `unprivileged`: the writer, if it lacks CAP_FSETID. The write clears set-ID
    /// bits then. Bits that this mount knows of are cleared before the write, others by its commit.
    ///
    /// The offset of an append is the end of the file as the kernel knows it. This mount may know better, and the
    /// cluster decides.
    ///
    /// # Errors
    /// EBADF (also: not open for writing), EFBIG, ENOSPC. EIO: earlier data of the file or a lock was lost.
    /// EBUSY: another machine may write this database of LMDB.
    pub async fn write(
        &self,
        transfer: Transfer,
        mode: WriteMode,
        data: Payload,
        unprivileged: Option<Caller>,
    ) -> Result<u32, ClientError> {
        let Transfer { fh, offset, thread, route } = transfer;
        if route == Route::Mapping {
            let ino = self.file(fh)?.ino;
            // The kernel does not send refused pages again.
            return Box::pin(self.write_back(transfer, data)).await.inspect_err(|_| self.data.files.lost(ino));
        }
        self.refuse_if(Closing::RefusesWrites)?;
        let handle = self.known_file(fh).await?;
        let appends = self.is_append(handle.ino, transfer, mode).await;
        let write = Write { fh, thread, route, range: offset..offset.saturating_add(data.len() as u64), appends };
        let _writing = self.pages.writing(handle.ino, &write);
        self.pages.record_write(handle.ino, offset, &data);
        let place = self.check_and_buffer(fh, (&handle, Some(thread)), (offset, appends), data, unprivileged).await?;
        let len = place.end - place.start;
        let mut start = place.start;
        // After a write through the pages, the kernel sends an fsync by itself.
        let syncs = mode.syncs && route == Route::Direct;
        let settles = appends && self.pages.is_resized_by_others(handle.ino) && self.has_paged_follower(handle.ino);
        if syncs {
            self.sync_change(fh, &handle).await?;
        } else if settles {
            // The data stays after a failure, and the next fsync or close reports it.
            let _ = Box::pin(self.data.flusher.flush(Scope::File(handle.ino))).await;
        }
        if appends && (syncs || settles) {
            // The commit may have moved the data.
            start = handle.file.size().saturating_sub(len);
        }
        self.pages.wrote(handle.ino, &Write { range: offset..offset.saturating_add(len), ..write }, start).await;
        Ok(len as u32)
    }

    /// Whether a reader may get appended bytes from the kernel's pages, without a request.
    pub(crate) fn has_paged_follower(&self, ino: u64) -> bool {
        self.pages.has_paged_writer(ino) && self.handles.has_paged_reader(ino)
    }

    /// Whether the write goes to the end of the file. Waits for the earlier requests of its system call.
    async fn is_append(&self, ino: u64, transfer: Transfer, mode: WriteMode) -> bool {
        let Transfer { offset, thread, route, .. } = transfer;
        if mode.appends {
            return self.pages.admit_append(ino, offset, route).await;
        }
        // No request tells of RWF_APPEND. The flag matters only if the kernel has a wrong end of the file.
        if !self.pages.may_be_old_end(ino, offset) {
            return false;
        }
        if self.callers().system_call(thread).await != Some(SystemCall::AppendByFlag) {
            return false;
        }
        // The earlier requests of the call may prove the kernel right. The later ones then go to their offsets at once.
        self.pages.admit_append(ino, offset, route).await && self.pages.may_be_old_end(ino, offset)
    }

    /// Takes pages that a mapping has changed.
    async fn write_back(&self, transfer: Transfer, mut data: Payload) -> Result<u32, ClientError> {
        let handle = self.known_file(transfer.fh).await?;
        let len = data.len() as u64;
        // A mapping never extends a file, but the kernel may not know that another client has shortened it.
        let inside = handle.file.size().saturating_sub(transfer.offset).min(len);
        data.truncate(inside as usize);
        for (offset, part) in self.pages.changed_parts(handle.ino, transfer.offset, data) {
            self.check_and_buffer(transfer.fh, (&handle, None), (offset, false), part, None).await?;
        }
        // No close may follow, and munmap(2) does not wait for the release.
        if self.handles.was_closed(transfer.fh) {
            self.pages.commit_mapped(&handle.file, &(transfer.offset..transfer.offset + inside)).await;
        }
        Ok(len as u32)
    }

    /// Returns where the bytes are that fit. No `thread`: a mapping has them, so they are accepted already.
    async fn check_and_buffer(
        &self,
        fh: Fh,
        (handle, thread): (&FileHandle, Option<u32>),
        (offset, appends): (u64, bool),
        mut data: Payload,
        unprivileged: Option<Caller>,
    ) -> Result<Range<u64>, ClientError> {
        if !handle.writable {
            return Err(FsErrno::BadF.into());
        }
        let session = match thread {
            Some(thread) => self.may_change_file(thread, handle.ino).await?,
            None => self.may_write_back(handle.ino).await?,
        };
        self.hear_losses();
        handle.file.check_death()?;
        self.check_locks_of(handle.ino, fh)?;
        if self.guard_write(handle, offset, &data).await? {
            return Ok(offset..offset + data.len() as u64);
        }
        let len = data.len() as u64;
        let start = if appends { handle.file.size() } else { offset };
        if start.checked_add(len).is_none_or(|end| end > FILE_BYTES_MAX) {
            return Err(FsErrno::FBig.into());
        }
        self.check_flags_of_write(handle, appends).await?;
        if let Some(writer) = &unprivileged
            && let Some((mode, gid)) = self.inodes.set_id(handle.ino)
        {
            self.drop_set_id(writer, &mut pb::Attr { ino: handle.ino, mode, gid, ..pb::Attr::default() }).await?;
        }
        let (fits, _arriving) = if thread.is_some() { self.room_for(handle, start, len).await? } else { (len, None) };
        data.truncate(fits as usize);
        let by = thread.map_or(WrittenBy::Mapping, |thread| WrittenBy::Call {
            kill_priv: unprivileged.is_some(),
            process: self.lives().process_of(thread),
        });
        let taken = self.data.writer.write(&handle.file, (!appends).then_some(start), data, by);
        let found_place = pinned::to(session, taken).await?;
        self.inodes.wrote(handle.ino);
        handle.atime_due.store(true, Relaxed);
        Ok(found_place..found_place + fits)
    }
}
