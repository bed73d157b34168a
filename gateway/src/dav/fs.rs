//! The files of one account, for one request of WebDAV. Symbolic links are never followed, so no path leaves the grant.

use super::open::Open;
use super::view::{View, is_shown, names};
use crate::file::File;
use crate::keys;
use crate::tree::{CALLER, DIR_MODE};
use dav_server::davpath::DavPath;
use dav_server::fs::*;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::pb;

use hyper::StatusCode;
use std::sync::Arc;

struct Entry(pb::DirEntry, Arc<View>);

impl DavFileSystem for View {
    fn open<'a>(&'a self, path: &'a DavPath, options: OpenOptions) -> FsFuture<'a, Box<dyn DavFile>> {
        self.run(async move { Ok(Box::new(Open::new(self, self.place(names(path)).await?, options).await?) as _) })
    }

    fn read_dir<'a>(&'a self, path: &'a DavPath, _: ReadDirMeta) -> FsFuture<'a, FsStream<Box<dyn DavDirEntry>>> {
        self.run(async move {
            let (dir, view) = (self.find(names(path)).await?.ino, self.clone());
            let deletes = self.removed.as_ref().is_some_and(|removed| names(path).starts_with(removed));
            let is_root = dir == self.root;
            let entries = self.tree.entries(dir, true).try_filter(move |entry| {
                ready((deletes || is_shown(entry.kind())) && !(is_root && keys::is_hidden(&entry.name)))
            });
            Ok(boxed(entries, view))
        })
    }

    fn metadata<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, Box<dyn DavMetaData>> {
        self.run(async move { self.meta(self.find(names(path)).await?).await })
    }

    fn create_dir<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            let at = self.place(Some(names(path)).filter(|names| !names.is_empty()).ok_or(FsErrno::Exist)?).await?;
            self.tree.vfs.mkdir(self.owner, at.parent, at.name, DIR_MODE.into()).await.map(drop)
        })
    }

    fn remove_dir<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            let at = self.place(names(path)).await?;
            self.tree.vfs.rmdir(CALLER, at.parent, at.name).await
        })
    }

    fn remove_file<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            if self.replaced == Some(names(path)) {
                return Ok(());
            }
            let at = self.place(names(path)).await?;
            self.tree.vfs.unlink(CALLER, at.parent, at.name).await
        })
    }

    fn rename<'a>(&'a self, from: &'a DavPath, to: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            let flags = if self.overwrites { 0 } else { libc::RENAME_NOREPLACE };
            self.tree.vfs.rename(CALLER, self.place(names(from)).await?, self.place(names(to)).await?, flags).await
        })
    }

    fn copy<'a>(&'a self, from: &'a DavPath, to: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            let (from, to) = (self.find(names(from)).await?, self.place(names(to)).await?);
            let mut file = File::hidden(&self.tree, self.owner).await?;
            file.copy(0, &File::open(&self.tree, from.ino, libc::O_RDONLY).await?, 0..from.size).await?;
            file.written().await?;
            self.copy_xattrs(&from, file.ino, b"user.").await?;
            file.publish(to, !self.overwrites).await
        })
    }

    fn have_props<'a>(&'a self, _: &'a DavPath) -> BoxFuture<'a, bool> {
        ready(true).boxed()
    }

    fn patch_props<'a>(
        &'a self,
        path: &'a DavPath,
        patch: Vec<(bool, DavProp)>,
    ) -> FsFuture<'a, Vec<(StatusCode, DavProp)>> {
        self.run(self.patch(path, patch))
    }

    fn get_props<'a>(&'a self, path: &'a DavPath, _: bool) -> FsFuture<'a, Vec<DavProp>> {
        self.run(async move { self.props(&self.find(names(path)).await?).await })
    }

    fn get_prop<'a>(&'a self, path: &'a DavPath, prop: DavProp) -> FsFuture<'a, Vec<u8>> {
        self.run(self.prop(path, prop))
    }

    fn get_quota(&self) -> FsFuture<'_, (u64, Option<u64>)> {
        self.run(async move {
            let usage = self.tree.vfs.statfs(CALLER, self.root).await?;
            let bytes = |blocks: u64| blocks * holdfast_vfs::ops::statfs::STATFS_BLOCK_BYTES;
            Ok((bytes(usage.blocks - usage.blocks_free), Some(bytes(usage.blocks))))
        })
    }
}

fn boxed(
    entries: impl futures::Stream<Item = Result<pb::DirEntry, ClientError>> + Send + 'static,
    view: View,
) -> FsStream<Box<dyn DavDirEntry>> {
    let shared = Arc::new(view.clone());
    entries
        .map_ok(move |entry| Box::new(Entry(entry, shared.clone())) as _)
        .map_err(move |error| view.error(error))
        .boxed()
}

impl DavDirEntry for Entry {
    fn name(&self) -> Vec<u8> {
        self.0.name.to_vec()
    }

    fn metadata(&self) -> FsFuture<'_, Box<dyn DavMetaData>> {
        self.1.run(async move { self.1.meta(self.0.attr.ok_or(FsErrno::NoEnt)?).await })
    }
}
