//! The flags of chattr(1): immutable, append-only and no-trash. The cluster enforces them. The kernel does not know
//! them, so this mount refuses opens and writes whose commit would be refused.

use crate::permissions::privileges::{FOWNER, LINUX_IMMUTABLE};
use crate::{Caller, RequestContext, Vfs, attr_of};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_proto::pb;
use holdfast_proto::xattr::{APPEND_ONLY, IMMUTABLE, NO_TRASH, mark};

impl Vfs {
    /// The marks of the flags that an inode has.
    ///
    /// # Errors
    /// ESTALE: the inode is gone.
    pub fn flags(&self, caller: Caller, ino: Ino) -> BoxFuture<'_, Result<u32, ClientError>> {
        Box::pin(async move { Ok(self.getattr(caller, ino).await?.xattrs & (mark::FLAGS | mark::NO_TRASH)) })
    }

    /// # Errors
    /// EPERM without CAP_LINUX_IMMUTABLE, but the owner may change no-trash.
    pub fn set_flags<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        ino: Ino,
        marks: u32,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            self.writable()?;
            let old = self.flags(caller, ino).await?;
            if marks == old {
                return Ok(());
            }
            // What was written before must not be refused.
            self.data.flush_scope(Scope::File(ino)).await?;
            let privilege = if marks ^ old == mark::NO_TRASH { FOWNER } else { LINUX_IMMUTABLE };
            let creds = self.permissions.creds_over(&caller, ino, privilege).await;
            let among = |marks: u32| {
                let all = [(mark::IMMUTABLE, IMMUTABLE), (mark::APPEND_ONLY, APPEND_ONLY), (mark::NO_TRASH, NO_TRASH)];
                all.into_iter()
                    .filter(move |(mark, _)| marks & mark != 0)
                    .map(|(_, name)| Bytes::from_static(name))
                    .collect::<Vec<_>>()
            };
            // New flags come first, so that the file is never unprotected in between.
            for name in among(marks & !old) {
                let set = pb::SetXattrOp { ino: ino.get(), name, ..pb::SetXattrOp::default() };
                self.attributes
                    .changed_here(&mut attr_of(self.fence.change_file(cx, &caller, &creds, ino, set).await?.reply)?);
            }
            for name in among(old & !marks) {
                self.attributes.changed_here(&mut attr_of(
                    self.fence
                        .change_file(cx, &caller, &creds, ino, pb::RemoveXattrOp { ino: ino.get(), name })
                        .await?
                        .reply,
                )?);
            }
            Ok(())
        })
    }
}
