//! The files of an account as one request of WebDAV sees them, and their attributes.

use crate::tree::{CALLER, LIST_OK, Tree, or_none, place};
use crate::{keys, object_info};
use bytes::Bytes;
use dav_server::davpath::DavPath;
use dav_server::fs::{DavMetaData, DavProp, FsError, FsFuture, FsResult};
use futures::{FutureExt, TryStreamExt};
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_vfs::NameInDir;
use holdfast_vfs::permissions::{W_OK, X_OK};
use hyper::StatusCode;
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

type PropsOfPath = (Vec<Bytes>, Vec<DavProp>);

#[derive(Clone)]
pub struct View {
    /// As the account's user sees it.
    pub tree: Tree,
    pub root: Ino,
    /// The path that this request removes. Below it, listings include links and devices.
    pub removed: Option<Vec<Bytes>>,
    /// That directory is gone with all its members, and dav-server has yet to ask for its removal.
    pub is_removed: Arc<AtomicBool>,
    pub if_match: Option<String>,
    pub overwrites: bool,
    /// The file that a copy or a move replaces. That takes one step, so the file is not removed before.
    pub replaced: Option<Vec<Bytes>>,
    /// The source and the destination of a COPY.
    pub copied: Option<(Vec<Bytes>, Vec<Bytes>)>,
    /// The request is a PROPFIND.
    pub finds_props: bool,
    /// The entry of a listing that dav-server has reached.
    pub listed_props: Arc<Mutex<Option<PropsOfPath>>>,
    /// The status of the request, where dav-server would ignore an error or name it wrongly.
    pub failure: Arc<OnceLock<StatusCode>>,
}

#[derive(Clone, Debug)]
pub struct Meta {
    pub attr: pb::Attr,
    /// dav-server puts quotes around an ETag in headers, and none in the property getetag.
    pub quotes_etag: bool,
}

pub fn is_dir(attr: &pb::Attr) -> bool {
    attr.kind() == FileKind::Directory
}

pub(crate) fn is_shown(kind: FileKind) -> bool {
    matches!(kind, FileKind::Directory | FileKind::Regular)
}

pub fn names(path: &DavPath) -> Vec<Bytes> {
    keys::names(path.as_bytes())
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

    pub fn run<'a, T>(&'a self, work: impl Future<Output = Result<T, ClientError>> + Send + 'a) -> FsFuture<'a, T> {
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

    pub async fn shown_attr(&self, attr: pb::Attr) -> Result<pb::Attr, ClientError> {
        Ok(if self.finds_props { or_none(self.with_created(attr).await)?.unwrap_or(attr) } else { attr })
    }

    pub fn meta(&self, attr: pb::Attr) -> Box<dyn DavMetaData> {
        Box::new(Meta { attr, quotes_etag: self.finds_props })
    }

    /// The permissions that dav-server would miss, or find lacking too late. It lists a closed directory as an empty
    /// one, removes the destination of a copy or a move first, and locks any file.
    pub(crate) async fn check_rights(&self, method: &str, names: Vec<Bytes>) -> Result<(), ClientError> {
        let Ok(attr) = self.find(names.clone()).await else { return Ok(()) };
        match method {
            "PROPFIND" | "COPY" if is_dir(&attr) => self.tree.require(&attr, LIST_OK).await,
            "MOVE" if is_dir(&attr) => {
                let parent = self.tree.vfs.getattr(CALLER, self.place(names).await?.parent).await?;
                self.tree.require(&parent, W_OK | X_OK).await?;
                self.tree.require(&attr, W_OK).await
            }
            "LOCK" => self.tree.require(&attr, W_OK).await,
            _ => Ok(()),
        }
    }

    /// Whether a move of this directory would remove its destination, and then fail with EXDEV.
    pub(crate) async fn fails_half_way(&self, dir: &pb::Attr, to: Vec<Bytes>) -> Result<bool, ClientError> {
        let to = self.place(to).await?;
        let quota = self.tree.vfs.getattr(CALLER, to.parent).await?.quota;
        let crosses = is_dir(dir) && ![dir.ino, quota].contains(&dir.quota);
        Ok(crosses
            && self.overwrites
            && self.at(&to).await?.is_some()
            && pin!(self.tree.entries(dir.ino(), false)).try_next().await?.is_some())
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
        let tag = if self.is_dir() {
            format!("{:x}-{:x}", changed.sec, changed.nsec)
        } else {
            object_info::version_tag(&self.attr)
        };
        Some(if self.quotes_etag { format!("\"{tag}\"") } else { tag })
    }
}
