//! fallocate(2). The server implements the flags. This file keeps the order of earlier writes.

use crate::{Caller, Fh, RequestContext, Vfs, attr_of};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::xattr::mark;
use holdfast_proto::{FsErrno, pb};

const ALLOCATE: u32 = 0;
const KEEP_SIZE: u32 = libc::FALLOC_FL_KEEP_SIZE as u32;
pub(super) const PUNCH_HOLE: u32 = libc::FALLOC_FL_PUNCH_HOLE as u32 | KEEP_SIZE;

impl Vfs {
    /// # Errors
    /// EBADF (also: not open for writing), EFBIG, ENOSPC, EOPNOTSUPP. EIO: earlier writes could not be made durable.
    pub fn fallocate<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        fh: Fh,
        offset: u64,
        len: u64,
        mode: u32,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let handle = self.files.file(fh)?;
            if !handle.writable {
                return Err(FsErrno::BadF.into());
            }
            let end = offset.checked_add(len).filter(|end| *end <= FILE_BYTES_MAX).ok_or(FsErrno::FBig)?;
            let erased = (mode & !KEEP_SIZE != 0).then_some(offset..end);
            let _resizing = self.pages.resizing(handle.ino).await;
            let _unrecorded = self.pages.forgetting_pages(handle.ino, offset..end);
            let overtakes = self.data.may_overtake(handle.ino, erased.clone(), mode & KEEP_SIZE == 0);
            let op = pb::FallocateOp { ino: handle.ino.get(), offset, len, mode };
            if !overtakes {
                // Earlier writes are committed first. A later commit would fill a punched hole again.
                let cut = match mode {
                    PUNCH_HOLE => self.data.begin_cut(handle.ino, offset..end).await?,
                    _ => self.data.flush_scope(Scope::File(handle.ino)).await.map(|()| None)?,
                };
                self.send_fallocate(cx, &caller, op).await?;
                self.data.cut(cut).await;
            } else if !self.leave_to_commit(cx, &caller, op).await? {
                if mode == PUNCH_HOLE {
                    self.data.compact_after_cut(handle.ino, offset..end);
                }
                self.send_fallocate(cx, &caller, op).await?;
            }
            if let Some(erased) = &erased {
                // The kernel clears its pages only after the reply. A write-back until then would bring the old
                // bytes back.
                self.pages.write_back_mapped(handle.ino, erased).await;
            }
            self.data.changed_by_request(handle.ino, erased.unwrap_or_default());
            if handle.syncs {
                self.sync_change(cx, fh, &handle).await?;
            }
            self.pages.extended(handle.ino, caller.pid, if mode & KEEP_SIZE != 0 { 0 } else { end });
            Ok(())
        })
    }

    async fn send_fallocate(
        &self,
        cx: RequestContext<'_>,
        caller: &Caller,
        mut op: pb::FallocateOp,
    ) -> Result<(), ClientError> {
        while op.len > 0 {
            let done = self.change_range(cx, caller, Ino::new(op.ino), op, op.len).await?;
            if done == 0 {
                return Err(ClientError::Protocol("an operation on a range makes no progress".into()));
            }
            op.offset += done;
            op.len -= done;
        }
        Ok(())
    }

    /// True: the call changes only the times, and the commit of the file's dirty data will set those.
    async fn leave_to_commit(
        &self,
        cx: RequestContext<'_>,
        caller: &Caller,
        op: pb::FallocateOp,
    ) -> Result<bool, ClientError> {
        let ino = Ino::new(op.ino);
        self.fence.may_change_file(cx, caller.pid, ino).await?;
        if self.inodes.marks(ino) & mark::FLAGS != 0 || self.inodes.set_id(ino).is_some() {
            return Ok(false);
        }
        Ok(match op.mode {
            ALLOCATE => self.data.touch_with_commit(ino, op.offset + op.len),
            KEEP_SIZE => self.data.touch_with_commit(ino, 0),
            PUNCH_HOLE => {
                // Another client may have written there. Mostly a lease answers.
                let committed =
                    attr_of(self.meta.query(&caller.creds(), pb::GetattrQuery { ino: ino.get() }).await?.reply)?;
                committed.size <= op.offset && self.data.touch_with_commit(ino, 0)
            }
            _ => false,
        })
    }
}
