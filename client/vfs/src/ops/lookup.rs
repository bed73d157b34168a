//! Finds the inode of a name, with its attributes, in one round trip.

use crate::locks::directories::Intent;
use crate::pages::AttrRequest;
use crate::permissions::X_OK;
use crate::{Caller, RequestContext, Vfs, attr_of, internal, wire_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::{FsErrno, pb};

impl Vfs {
    /// `lookup`, with the internal files of a mount. None: the name does not exist, and the kernel may remember that.
    pub fn lookup_for_kernel<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        parent: Ino,
        name: Bytes,
    ) -> BoxFuture<'a, Result<Option<pb::Attr>, ClientError>> {
        Box::pin(async move {
            // The open or the change that follows fails. An error here would make older kernels unmount all below
            // the name.
            let _ = self.directory_locks.wait_for_directory_locks(cx, caller.pid, Intent::Read).await;
            if let Some(dir) = self.attributes.attr_for_path(&caller, parent, Some(&name)) {
                self.attributes.looked_up(&dir);
                return Ok(Some(dir));
            }
            if parent == self.root() && internal::Kind::of_name(&name).is_some() {
                return Box::pin(self.lookup_internal_name(caller, name)).await.map(Some);
            }
            match self.lookup_and_show(caller, parent, name).await {
                Err(ClientError::Refused(FsErrno::NoEnt)) => Ok(None),
                found => found.map(Some),
            }
        })
    }

    async fn lookup_and_show(&self, caller: Caller, parent: Ino, name: Bytes) -> Result<pb::Attr, ClientError> {
        let mut attr = self.lookup(caller, parent, name).await?;
        self.pages.show(caller.pid, &mut attr, AttrRequest::Lookup).await;
        Ok(attr)
    }

    /// A real file wins. During an outage, the internal file is used unless a real one is known or may have been made.
    async fn lookup_internal_name(&self, caller: Caller, name: Bytes) -> Result<pb::Attr, ClientError> {
        let ask = async {
            let found = self.lookup_and_show(caller, self.root(), name.clone()).await;
            let internal = match &found {
                Err(ClientError::Refused(FsErrno::NoEnt)) => self.internal.lookup(&caller, name.clone()).await,
                Err(_) => return found,
                Ok(_) => None,
            };
            self.attributes.update_last_known(|root| {
                root.taken_names.retain(|taken| *taken != name);
                // After ENOENT, the caller may create the file.
                root.taken_names.extend(internal.is_none().then(|| name.clone()));
            });
            internal.map_or(found, Ok)
        };
        let known = async {
            self.attributes.last_known_root().filter(|root| !root.taken_names.contains(&name))?;
            self.internal.lookup(&caller, name.clone()).await.map(Ok)
        };
        self.attributes.ask_unless_silent(ask, known).await
    }

    /// # Errors
    /// ENOENT, ENOTDIR, ENAMETOOLONG.
    pub fn lookup(&self, caller: Caller, parent: Ino, name: Bytes) -> BoxFuture<'_, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            // The kernel asks like this for an inode of which it knows only a file handle (open_by_handle_at(2), NFS).
            // It never asks for a removed inode that is in use here.
            if name == b"."[..] {
                let attr = self.attributes.fresh_attr(&caller, parent).await?;
                return if attr.nlink == 0 { Err(FsErrno::Stale.into()) } else { Ok(attr) };
            }
            self.permissions.admit(&caller, parent, X_OK).await?;
            let name = if name == b".."[..] { name } else { wire_name(name)? };
            let ask = pb::LookupQuery { parent: parent.get(), name: name.clone() };
            let attr = attr_of(self.meta.query(&caller.creds(), ask).await?.reply)?;
            self.mappings.note(parent, &name, attr.ino());
            self.attributes.looked_up(&attr);
            self.attributes.checked_attr(&caller, attr).await
        })
    }
}
