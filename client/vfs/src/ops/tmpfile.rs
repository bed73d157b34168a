//! open(2) with O_TMPFILE: a file without a name. It is gone after its last close, unless link(2) has given it one.

use crate::permissions::{W_OK, X_OK};
use crate::writer::Closing;
use crate::{Access, AskedMode, Caller, Maker, Opened, RequestContext, Vfs, attr_of};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_data::Sharing;
use holdfast_proto::pb;
use holdfast_proto::xattr::mark;

impl Vfs {
    /// # Errors
    /// As `create`.
    pub fn tmpfile<'a>(
        &'a self,
        cx: RequestContext<'a>,
        maker: Maker,
        parent: Ino,
        asked: AskedMode,
        flags: i32,
    ) -> BoxFuture<'a, Result<(pb::Attr, Opened), ClientError>> {
        Box::pin(async move {
            let caller = maker.caller;
            self.writable()?;
            self.writer.refuse_if(Closing::RefusesOpens)?;
            self.permissions.admit(&caller, parent, W_OK | X_OK).await?;
            let (AskedMode { mode, umask }, ticket) = (asked.clean(), self.orphans.begin_change());
            let attr = attr_of(
                self.create_counted(cx, &maker, parent, mode, pb::TmpfileOp { parent: parent.get(), mode, umask })
                    .await?,
            )?;
            self.inodes.removed_here(attr.ino());
            drop(ticket);
            let opened = self.opened_by_create(cx, caller.pid, &attr, Access::of_flags(flags), true).await;
            self.writer.note_nameless(attr.ino(), Sharing::Unshared);
            Ok((attr, opened))
        })
    }

    /// Whether an open file has never had a name.
    pub(super) async fn is_unnamed(&self, caller: &Caller, ino: Ino) -> Result<bool, ClientError> {
        Ok(self.attributes.attr_after_change(caller, ino).await?.xattrs & mark::UNNAMED != 0)
    }
}
