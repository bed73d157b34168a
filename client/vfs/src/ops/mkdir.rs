//! mkdir(2).

use crate::permissions::{W_OK, X_OK};
use crate::{AskedMode, Caller, RequestContext, Vfs, attr_of, wire_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

impl Vfs {
    /// # Errors
    /// EEXIST, ENOENT, ENOTDIR, EMLINK, ENOSPC, EROFS, ENAMETOOLONG.
    pub fn mkdir<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        parent: Ino,
        name: Bytes,
        asked: AskedMode,
    ) -> BoxFuture<'a, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            self.writable()?;
            self.permissions.admit(&caller, parent, W_OK | X_OK).await?;
            let AskedMode { mode, umask } = asked.clean();
            let op = pb::MkdirOp { parent: parent.get(), name: wire_name(name)?, mode, umask };
            attr_of(self.fence.change(cx, &caller, &caller.creds_for_mode(mode), op).await?.reply)
        })
    }
}
