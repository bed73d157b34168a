//! A file that a request of WebDAV reads or writes. A put of a whole file replaces the old one in one step.

use super::view::{Meta, View, etag, is_dir};
use crate::file::File;
use crate::ops::ATTEMPTS_MAX;
use crate::tree::{CALLER, or_none};
use bytes::{Buf, Bytes};
use dav_server::fs::{DavFile, DavMetaData, FsError, FsFuture, OpenOptions};
use futures::FutureExt;
use futures::future::ready;
use holdfast_common::error::ClientError;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::{NameInDir, SetattrRequest};
use hyper::StatusCode;
use std::fmt;
use std::io::SeekFrom;

pub struct Open {
    view: View,
    place: NameInDir,
    options: OpenOptions,
    file: File,
    attr: pb::Attr,
    offset: u64,
}

impl Open {
    pub async fn new(view: &View, place: NameInDir, options: OpenOptions) -> Result<Open, ClientError> {
        let flags = if options.write { libc::O_WRONLY } else { libc::O_RDONLY };
        for _ in 0..ATTEMPTS_MAX {
            let old = view.at(&place).await?;
            let file = match old {
                Some(old) if is_dir(&old) => return Err(FsErrno::IsDir.into()),
                Some(_) if options.create_new => return Err(FsErrno::Exist.into()),
                None if !options.create => return Err(FsErrno::NoEnt.into()),
                _ if options.truncate => File::hidden(&view.tree, view.owner).await,
                Some(old) => File::open(&view.tree, old.ino, flags).await,
                None => File::create(&view.tree, view.owner, place.clone()).await,
            };
            // None: the file was replaced after the lookup.
            if let Some(file) = or_none(file)? {
                let attr = old.unwrap_or_default();
                let offset = if options.append { attr.size } else { 0 };
                return Ok(Open { view: view.clone(), place, options, file, attr, offset });
            }
        }
        Err(ClientError::Failed("a file is replaced all the time".to_owned()))
    }

    async fn finish(&mut self) -> Result<(), ClientError> {
        self.attr = self.file.written().await?;
        // dav-server refuses a body of the wrong length only after this call.
        if !self.options.truncate || self.options.size.is_some_and(|size| size != self.offset) {
            return Ok(());
        }
        let view = &self.view;
        let _turn = if view.if_match.is_some() { Some(view.tree.turn(&self.place.name).await?) } else { None };
        let old = view.at(&self.place).await?;
        let matches = |tags: &str| old.is_some_and(|old| tags == "*" || tags.contains(&format!("\"{}\"", etag(&old))));
        let published = if view.if_match.as_deref().is_none_or(matches) {
            if let Some(old) = old {
                or_none(self.inherit(&old).await)?;
            }
            self.file.publish(self.place.clone(), self.options.create_new).await
        } else {
            Err(FsErrno::Exist.into())
        };
        if published == Err(FsErrno::Exist.into()) {
            view.failure.get_or_init(|| StatusCode::PRECONDITION_FAILED);
        }
        published
    }

    /// Saving a file keeps its owner, rights and properties.
    async fn inherit(&self, old: &pb::Attr) -> Result<(), ClientError> {
        let (mode, uid, gid) = (Some(old.mode & 0o777), Some(old.uid), Some(old.gid));
        self.view
            .tree
            .vfs
            .setattr(CALLER, self.file.ino, SetattrRequest { mode, uid, gid, ..Default::default() })
            .await?;
        self.view.copy_xattrs(old, self.file.ino, b"user.").await?;
        self.view.copy_xattrs(old, self.file.ino, holdfast_proto::xattr::ACL_ACCESS).await
    }
}

impl fmt::Debug for Open {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.place.fmt(out)
    }
}

impl DavFile for Open {
    fn metadata(&mut self) -> FsFuture<'_, Box<dyn DavMetaData>> {
        ready(Ok(Box::new(Meta { attr: self.attr, quotes_etag: false }) as _)).boxed()
    }

    fn write_buf(&mut self, mut buf: Box<dyn Buf + Send>) -> FsFuture<'_, ()> {
        self.write_bytes(buf.copy_to_bytes(buf.remaining()))
    }

    fn write_bytes(&mut self, data: Bytes) -> FsFuture<'_, ()> {
        Box::pin(async move {
            self.offset = self.file.write(self.offset, data).await.map_err(|error| self.view.error(error))?;
            Ok(())
        })
    }

    fn read_bytes(&mut self, count: usize) -> FsFuture<'_, Bytes> {
        Box::pin(async move {
            let read = self.file.read(self.offset..self.offset + count as u64).await;
            let mut pieces = read.map_err(|error| self.view.error(error))?;
            let data = if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() };
            self.offset += data.len() as u64;
            Ok(data)
        })
    }

    fn seek(&mut self, to: SeekFrom) -> FsFuture<'_, u64> {
        let SeekFrom::Start(offset) = to else { return ready(Err(FsError::NotImplemented)).boxed() };
        if !self.options.append {
            self.offset = offset;
        }
        ready(Ok(self.offset)).boxed()
    }

    fn flush(&mut self) -> FsFuture<'_, ()> {
        Box::pin(async move { self.finish().await.map_err(|error| self.view.error(error)) })
    }
}
