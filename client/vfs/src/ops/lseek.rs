//! SEEK_DATA and SEEK_HOLE. The kernel does the other kinds of seeking.

use crate::{Caller, Fh, Vfs};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

/// What to look for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seek {
    Data,
    Hole,
}

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// EBADF. ENXIO: `offset` is not before the end, or no data follows. EIO: earlier writes could not be made durable.
    pub async fn lseek(&self, caller: Caller, fh: Fh, mut offset: u64, seek: Seek) -> Result<u64, ClientError> {
        let handle = self.file(fh)?;
        // The server knows only committed data.
        self.data.flush_ino(handle.ino).await?;
        loop {
            let ask = pb::LseekQuery { ino: handle.ino, offset, hole: seek == Seek::Hole };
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
