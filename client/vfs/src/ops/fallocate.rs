//! fallocate(2). The server implements the flags. This file keeps the order of earlier writes.

use crate::{Caller, Fh, Vfs};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::{FsErrno, pb};

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// EBADF (also: not open for writing), EFBIG, ENOSPC, EOPNOTSUPP. EIO: earlier writes could not be made durable.
    pub async fn fallocate(&self, caller: Caller, fh: Fh, offset: u64, len: u64, mode: u32) -> Result<(), ClientError> {
        let handle = self.file(fh)?;
        if !handle.writable {
            return Err(FsErrno::BadF.into());
        }
        let end = offset.checked_add(len).filter(|end| *end <= FILE_BYTES_MAX).ok_or(FsErrno::FBig)?;
        let _resizing = self.pages.resizing(handle.ino).await;
        let _unrecorded = self.pages.forgetting_pages(handle.ino, offset..end);
        // Earlier writes are committed first. A later commit would fill a punched hole again.
        let cut = match mode & libc::FALLOC_FL_PUNCH_HOLE as u32 {
            0 => self.data.flush_ino(handle.ino).await.map(|()| None)?,
            _ => self.data.flush_for_cut(handle.ino, offset..end).await?,
        };
        let mut at = offset;
        while at < end {
            let op = pb::FallocateOp { ino: handle.ino, offset: at, len: end - at, mode };
            match self.change_range(&caller, handle.ino, op, end - at).await? {
                0 => return Err(ClientError::Protocol("an operation on a range makes no progress".into())),
                done => at += done,
            }
        }
        self.data.cut(cut).await;
        let keeps_size = mode & libc::FALLOC_FL_KEEP_SIZE as u32 != 0;
        self.pages.extended(handle.ino, caller.pid, if keeps_size { 0 } else { end });
        Ok(())
    }
}
