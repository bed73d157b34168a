//! Finds the inode at a path, for clients without a kernel that would do it.

use crate::path::{self, Follow};
use crate::{Caller, Vfs};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};

/// Symbolic links in one path, as in Linux.
const LINKS_MAX: u32 = 40;

impl Vfs {
    /// The inode at these names below `top`. No ".." and no link leads above `top`.
    ///
    /// # Errors
    /// ENOENT, ENOTDIR, EACCES, ELOOP, ENAMETOOLONG.
    pub fn find<'a>(
        &'a self,
        caller: Caller,
        top: Ino,
        names: &'a [Bytes],
        follow: Follow,
    ) -> BoxFuture<'a, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            let mut rest: Vec<Bytes> = names.iter().rev().cloned().collect();
            let (mut way, mut links): (Vec<pb::Attr>, _) = (Vec::new(), 0);
            while let Some(name) = rest.pop() {
                if way.last().is_some_and(|last| last.kind() != FileKind::Directory) {
                    return Err(FsErrno::NotDir.into());
                }
                if name == b".."[..] {
                    way.pop();
                    continue;
                }
                let found = self.lookup(caller, way.last().map_or(top, |dir| dir.ino()), name).await?;
                let follows = follow == Follow::All || (follow == Follow::AllButLast && !rest.is_empty());
                if found.kind() != FileKind::Symlink || !follows {
                    way.push(found);
                    continue;
                }
                links += 1;
                if links > LINKS_MAX {
                    return Err(FsErrno::Loop.into());
                }
                let target = self.readlink(caller, found.ino()).await?;
                if target.starts_with(b"/") {
                    way.clear();
                }
                rest.extend(path::names(target).into_iter().rev());
            }
            match way.pop() {
                Some(found) => Ok(found),
                None => self.getattr(caller, top).await,
            }
        })
    }

    /// The same for a directory. Without names it is `top`, and nothing is asked.
    ///
    /// # Errors
    /// Those of `find`.
    pub fn find_dir<'a>(
        &'a self,
        caller: Caller,
        top: Ino,
        names: &'a [Bytes],
        follow: Follow,
    ) -> BoxFuture<'a, Result<Ino, ClientError>> {
        Box::pin(async move {
            if names.is_empty() {
                return Ok(top);
            }
            let found = self.find(caller, top, names, follow).await?;
            if found.kind() == FileKind::Directory { Ok(found.ino()) } else { Err(FsErrno::NotDir.into()) }
        })
    }
}
