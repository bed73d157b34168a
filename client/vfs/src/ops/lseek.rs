//! SEEK_DATA and SEEK_HOLE. The kernel does the other kinds of seeking.

use crate::{Caller, Fh, Vfs};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_meta::MetaApi;
use holdfast_proto::{FsErrno, pb};

/// What to look for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seek {
    Data,
    Hole,
}

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// EBADF. ENXIO: `offset` is not before the end, or no data follows. EIO: earlier writes could not be made durable.
    pub async fn lseek(&self, caller: Caller, fh: Fh, offset: u64, seek: Seek) -> Result<u64, ClientError> {
        let handle = self.files.file(fh)?;
        let ino = handle.ino;
        let mut found = self.seek_committed(&caller, ino, offset, seek).await;
        // The kernel does not write mapped pages back before it asks. So each hole in the answer is checked.
        while self.pages.has_paged_writer(ino) {
            let start = match (seek, &found) {
                (Seek::Data, _) => offset,
                (Seek::Hole, Ok(start)) => *start,
                (Seek::Hole, Err(_)) => break,
            };
            let data = match seek {
                Seek::Data => found.clone(),
                Seek::Hole => self.seek_committed(&caller, ino, start, Seek::Data).await,
            };
            let end = match data {
                Err(ClientError::Refused(FsErrno::NxIo)) => handle.file.size(),
                data => data?,
            };
            let before = self.data.files.version(ino);
            self.pages.write_back_mapped(ino, &(start..end)).await;
            if self.data.files.dirty_size(ino).is_none() && self.data.files.version(ino) == before {
                break;
            }
            let again = self.seek_committed(&caller, ino, start, seek).await;
            let is_settled = seek == Seek::Data || again == found;
            found = again;
            if is_settled {
                break;
            }
        }
        found
    }

    async fn seek_committed(&self, caller: &Caller, ino: Ino, mut offset: u64, seek: Seek) -> Result<u64, ClientError> {
        // The server knows only committed data.
        self.data.flusher.flush(Scope::File(ino)).await?;
        loop {
            let ask = pb::LseekQuery { ino: ino.get(), offset, hole: seek == Seek::Hole };
            let reply = self.meta.query(&caller.creds(), ask).await?.reply;
            if reply.found {
                return Ok(reply.offset);
            }
            if reply.offset <= offset {
                return Err(ClientError::Protocol("a search for data makes no progress".into()));
            }
            offset = reply.offset;
        }
    }
}
