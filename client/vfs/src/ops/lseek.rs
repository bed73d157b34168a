//! SEEK_DATA and SEEK_HOLE. The kernel does the other kinds of seeking.

use crate::{Caller, Fh, Vfs, attr_of};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_data::{OpenFile, Scope};
use holdfast_proto::{FsErrno, pb};

pub use holdfast_data::Seek;

impl Vfs {
    /// # Errors
    /// EBADF. ENXIO: `offset` is not before the end, or no data follows. EIO: earlier writes could not be made durable.
    pub fn lseek(&self, caller: Caller, fh: Fh, offset: u64, seek: Seek) -> BoxFuture<'_, Result<u64, ClientError>> {
        Box::pin(async move {
            let handle = self.files.file(fh)?;
            let ino = handle.ino;
            let mut found = self.seek_committed(&caller, &handle.file, offset, seek).await;
            // The kernel does not write mapped pages back before it asks. So each hole in the answer is checked.
            while self.pages.has_paged_writer(ino) {
                let start = match (seek, &found) {
                    (Seek::Data, _) => offset,
                    (Seek::Hole, Ok(start)) => *start,
                    (Seek::Hole, Err(_)) => break,
                };
                let data = match seek {
                    Seek::Data => found.clone(),
                    Seek::Hole => self.seek_committed(&caller, &handle.file, start, Seek::Data).await,
                };
                let end = match data {
                    Err(ClientError::Refused(FsErrno::NxIo)) => handle.file.size(),
                    data => data?,
                };
                let before = self.data.version(ino);
                self.pages.write_back_mapped(ino, &(start..end)).await;
                if self.data.dirty_size(ino).is_none() && self.data.version(ino) == before {
                    break;
                }
                let again = self.seek_committed(&caller, &handle.file, start, seek).await;
                let is_settled = seek == Seek::Data || again == found;
                found = again;
                if is_settled {
                    break;
                }
            }
            found
        })
    }

    async fn seek_committed(
        &self,
        caller: &Caller,
        file: &OpenFile,
        offset: u64,
        seek: Seek,
    ) -> Result<u64, ClientError> {
        self.data.flush_scope(Scope::File(file.ino)).await?;
        // Another client may have changed the file. Mostly a lease answers.
        let answer = self.meta.query(&caller.creds(), pb::GetattrQuery { ino: file.ino.get() }).await?;
        self.data.observe(&attr_of(answer.reply)?);
        self.data.seek(file, offset, seek).await
    }
}
