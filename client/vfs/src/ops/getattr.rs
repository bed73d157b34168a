//! stat(2) of an inode, with uncommitted writes of this mount. Afterwards open descriptors read what it tells of.

use crate::pages::AttrRequest;
use crate::{Caller, Fh, Owners, RequestContext, Vfs, internal};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_proto::{FsErrno, pb};

impl Vfs {
    /// # Errors
    /// ENOENT or ESTALE: the inode is gone.
    pub fn getattr(&self, caller: Caller, ino: Ino) -> BoxFuture<'_, Result<pb::Attr, ClientError>> {
        Box::pin(async move { self.current_attr(caller, ino, AttrRequest::Getattr).await })
    }

    /// `fh`: the kernel asks for itself, before a read behind its end of the file or a seek to it.
    pub fn getattr_for_kernel<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        ino: Ino,
        fh: Option<Fh>,
    ) -> BoxFuture<'a, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            let handle = fh.map(|fh| self.files.file(fh));
            let is_writer = matches!(&handle, Some(Ok(handle)) if handle.writable);
            // A follower asks for the size before it reads appended bytes from the kernel's pages.
            if !is_writer && self.data.has_waiting_appends(ino) && self.has_paged_follower(ino) {
                // The writer gets the error from its own flush.
                let _ = Box::pin(self.data.flush_scope(Scope::File(ino))).await;
            }
            let request = match handle {
                Some(Ok(handle)) if handle.bypasses_pages => AttrRequest::Seek(cx.id()),
                Some(_) => AttrRequest::ReadOrSeek(cx.id()),
                None => AttrRequest::Getattr,
            };
            let attr = self.current_attr(caller, ino, request).await?;
            let uses_offset = fh.is_some_and(|fh| self.files.file(fh).is_ok_and(|handle| !handle.appends));
            if uses_offset && self.pages.may_be_stale_seek(ino, caller.pid).await {
                return Err(FsErrno::Io.into());
            }
            Ok(attr)
        })
    }

    async fn current_attr(&self, caller: Caller, ino: Ino, request: AttrRequest) -> Result<pb::Attr, ClientError> {
        if let Some(kind) = internal::Kind::of_ino(ino) {
            return Ok(kind.attr());
        }
        let mut attr = self.attributes.attr_or_last_known(&caller, ino).await?;
        self.pages.show(caller.pid, &mut attr, request).await;
        Ok(attr)
    }

    /// User and group of an inode: as they are now, and as an open has found them.
    ///
    /// # Errors
    /// ESTALE: the inode is gone.
    pub fn owners(&self, ino: Ino) -> BoxFuture<'_, Result<(Owners, Option<Owners>), ClientError>> {
        Box::pin(async move {
            let attr = self.attributes.attr_after_change(&Caller::ROOT, ino).await?;
            Ok((Owners::of(&attr), self.files.owners_of(ino)))
        })
    }
}
