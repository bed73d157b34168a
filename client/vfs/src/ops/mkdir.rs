//! mkdir(2).

use crate::permissions::{W_OK, X_OK};
use crate::{AskedMode, Caller, RequestContext, Vfs, attr_of, wire_name};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// EEXIST, ENOENT, ENOTDIR, EMLINK, ENOSPC, EROFS, ENAMETOOLONG.
    pub async fn mkdir(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        parent: Ino,
        name: Bytes,
        asked: AskedMode,
    ) -> Result<pb::Attr, ClientError> {
        self.writable()?;
        self.permissions.admit(&caller, parent, W_OK | X_OK).await?;
        let AskedMode { mode, umask } = asked.clean();
        let op = pb::MkdirOp { parent: parent.get(), name: wire_name(name)?, mode, umask };
        attr_of(self.fence.change(cx, &caller, &caller.creds_for_mode(mode), op).await?.reply)
    }
}
