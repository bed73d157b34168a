//! open(2) with O_CREAT of a name that the kernel did not find. One commit makes the file and opens it.

use crate::permissions::{R_OK, W_OK, X_OK, check_flags};
use crate::writer::Closing;
use crate::{Access, AskedMode, Caller, Maker, Opened, RequestContext, SetattrRequest, Vfs, attr_of, wire_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::{FsErrno, Op};
use std::time::Instant;

impl Vfs {
    /// `flags` are those of open(2).
    ///
    /// # Errors
    /// EEXIST (O_EXCL), ENOENT, ENOTDIR, EACCES, ENOSPC, EROFS, ENAMETOOLONG.
    pub fn create<'a>(
        &'a self,
        cx: RequestContext<'a>,
        maker: Maker,
        parent: Ino,
        name: Bytes,
        asked: AskedMode,
        flags: i32,
    ) -> BoxFuture<'a, Result<(pb::Attr, Opened), ClientError>> {
        Box::pin(async move {
            let caller = maker.caller;
            self.writable()?;
            self.writer.refuse_if(Closing::RefusesOpens)?;
            self.permissions.admit(&caller, parent, W_OK | X_OK).await?;
            let AskedMode { mode, umask } = asked.clean();
            let exclusive = flags & libc::O_EXCL != 0;
            let op = pb::CreateOp { parent: parent.get(), name: wire_name(name.clone())?, mode, exclusive, umask };
            let reply = self.create_counted(cx, &maker, parent, mode, op).await?;
            let created = reply.created;
            let mut attr = attr_of(reply)?;
            self.mappings.note(parent, &name, attr.ino());
            let opening = self.files.counted_opening(attr.ino());
            if !created {
                attr = self.admit_existing(cx, caller, attr, flags).await?;
            } else {
                self.inodes.stamped(attr.ino(), Instant::now());
            }
            opening.keep();
            let opened = self.opened_by_create(cx, caller.pid, &attr, Access::of_flags(flags), created).await;
            Ok((attr, opened))
        })
    }

    /// Sends the operation. Counts the open before the create counts as ended, so that no question about orphans misses
    /// it.
    pub(super) async fn create_counted(
        &self,
        cx: RequestContext<'_>,
        maker: &Maker,
        parent: Ino,
        mode: u32,
        op: impl Op<Reply = pb::EntryReply>,
    ) -> Result<pb::EntryReply, ClientError> {
        let creds = self.permissions.creds_for_new(maker, parent, mode).await?;
        let _ticket = self.orphans.begin_change();
        let answer = self.fence.change(cx, &maker.caller, &creds, op).await;
        if let Ok(answer) = &answer
            && let Some(attr) = &answer.reply.attr
        {
            self.inodes.opening(attr.ino());
            if answer.reply.created {
                self.inodes.sized_here(attr.ino());
            }
        }
        Ok(answer?.reply)
    }

    /// Another client made the name between the kernel's lookup and this create. So this is an open. The kernel has not
    /// checked its permissions, and will not send its O_TRUNC.
    async fn admit_existing(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        attr: pb::Attr,
        flags: i32,
    ) -> Result<pb::Attr, ClientError> {
        match attr.kind() {
            FileKind::Regular => {}
            FileKind::Directory => return Err(FsErrno::IsDir.into()),
            // After ESTALE the kernel looks the name up again.
            _ => return Err(FsErrno::Stale.into()),
        }
        // The reply would set the size without the inode's lock, under the programs that use the file.
        if self.pages.is_open(attr.ino()) && !cx.is_repeated() {
            return Err(FsErrno::Stale.into());
        }
        let wanted = match flags & libc::O_ACCMODE {
            libc::O_RDONLY => R_OK,
            libc::O_WRONLY => W_OK,
            _ => R_OK | W_OK,
        };
        if !self.permissions.allows(&caller, &attr, wanted).await? {
            // Only the kernel knows the groups of a hidden caller. It checks them after its next lookup.
            let errno = if self.permissions.cannot_see(&caller) { FsErrno::Stale } else { FsErrno::Access };
            return Err(errno.into());
        }
        check_flags(&attr, Access::of_flags(flags))?;
        if flags & libc::O_TRUNC == 0 {
            return self.attributes.checked_attr(&caller, attr).await;
        }
        let lacks_fsetid = caller.uid != 0;
        let truncate = SetattrRequest { size: Some(0), by_handle: true, lacks_fsetid, ..SetattrRequest::default() };
        self.change_attr(cx, caller, attr.ino(), truncate).await
    }
}
