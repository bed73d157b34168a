//! copy_file_range(2): a range of a file refers to the stored data of another one. No data moves.

use crate::pages::page_bytes;
use crate::{Caller, Fh, FileHandle, RequestContext, Vfs};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_proto::{FsErrno, Op, pb};
use std::ops::Range;

/// One end of a copy.
#[derive(Clone, Copy, Debug)]
pub struct Spot {
    pub fh: Fh,
    pub offset: u64,
}

impl Vfs {
    /// Returns the bytes copied. They are fewer than `len` at the end of the source, or if a later part failed.
    ///
    /// # Errors
    /// EBADF (also: the target is not open for writing), EINVAL (overlapping ranges of one file), EFBIG, ENOSPC. EIO:
    /// earlier writes to one of the files could not be made durable. EXDEV: the kernel must read and write.
    pub fn copy_file_range<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        from: Spot,
        to: Spot,
        len: u64,
    ) -> BoxFuture<'a, Result<u64, ClientError>> {
        Box::pin(async move {
            let (source, target) = (self.files.file(from.fh)?, self.files.file(to.fh)?);
            if !target.writable {
                return Err(FsErrno::BadF.into());
            }
            let replaced = to.offset..to.offset.saturating_add(len);
            if self.pages.kernel().is_some() && self.endangers_mapping(to.fh, &target, &replaced) {
                return Err(FsErrno::XDev.into());
            }
            let _resizing = self.pages.resizing(target.ino).await;
            let _unrecorded = self.pages.forgetting_pages(target.ino, replaced);
            // The server knows only committed data. And earlier writes to the target must not hide the copy.
            self.data.flush_scope(Scope::File(source.ino)).await?;
            self.data.flush_scope(Scope::File(target.ino)).await?;
            // The stage would not know that the target needs these blocks. After EXDEV, the kernel reads and writes.
            if self.data.has_staged(source.ino) {
                return Err(FsErrno::XDev.into());
            }
            let mut done = 0;
            while done < len {
                let op = pb::CopyFileRangeOp {
                    ino_in: source.ino.get(),
                    offset_in: from.offset + done,
                    ino_out: target.ino.get(),
                    offset_out: to.offset + done,
                    len: len - done,
                    expected_version: None,
                };
                match self.change_range(cx, &caller, target.ino, op, len - done).await {
                    Ok(0) => break,
                    Ok(more) => done += more,
                    Err(error) if done == 0 => return Err(error),
                    Err(error) => {
                        tracing::warn!(%error, done, "a copy ended early");
                        break;
                    }
                }
            }
            // The kernel drops the pages of the copy, and clears none.
            self.data.changed_by_request(target.ino, 0..0);
            if target.syncs {
                self.sync_change(cx, to.fh, &target).await?;
            }
            self.pages.extended(target.ino, caller.pid, if done > 0 { to.offset + done } else { 0 });
            Ok(done)
        })
    }

    /// After a copy, the kernel discards each page that the copy touches, with all that a mapping has stored there
    /// meanwhile. So a page that has other bytes too must be copied by a write(2), as the kernel does after EXDEV.
    fn endangers_mapping(&self, fh: Fh, target: &FileHandle, replaced: &Range<u64>) -> bool {
        let page = page_bytes();
        let size = target.file.size();
        let before = replaced.start - replaced.start % page..replaced.start.min(size);
        let behind = replaced.end..replaced.end.checked_next_multiple_of(page).unwrap_or(0).min(size);
        let mut neighbours = [before, behind].into_iter().filter(|bytes| !bytes.is_empty());
        let mappers = self.files.mappable_handles(target.ino);
        // The caller does not touch its own mapping during the call.
        let is_alone = mappers == [fh];
        !mappers.is_empty() && neighbours.any(|bytes| !is_alone || self.pages.may_have_pages_in(target.ino, &bytes))
    }

    /// One step of an operation on a range of `len` bytes. Returns how many bytes it has done.
    pub(crate) async fn change_range<O: Op<Reply = pb::RangeReply>>(
        &self,
        cx: RequestContext<'_>,
        caller: &Caller,
        ino: Ino,
        op: O,
        len: u64,
    ) -> Result<u64, ClientError> {
        let reply = self.fence.change_file(cx, caller, &caller.creds(), ino, op).await?.reply;
        let (Some(mut attr), true) = (reply.attr, reply.done <= len) else {
            return Err(ClientError::Protocol("a reply about a range contradicts itself".into()));
        };
        self.attributes.changed_here(&mut attr);
        if caller.uid != 0 {
            self.attributes.drop_set_id(cx, caller, &mut attr).await?;
        }
        Ok(reply.done)
    }
}
