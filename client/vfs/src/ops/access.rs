//! access(2).

use crate::permissions::W_OK;
use crate::{Caller, Vfs};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;

impl Vfs {
    /// # Errors
    /// EACCES; EROFS for W_OK on a read-only mount.
    pub fn access(&self, caller: Caller, ino: Ino, wanted: u32) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let attr = self.attributes.fresh_attr(&caller, ino).await?;
            if wanted & W_OK != 0 {
                self.writable()?;
            }
            if self.permissions.allows(&caller, &attr, wanted).await? { Ok(()) } else { Err(FsErrno::Access.into()) }
        })
    }
}
