//! A file that a request of WebDAV reads or writes. A put of a whole file replaces the old one in one step.

use super::view::{Meta, View, is_dir};
use crate::file::{File, Replaces, version_of};
use crate::object_info::version_tag;
use crate::ops::ATTEMPTS_MAX;
use crate::tree::or_none;
use bytes::{Buf, Bytes};
use dav_server::fs::{DavFile, DavMetaData, FsError, FsFuture, OpenOptions};
use futures::FutureExt;
use futures::future::ready;
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::NameInDir;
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
        for _ in 0..ATTEMPTS_MAX {
            let old = view.at(&place).await?;
            let file = match old {
                Some(old) if is_dir(&old) => return Err(FsErrno::IsDir.into()),
                Some(_) if options.create_new => return Err(FsErrno::Exist.into()),
                None if !options.create => return Err(FsErrno::NoEnt.into()),
                _ if options.truncate => File::hidden(&view.tree).await,
                Some(old) if options.write => File::writer(&view.tree, old.ino()).await,
                Some(old) => File::reader(&view.tree, &old).await,
                None => File::create(&view.tree, place.clone()).await,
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
        let published = self.publish().await;
        if published == Err(FsErrno::Exist.into()) {
            self.view.failure.get_or_init(|| StatusCode::PRECONDITION_FAILED);
        }
        published
    }

    /// Saving a file keeps its properties.
    ///
    /// # Errors
    /// EEXIST: a condition does not hold.
    async fn publish(&mut self) -> Result<(), ClientError> {
        let view = &self.view;
        let _turn = if view.if_match.is_some() { Some(view.tree.turn(&self.place.name).await?) } else { None };
        let old = view.at(&self.place).await?;
        let replaces = match (view.if_match.as_deref(), &old) {
            (None, _) if self.options.create_new => Replaces::Nothing,
            (None, _) | (Some("*"), Some(_)) => Replaces::Anything,
            (Some(tags), Some(old)) if tags.contains(&format!("\"{}\"", version_tag(old))) => {
                Replaces::Only(version_of(old))
            }
            (Some(_), _) => return Err(FsErrno::Exist.into()),
        };
        if let Some(old) = old {
            or_none(view.copy_xattrs(&old, self.file.ino).await)?;
        }
        match self.file.publish(self.place.clone(), replaces).await {
            Err(ClientError::Refused(FsErrno::Stale)) if matches!(replaces, Replaces::Only(_)) => {
                Err(FsErrno::Exist.into())
            }
            published => published,
        }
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
