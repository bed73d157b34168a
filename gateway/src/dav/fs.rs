//! The files of one account, for one request of WebDAV. Symbolic links are never followed, so no path leaves the grant.

use super::open::Open;
use crate::file::File;
use crate::tree::{CALLER, DIR_MODE, Tree, or_none, place};
use crate::{keys, object_info};
use bytes::Bytes;
use dav_server::davpath::DavPath;
use dav_server::fs::*;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_vfs::{Caller, NameInDir};
use hyper::StatusCode;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

#[derive(Clone)]
pub struct View {
    pub tree: Arc<Tree>,
    pub root: u64,
    pub owner: Caller,
    /// The path that this request removes. Below it, listings include links and devices.
    pub removed: Option<Vec<Bytes>>,
    pub if_match: Option<String>,
    pub overwrites: bool,
    /// The file that a copy or a move replaces. That takes one step, so the file is not removed before.
    pub replaced: Option<Vec<Bytes>>,
    /// The request is a PROPFIND.
    pub finds_props: bool,
    /// The status of the request, where dav-server would ignore an error or name it wrongly.
    pub failure: Arc<OnceLock<StatusCode>>,
}

#[derive(Clone, Debug)]
pub struct Meta {
    pub attr: pb::Attr,
    /// dav-server puts quotes around an ETag in headers, and none in the property getetag.
    pub quotes_etag: bool,
}

struct Entry(pb::DirEntry, Arc<View>);

pub fn is_dir(attr: &pb::Attr) -> bool {
    attr.kind() == FileKind::Directory
}

fn is_shown(kind: FileKind) -> bool {
    matches!(kind, FileKind::Directory | FileKind::Regular)
}

pub fn names(path: &DavPath) -> Vec<Bytes> {
    keys::names(path.as_bytes())
}

pub fn etag(attr: &pb::Attr) -> String {
    format!("{:x}-{:x}", attr.ino, attr.data_version)
}

impl View {
    pub fn error(&self, error: ClientError) -> FsError {
        match error.errno() {
            FsErrno::NoEnt | FsErrno::Stale | FsErrno::NotDir | FsErrno::NoData => FsError::NotFound,
            FsErrno::Exist | FsErrno::NotEmpty => FsError::Exists,
            FsErrno::NoSpc | FsErrno::DQuot => FsError::InsufficientStorage,
            FsErrno::FBig | FsErrno::TooBig => FsError::TooLarge,
            FsErrno::XDev => FsError::IsRemote,
            FsErrno::Io => {
                tracing::error!(%error, "a request failed");
                self.failure.get_or_init(|| StatusCode::SERVICE_UNAVAILABLE);
                FsError::GeneralFailure
            }
            _ => FsError::Forbidden,
        }
    }

    fn run<'a, T>(&'a self, work: impl Future<Output = Result<T, ClientError>> + Send + 'a) -> FsFuture<'a, T> {
        work.map(|done| done.map_err(|error| self.error(error))).boxed()
    }

    pub async fn place(&self, names: Vec<Bytes>) -> Result<NameInDir, ClientError> {
        let (name, dirs) = names.split_last().filter(|_| keys::is_served(&names)).ok_or(FsErrno::Access)?;
        Ok(place(self.tree.walk(self.root, dirs).await?.ok_or(FsErrno::NoEnt)?, name))
    }

    pub async fn at(&self, at: &NameInDir) -> Result<Option<pb::Attr>, ClientError> {
        Ok(self.tree.lookup(at.parent, &at.name).await?.filter(|attr| is_shown(attr.kind())))
    }

    pub async fn find(&self, names: Vec<Bytes>) -> Result<pb::Attr, ClientError> {
        if names.is_empty() {
            return self.tree.vfs.getattr(CALLER, self.root).await;
        }
        Ok(self.at(&self.place(names).await?).await?.ok_or(FsErrno::NoEnt)?)
    }

    async fn meta(&self, attr: pb::Attr) -> Result<Box<dyn DavMetaData>, ClientError> {
        let attr = if self.finds_props { or_none(self.with_created(attr).await)?.unwrap_or(attr) } else { attr };
        Ok(Box::new(Meta { attr, quotes_etag: self.finds_props }))
    }

    /// Whether a move of this directory would remove its destination, and then fail with EXDEV.
    pub async fn fails_half_way(&self, dir: &pb::Attr, to: Vec<Bytes>) -> Result<bool, ClientError> {
        let to = self.place(to).await?;
        let quota = self.tree.vfs.getattr(CALLER, to.parent).await?.quota;
        let crosses = is_dir(dir) && ![dir.ino, quota].contains(&dir.quota);
        Ok(crosses
            && self.overwrites
            && self.at(&to).await?.is_some()
            && pin!(self.tree.entries(dir.ino, false)).try_next().await?.is_some())
    }
}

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

impl DavMetaData for Meta {
    fn len(&self) -> u64 {
        self.attr.size
    }

    fn is_dir(&self) -> bool {
        is_dir(&self.attr)
    }

    fn modified(&self) -> FsResult<SystemTime> {
        Ok(object_info::time(self.attr.mtime))
    }

    fn accessed(&self) -> FsResult<SystemTime> {
        Ok(object_info::time(self.attr.atime))
    }

    fn created(&self) -> FsResult<SystemTime> {
        Ok(object_info::time(self.attr.btime))
    }

    fn etag(&self) -> Option<String> {
        let changed = self.attr.ctime.unwrap_or_default();
        let tag = if self.is_dir() { format!("{:x}-{:x}", changed.sec, changed.nsec) } else { etag(&self.attr) };
        Some(if self.quotes_etag { format!("\"{tag}\"") } else { tag })
    }
}
