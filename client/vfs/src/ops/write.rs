//! write(2): buffers bytes of an open file. They are durable after `flush`, `close` or `fsync`.

use crate::{Caller, Fh, FileHandle, Vfs};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::version::Feature;
use holdfast_proto::{FsErrno, pb};
use std::sync::atomic::Ordering::Relaxed;

impl<M: MetaApi> Vfs<M> {
    /// Takes `data`, or the part of it that fits into the volume, and returns its length. Waits while the buffers are
    /// full. `unprivileged`: the writer, if it lacks CAP_FSETID. The write clears set-ID bits then. Bits that this
    /// mount knows of are cleared before the write, others by its commit.
    ///
    /// `appends`: the descriptor has O_APPEND now, which fcntl(2) can change after the open. Then `offset` is the end
    /// of the file as the kernel knows it. This mount may know better, and the cluster decides.
    ///
    /// # Errors
    /// EBADF (also: not open for writing), EFBIG, ENOSPC. EIO: earlier data of the file or a lock was lost.
    /// EBUSY: another machine may write this database of LMDB.
    pub async fn write(
        &self,
        fh: Fh,
        (offset, appends): (u64, bool),
        data: Bytes,
        unprivileged: Option<Caller>,
    ) -> Result<u32, ClientError> {
        let handle = self.known_file(fh).await?;
        if !handle.writable {
            return Err(FsErrno::BadF.into());
        }
        self.hear_losses();
        handle.file.check_death()?;
        handle.check_locks(self.meta.session())?;
        self.check_lmdb_write(&handle)?;
        if self.write_private(&handle, offset, &data).await? {
            return Ok(data.len() as u32);
        }
        let len = data.len() as u64;
        let start = self.start_of_write(&handle, (offset, appends)).await;
        if start.checked_add(len).is_none_or(|end| end > FILE_BYTES_MAX) {
            return Err(FsErrno::FBig.into());
        }
        self.check_flags_of_write(&handle, appends).await?;
        if let Some(writer) = &unprivileged
            && let Some((mode, gid)) = self.inodes.set_id(handle.ino)
        {
            self.drop_set_id(writer, &mut pb::Attr { ino: handle.ino, mode, gid, ..pb::Attr::default() }).await?;
        }
        let fits = self.room_for(&handle, start, len).await?;
        let (data, kill_priv) = (data.slice(..fits as usize), unprivileged.is_some());
        let found_place = match appends && Feature::MovedAppends.is_at(self.meta.level()) {
            true => self.data.append_by(&handle.file, data, kill_priv).await?,
            false => self.data.write_by(&handle.file, start, data, kill_priv).await.map(|()| start)?,
        };
        if appends && !handle.bypasses_pages {
            // The commit may put the bytes elsewhere than the kernel has them, so the next open drops its pages.
            self.inodes.pages_are_wrong(handle.ino);
        }
        if found_place != offset {
            // The kernel has the bytes in its pages where it believed the end.
            self.kernel().inspect(|kernel| kernel.drop_inode(handle.ino));
        }
        self.inodes.wrote(handle.ino);
        handle.atime_due.store(true, Relaxed);
        Ok(fits as u32)
    }

    /// Where a write begins, as far as this mount knows.
    async fn start_of_write(&self, handle: &FileHandle, (offset, appends): (u64, bool)) -> u64 {
        if !appends {
            return offset;
        }
        // A cluster below feature level 1 does not move appended data. So at least the first append after a commit asks
        // for the end. Mostly a lease answers.
        if !Feature::MovedAppends.is_at(self.meta.level()) && self.data.dirty_size(handle.ino).is_none() {
            match self.meta.query(&own_creds(), pb::GetattrQuery { ino: handle.ino }).await {
                Ok(answer) => answer.reply.attr.iter().for_each(|attr| self.data.observe(attr)),
                Err(error) => tracing::debug!(%error, "the cluster does not say where the file ends"),
            }
        }
        self.data.size(&handle.file)
    }
}
