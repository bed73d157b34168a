//! mknod(2): fifos, sockets, devices, and regular files.

use crate::permissions::{W_OK, X_OK};
use crate::{AskedMode, Maker, RequestContext, Vfs, attr_of, wire_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};

impl Vfs {
    /// `asked.mode` includes the type bits of stat(2).
    ///
    /// # Errors
    /// EINVAL for a type that mknod(2) does not make. Others as `mkdir`.
    pub fn mknod<'a>(
        &'a self,
        cx: RequestContext<'a>,
        maker: Maker,
        parent: Ino,
        name: Bytes,
        asked: AskedMode,
        rdev: u32,
    ) -> BoxFuture<'a, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            let caller = maker.caller;
            self.writable()?;
            let kind = match asked.mode & libc::S_IFMT {
                libc::S_IFREG | 0 => FileKind::Regular,
                libc::S_IFIFO => FileKind::Fifo,
                libc::S_IFSOCK => FileKind::Socket,
                libc::S_IFCHR => FileKind::Char,
                libc::S_IFBLK => FileKind::Block,
                _ => return Err(FsErrno::Inval.into()),
            };
            self.permissions.admit(&caller, parent, W_OK | X_OK).await?;
            let AskedMode { mode, umask } = asked.clean();
            let op = pb::MknodOp { parent: parent.get(), name: wire_name(name)?, mode, kind: kind as i32, rdev, umask };
            let creds = self.permissions.creds_for_new(&maker, parent, mode).await?;
            attr_of(self.fence.change(cx, &caller, &creds, op).await?.reply)
        })
    }
}
