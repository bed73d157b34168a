//! The files of one account, for one request of WebDAV. Symbolic links are never followed, so no path leaves the grant.

use super::open::Open;
use super::view::{View, is_shown, names};
use crate::file::{File, Replaces};
use crate::keys;
use crate::rights::mode_of_copy;
use crate::tree::{CALLER, DIR_MODE, LIST_OK, or_none};
use bytes::Bytes;
use dav_server::davpath::DavPath;
use dav_server::fs::*;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::RequestContext;
use hyper::StatusCode;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Entries of a listing whose extended attributes are fetched at the same time.
const PROPS_MAX: usize = 256;

struct Entry {
    /// From the root of the account.
    names: Vec<Bytes>,
    attr: Option<pb::Attr>,
    /// None: the request does not show them.
    props: Option<Vec<DavProp>>,
    view: Arc<View>,
}

impl DavFileSystem for View {
    fn open<'a>(&'a self, path: &'a DavPath, options: OpenOptions) -> FsFuture<'a, Box<dyn DavFile>> {
        self.run(async move { Ok(Box::new(Open::new(self, self.place(names(path)).await?, options).await?) as _) })
    }

    fn read_dir<'a>(&'a self, path: &'a DavPath, _: ReadDirMeta) -> FsFuture<'a, FsStream<Box<dyn DavDirEntry>>> {
        self.run(async move {
            let (dir, vfs) = (self.find(names(path)).await?, self.tree.vfs.clone());
            self.tree.require(&dir, LIST_OK).await?;
            if self.removed == Some(names(path)) && self.remove_at_once(names(path)).await? {
                return Ok(stream::empty().boxed());
            }
            let deletes = self.removed.as_ref().is_some_and(|removed| names(path).starts_with(removed));
            let is_root = dir.ino() == self.root;
            let entries = self.tree.entries(dir.ino(), true).try_filter(move |entry| {
                ready((deletes || is_shown(entry.kind())) && !(is_root && keys::is_hidden(&entry.name)))
            });
            let entries = entries.try_filter_map(move |entry| {
                let vfs = vfs.clone();
                async move { Ok((!vfs.is_unlisted(&entry.name, entry.kind(), entry.ino()).await?).then_some(entry)) }
            });
            Ok(boxed(entries, names(path), self.clone()))
        })
    }

    fn metadata<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, Box<dyn DavMetaData>> {
        self.run(async move { Ok(self.meta(self.shown_attr(self.find(names(path)).await?).await?)) })
    }

    fn create_dir<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            let at = self.place(Some(names(path)).filter(|names| !names.is_empty()).ok_or(FsErrno::Exist)?).await?;
            let mut asked = DIR_MODE;
            if let Some((from, to)) = &self.copied
                && let Some(below) = names(path).strip_prefix(&to[..])
            {
                asked.mode = mode_of_copy(&self.find([from, below].concat()).await?);
            }
            self.tree.vfs.mkdir(RequestContext::NONE, self.tree.user, at.parent, at.name, asked).await.map(drop)
        })
    }

    fn remove_dir<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            if self.is_removed.swap(false, Relaxed) {
                return Ok(());
            }
            let at = self.place(names(path)).await?;
            self.tree.vfs.rmdir(RequestContext::NONE, self.tree.user, at.parent, at.name).await
        })
    }

    fn remove_file<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            if self.replaced == Some(names(path)) {
                return Ok(());
            }
            let at = self.place(names(path)).await?;
            self.tree.vfs.unlink(RequestContext::NONE, self.tree.user, at, None).await
        })
    }

    fn rename<'a>(&'a self, from: &'a DavPath, to: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            let flags = if self.overwrites { 0 } else { libc::RENAME_NOREPLACE };
            let (from, to) = (self.place(names(from)).await?, self.place(names(to)).await?);
            self.tree.vfs.rename(RequestContext::NONE, self.tree.user, from, to, flags, None).await
        })
    }

    fn copy<'a>(&'a self, from: &'a DavPath, to: &'a DavPath) -> FsFuture<'a, ()> {
        self.run(async move {
            let (from, to) = (self.find(names(from)).await?, self.place(names(to)).await?);
            let (source, mut file) = (File::reader(&self.tree, &from).await?, File::hidden(&self.tree).await?);
            file.mode = mode_of_copy(&from);
            file.copy(0, &source, 0..from.size).await?;
            file.written().await?;
            self.copy_xattrs(&from, file.ino).await?;
            file.publish(to, if self.overwrites { Replaces::Anything } else { Replaces::Nothing }).await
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
        self.run(self.shown_props(path))
    }

    fn get_prop<'a>(&'a self, path: &'a DavPath, prop: DavProp) -> FsFuture<'a, Vec<u8>> {
        self.run(self.prop(path, prop))
    }

    fn get_quota(&self) -> FsFuture<'_, (u64, Option<u64>)> {
        self.run(async move {
            let usage = self.tree.vfs.statfs(RequestContext::NONE, CALLER, self.root).await?;
            let bytes = |blocks: u64| blocks * holdfast_vfs::ops::statfs::STATFS_BLOCK_BYTES;
            Ok((bytes(usage.blocks - usage.blocks_free), Some(bytes(usage.blocks))))
        })
    }
}

impl View {
    /// dav-server lists a collection to remove one member after the other. This removes all of it side by side.
    /// False: something was refused, and dav-server finds out what.
    async fn remove_at_once(&self, names: Vec<Bytes>) -> Result<bool, ClientError> {
        let at = self.place(names).await?;
        loop {
            match self.tree.vfs.remove_tree_without_snapshots(self.tree.user, at.clone()).await {
                Ok(removed) if removed.is_done => break,
                Ok(_) => {}
                Err(ClientError::Refused(_)) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.is_removed.store(true, Relaxed);
        Ok(true)
    }
}

fn boxed(
    entries: impl futures::Stream<Item = Result<pb::DirEntry, ClientError>> + Send + 'static,
    dir: Vec<Bytes>,
    view: View,
) -> FsStream<Box<dyn DavDirEntry>> {
    let shared = Arc::new(view.clone());
    entries
        .map_ok(move |entry| Entry::new(shared.clone(), [&dir[..], &[entry.name]].concat(), entry.attr))
        .try_buffered(PROPS_MAX)
        .map_ok(|entry| Box::new(entry) as _)
        .map_err(move |error| view.error(error))
        .boxed()
}

impl Entry {
    async fn new(view: Arc<View>, names: Vec<Bytes>, attr: Option<pb::Attr>) -> Result<Entry, ClientError> {
        let Some(listed) = attr.filter(|_| view.finds_props) else {
            return Ok(Entry { names, attr, props: None, view });
        };
        let (attr, props) = futures::join!(view.shown_attr(listed), view.props_for_user(&listed));
        Ok(Entry { names, attr: Some(attr?), props: Some(or_none(props)?.unwrap_or_default()), view })
    }
}

impl DavDirEntry for Entry {
    fn name(&self) -> Vec<u8> {
        self.names.last().map(|name| name.to_vec()).unwrap_or_default()
    }

    /// dav-server asks for the properties of this entry next, by its path.
    fn metadata(&self) -> FsFuture<'_, Box<dyn DavMetaData>> {
        *self.view.listed_props.lock() = self.props.clone().map(|props| (self.names.clone(), props));
        ready(self.attr.map(|attr| self.view.meta(attr)).ok_or(FsError::NotFound)).boxed()
    }
}
