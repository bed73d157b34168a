//! write(2): buffers bytes of an open file. They are durable after `flush`, `close` or `fsync`, or at once
//! with O_SYNC.

use crate::pages::{Write, page_bytes};
use crate::process::system_call::SystemCall;
use crate::writer::{Closing, WriteRequest};
use crate::{Caller, RequestContext, Route, Transfer, Vfs, WriteMode};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{Payload, Rest, Scope, WHOLE_APPEND_BYTES_MAX};
use holdfast_proto::FsErrno;
use std::ops::Range;

impl Vfs {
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
    pub fn write<'a>(
        &'a self,
        cx: RequestContext<'a>,
        transfer: Transfer,
        mode: WriteMode,
        data: Payload,
        unprivileged: Option<Caller>,
    ) -> BoxFuture<'a, Result<u32, ClientError>> {
        Box::pin(async move {
            let Transfer { fh, route, .. } = transfer;
            if route == Route::Mapping {
                let ino = self.files.file(fh)?.ino;
                // The kernel does not send refused pages again.
                return Box::pin(self.write_back(cx, transfer, data))
                    .await
                    .inspect_err(|_| self.data.discard_refused_pages(ino));
            }
            let len = data.len();
            let taken = self.write_for_call(cx, transfer, mode, data, unprivileged).await;
            if route == Route::Pages && taken != Ok(len as u32) {
                // The kernel has copied all bytes into its pages already.
                self.pages.invalidate(self.files.file(fh)?.ino);
            }
            taken
        })
    }

    /// Takes the bytes of a write(2).
    async fn write_for_call(
        &self,
        cx: RequestContext<'_>,
        transfer: Transfer,
        mode: WriteMode,
        data: Payload,
        unprivileged: Option<Caller>,
    ) -> Result<u32, ClientError> {
        let Transfer { fh, offset, thread, route } = transfer;
        self.writer.refuse_if(Closing::RefusesWrites)?;
        let handle = self.known_file(fh).await?;
        let range = offset..offset.saturating_add(data.len() as u64);
        let arrived = Write { fh, thread, route, range, appends: mode.appends };
        // The later requests of an append wait for this one from here on, also during a look at its caller.
        let _writing = self.pages.writing(handle.ino, &arrived);
        let appends = self.pages.is_append(handle.ino, &arrived).await;
        let write = Write { appends, ..arrived.clone() };
        self.pages.record_write(handle.ino, offset, &data);
        if appends && route == Route::Pages {
            data.with(|bytes| handle.file.pages_appended(offset, bytes));
        }
        let has_rest = if appends { self.has_rest(&write).await } else { Some(false) };
        let rest = match has_rest {
            Some(false) => Rest::None,
            Some(true) if route == Route::Direct => Rest::Certain,
            Some(true) | None => Rest::Possible,
        };
        let request = WriteRequest { fh, handle: &handle, thread: Some(thread), offset, appends, rest, unprivileged };
        let place = self.check_and_buffer(cx, &request, data).await?;
        let len = place.end - place.start;
        let mut start = place.start;
        // The last request of the call commits all of it.
        let is_last = has_rest != Some(true);
        // After a write through the pages, the kernel sends an fsync by itself.
        let syncs = is_last && mode.syncs && route == Route::Direct;
        let settles =
            is_last && appends && self.pages.is_resized_by_others(handle.ino) && self.has_paged_follower(handle.ino);
        if rest != Rest::None && (syncs || settles) {
            handle.file.append_call_ended();
        }
        if syncs {
            self.sync_change(cx, fh, &handle).await?;
        } else if settles {
            // The data stays after a failure, and the next fsync or close reports it.
            let _ = Box::pin(self.data.flush_scope(Scope::File(handle.ino))).await;
        }
        if appends && (syncs || settles) {
            // The commit may have moved the data.
            start = handle.file.size().saturating_sub(len);
        }
        let taken = Write { range: offset..offset.saturating_add(len), ..write };
        self.pages.wrote(cx, handle.ino, &taken, start, rest).await;
        Ok(len as u32)
    }

    /// Whether the kernel will send more of the same appending system call. None: it may, and the call is hidden.
    ///
    /// The kernel ends a request after a first page that it has not read, and after 256 pages of memory. So only
    /// requests of those shapes need a look at their caller.
    async fn has_rest(&self, write: &Write) -> Option<bool> {
        let Range { start, end } = write.range;
        let page = page_bytes();
        let whole_max = WHOLE_APPEND_BYTES_MAX as u64;
        let may_be_first_part = match write.route {
            Route::Direct => end - start > whole_max - page,
            Route::Pages | Route::Mapping => !start.is_multiple_of(page) && end.is_multiple_of(page),
        };
        if !may_be_first_part || end - start >= whole_max {
            return Some(false);
        }
        match self.pages.callers().system_call(write.thread).await {
            Some(SystemCall::Write { len }) => Some(len > end - start && len <= whole_max),
            _ => None,
        }
    }

    /// Whether a reader may get appended bytes from the kernel's pages, without a request.
    pub(crate) fn has_paged_follower(&self, ino: Ino) -> bool {
        self.pages.has_paged_writer(ino) && self.files.has_paged_reader(ino)
    }

    /// Takes pages that a mapping has changed.
    async fn write_back(
        &self,
        cx: RequestContext<'_>,
        transfer: Transfer,
        mut data: Payload,
    ) -> Result<u32, ClientError> {
        let handle = self.known_file(transfer.fh).await?;
        let len = data.len() as u64;
        // A mapping never extends a file, but the kernel may not know that another client has shortened it.
        let inside = handle.file.size().saturating_sub(transfer.offset).min(len);
        data.truncate(inside as usize);
        let uncleared = data.with(|bytes| self.pages.uncleared_len(handle.ino, transfer.offset, bytes));
        data.truncate(uncleared);
        for (offset, part) in self.pages.changed_parts(handle.ino, transfer.offset, data) {
            let request = WriteRequest {
                fh: transfer.fh,
                handle: &handle,
                thread: None,
                offset,
                appends: false,
                rest: Rest::None,
                unprivileged: None,
            };
            self.check_and_buffer(cx, &request, part).await?;
        }
        // No close may follow, and munmap(2) does not wait for the release.
        if self.files.was_closed(transfer.fh) && !self.data.skip_if_unshared(&handle.file).await {
            self.pages.commit_mapped(&handle.file, &(transfer.offset..transfer.offset + inside)).await;
        }
        Ok(len as u32)
    }

    /// Returns where the bytes are that fit.
    async fn check_and_buffer(
        &self,
        cx: RequestContext<'_>,
        request: &WriteRequest<'_>,
        data: Payload,
    ) -> Result<Range<u64>, ClientError> {
        let WriteRequest { fh, handle, thread, offset, .. } = *request;
        if !handle.writable {
            return Err(FsErrno::BadF.into());
        }
        let session = match thread {
            Some(thread) => cx.unless_killed(self.fence.may_change_file(cx, thread, handle.ino)).await?,
            None => self.fence.may_write_back(cx, handle.ino).await?,
        };
        self.writer.hear_losses();
        handle.file.check_death()?;
        self.fence.check_locks_of(handle.ino, fh)?;
        if self.mappings.guard_write(cx, handle, offset, &data).await? {
            return Ok(offset..offset + data.len() as u64);
        }
        self.writer.buffer(cx, request, session, data).await
    }
}
