//! One past moment, as one user may see it.
//!
//! Invariant: the past opens nothing that is closed now. The user gets the contents of an inode only if she could read
//! it then, and may read it now. If it is gone, she must have owned it or its directory.
//!
//! A request names an inode by a ticket. The user gets one only for a name that she could look up, on a path from the
//! root of the volume.
//!
//! A snapshot keeps the permissions of its time, so only those count. The user has its top open.

use super::present::{Fate, Link, Present};
use crate::permissions::rights::Rights;
use crate::permissions::{R_OK, X_OK};
use crate::{attr_of, wire_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_common::{Ino, memory};
use holdfast_data::{Data, Seek};
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::limits::MOVE_DEPTH_MAX;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::{Ask, FsErrno, ROOT_INO, TRASH_INO, stat};
use parking_lot::Mutex;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::{Semaphore, SemaphorePermit};

/// One request reads at most so much of a file.
pub(crate) const WINDOW_BYTES: u64 = 16 << 20;
/// All requests of a moment together.
const READ_BYTES_MAX: usize = 64 << 20;
/// A request counts as so much at least, because it may fetch a whole block.
const READ_BYTES_MIN: u64 = 1 << 20;
const CACHED_VERDICTS_MAX: usize = 65_536;

/// A state from the backups.
pub struct PastState {
    pub meta: Meta,
    pub data: Arc<Data>,
    /// When it was saved, in seconds since 1970.
    pub time: i64,
    /// Set if the backups lack the asked time, and this is the last state before it: the line that refuses it.
    pub gap: Option<String>,
    /// Releases the backup.
    pub close: BoxFuture<'static, ()>,
}

pub(crate) struct Moment {
    pub id: u64,
    pub meta: Meta,
    pub time: i64,
    pub is_snapshot: bool,
    present: Present,
    /// Whether the user may read an inode, by a keyed hash of its number and its link. An undo replaces inodes while it
    /// still reads their past, so a second check could find them gone.
    verdicts: Mutex<Lru<u64, bool, CACHED_VERDICTS_MAX>>,
    data: Arc<Data>,
    close: Mutex<Option<BoxFuture<'static, ()>>>,
    /// The secret of the tickets.
    key: RandomState,
    was_used: AtomicBool,
    /// Bytes that requests may still read.
    room: Semaphore,
    _place: Box<dyn Send + Sync>,
}

impl Moment {
    pub fn new(id: u64, state: PastState, is_snapshot: bool, present: Present, place: Box<dyn Send + Sync>) -> Self {
        let PastState { meta, data, time, close, .. } = state;
        Moment {
            id,
            meta,
            time,
            is_snapshot,
            present,
            verdicts: Mutex::default(),
            data,
            close: Mutex::new(Some(close)),
            key: RandomState::new(),
            was_used: AtomicBool::new(false),
            room: Semaphore::new(memory::fitted(READ_BYTES_MAX).max(WINDOW_BYTES as usize)),
            _place: place,
        }
    }

    pub fn rights(&self) -> &Rights {
        &self.present.rights
    }

    pub fn note_use(&self) {
        self.was_used.store(true, Relaxed);
    }

    /// Whether it was used since the last call.
    pub fn take_use(&self) -> bool {
        self.was_used.swap(false, Relaxed)
    }

    pub async fn close(&self) {
        let close = self.close.lock().take();
        if let Some(close) = close {
            close.await;
        }
    }

    /// Waits until a request may hold so many bytes, at most those of a window.
    pub async fn reserve(&self, bytes: u64) -> Result<SemaphorePermit<'_>, ClientError> {
        let bytes = bytes.clamp(READ_BYTES_MIN, WINDOW_BYTES) as u32;
        self.room.acquire_many(bytes).await.map_err(|_| FsErrno::Stale.into())
    }

    /// Only for a name that the user could look up in `dir`.
    pub fn issue_ticket(&self, digest: &mut pb::Digest, dir: u64) {
        digest.ticket = self.ticket(digest.ino);
        digest.dir = dir;
    }

    fn ticket(&self, ino: u64) -> u64 {
        self.note_use();
        self.key.hash_one(ino)
    }

    async fn ask<Q: Ask>(&self, ask: Q) -> Result<Q::Reply, ClientError> {
        Ok(self.meta.query(&self.rights().for_xattrs(), ask).await?.reply)
    }

    async fn attr(&self, ino: u64) -> Result<pb::Attr, ClientError> {
        attr_of(self.ask(pb::GetattrQuery { ino }).await?)
    }

    async fn could_search(&self, dir: &pb::Attr) -> Result<(), ClientError> {
        if self.rights().allow_in(&self.meta, dir, X_OK).await? { Ok(()) } else { Err(FsErrno::Access.into()) }
    }

    /// Whether the user gets the contents of an inode that she could look up. `file` may have one of its names.
    pub async fn may_read(&self, attr: &pb::Attr, file: Option<&pb::PastFile>) -> Result<bool, ClientError> {
        let link = file.filter(|file| file.dir != 0).map(|file| Link { dir: file.dir, name: file.name.clone() });
        // A directory has only one name.
        let link = link.filter(|_| attr.kind() != FileKind::Directory);
        let key = self.key.hash_one((attr.ino, &link));
        let cached = self.verdicts.lock().get(&key).copied();
        if let Some(verdict) = cached {
            return Ok(verdict);
        }
        let verdict = self.judge(attr, link).await?;
        self.verdicts.lock().insert(key, verdict);
        Ok(verdict)
    }

    async fn judge(&self, attr: &pb::Attr, link: Option<Link>) -> Result<bool, ClientError> {
        let wanted = match attr.kind() {
            FileKind::Directory => R_OK | X_OK,
            FileKind::Regular if planted(Bug::ReadablePast) => return Ok(true),
            FileKind::Regular => R_OK,
            _ => 0,
        };
        let namespace = &self.present.namespace;
        if self.rights().reads_all && namespace.shows_all(Ino::new(ROOT_INO)) {
            return Ok(true);
        }
        // A mask also hides the earlier files of its name, which may be gone.
        if namespace.has_mounts_below(attr.ino) || !self.rights().allow_in(&self.meta, attr, wanted).await? {
            return Ok(false);
        }
        if self.is_snapshot {
            return Ok(true);
        }
        // The link comes from the command.
        if let Some(link) = &link
            && self.lookup(link.dir, link.name.clone()).await?.is_none_or(|found| found.ino != attr.ino)
        {
            return Ok(false);
        }
        match self.present.fate(attr, link.as_ref(), wanted).await? {
            Fate::Open => Ok(true),
            Fate::Closed => Ok(false),
            Fate::Gone if self.rights().have_all(attr) => Ok(true),
            Fate::Gone => match link.map_or(attr.parent, |link| link.dir) {
                0 => Ok(false),
                dir => Ok(self.rights().have_all(&self.attr(dir).await?)),
            },
        }
    }

    async fn lookup(&self, parent: u64, name: Bytes) -> Result<Option<pb::Attr>, ClientError> {
        // This also refuses "..".
        let name = wire_name(name)?;
        match self.ask(pb::LookupQuery { parent, name }).await {
            Err(ClientError::Refused(FsErrno::NoEnt)) => Ok(None),
            reply => attr_of(reply?).map(Some),
        }
    }

    /// What had a path below a directory of the present. Follows no symbolic link. None: the last name was free. Also
    /// returns the second in which that inode has last changed, or else its directory.
    ///
    /// # Errors
    /// EACCES. ENOENT: a directory of the path did not exist, or was not below the `root` of the mount.
    pub async fn find(
        &self,
        root: Ino,
        dir: &pb::Attr,
        path: &Bytes,
    ) -> Result<(Option<pb::Digest>, i64), ClientError> {
        let mut found = if self.is_snapshot { *dir } else { self.reach(root, dir).await? };
        let mut digest = pb::Digest::default();
        let mut names = crate::path::names(path).into_iter().peekable();
        while let Some(name) = names.next() {
            if found.kind() != FileKind::Directory {
                return Err(FsErrno::NoEnt.into());
            }
            self.could_search(&found).await?;
            let is_masked = self.present.namespace.covers_name(found.ino, &name);
            if is_masked || (!self.is_snapshot && self.present.fate(&found, None, X_OK).await? == Fate::Closed) {
                return Err(FsErrno::Access.into());
            }
            digest.dir = found.ino;
            digest.name = name.clone();
            found = match self.lookup(found.ino, name).await? {
                Some(entry) => entry,
                None if names.peek().is_none() => return Ok((None, found.ctime.unwrap_or_default().sec)),
                None => return Err(FsErrno::NoEnt.into()),
            };
        }
        let pb::Attr { ino, kind, size, mtime, nlink, data_version, .. } = found;
        let ticket = self.ticket(ino);
        let digest = pb::Digest { ino, kind, size, mtime, nlink, data_version, ticket, ..digest };
        Ok((Some(digest), found.ctime.unwrap_or_default().sec))
    }

    /// The past attributes of a directory of the present. It may have been in a private place then.
    async fn reach(&self, root: Ino, dir: &pb::Attr) -> Result<pb::Attr, ClientError> {
        let then = match self.attr(dir.ino).await {
            Err(ClientError::Refused(FsErrno::Stale)) => return Err(FsErrno::NoEnt.into()),
            then => then?,
        };
        // After a restore, the number may be that of another inode.
        if then.nlink == 0 || (then.generation != dir.generation && dir.ino != ROOT_INO) {
            return Err(FsErrno::NoEnt.into());
        }
        let mut at = then;
        let mut was_below_root = false;
        for _ in 0..=MOVE_DEPTH_MAX {
            was_below_root |= at.ino == root.get();
            if at.ino == ROOT_INO {
                return if was_below_root { Ok(then) } else { Err(FsErrno::NoEnt.into()) };
            }
            at = self.attr(at.parent).await?;
            self.could_search(&at).await?;
        }
        Err(FsErrno::NoEnt.into())
    }

    /// The attributes of an inode, and whether the user may read it.
    ///
    /// # Errors
    /// EACCES: the ticket is wrong.
    async fn redeem(&self, file: pb::PastFile) -> Result<(pb::Attr, bool), ClientError> {
        if file.ticket != self.ticket(file.ino) {
            return Err(FsErrno::Access.into());
        }
        let attr = self.attr(file.ino).await?;
        Ok((attr, self.may_read(&attr, Some(&file)).await?))
    }

    /// # Errors
    /// EACCES: the user may not read the inode.
    pub async fn readable(&self, file: pb::PastFile) -> Result<pb::Attr, ClientError> {
        let (attr, is_readable) = self.redeem(file).await?;
        if is_readable { Ok(attr) } else { Err(FsErrno::Access.into()) }
    }

    pub async fn entry(&self, file: pb::PastFile) -> Result<pb::PastEntry, ClientError> {
        let (attr, is_readable) = self.redeem(file).await?;
        let mut target = Bytes::new();
        if is_readable && attr.kind() == FileKind::Symlink {
            target = self.ask(pb::ReadlinkQuery { ino: attr.ino }).await?.target;
        }
        Ok(pb::PastEntry { attr: Some(attr), is_readable, target })
    }

    /// Whether an inode of the present had a name outside of the trash.
    pub async fn had(&self, ino: u64) -> Result<bool, ClientError> {
        let then = match self.attr(ino).await {
            Err(ClientError::Refused(FsErrno::Stale)) => return Ok(false),
            then => then?,
        };
        // The trash has a directory for each hour, and those have all its entries.
        let was_in_trash = then.nlink != 0 && then.parent != 0 && self.attr(then.parent).await?.parent == TRASH_INO;
        if then.nlink == 0 || was_in_trash {
            return Ok(false);
        }
        // After a restore, the number may be that of another inode.
        Ok(self.present.attr(ino).await?.is_some_and(|now| now.generation == then.generation))
    }

    /// Whether the present still has the inode of a `readable` file, with the same data.
    pub async fn is_still_there(&self, file: &pb::Attr) -> Result<bool, ClientError> {
        let version = |attr: &pb::Attr| (attr.generation, attr.data_version, attr.size, attr.mtime);
        Ok(self.present.attr(file.ino).await?.is_some_and(|now| version(&now) == version(file)))
    }

    /// The inode that a `readable` file shows, if the present has it with the same data. A snapshot does not record the
    /// versions of its sources, so size and time decide.
    pub async fn unchanged_source(&self, file: &pb::Attr) -> Result<Option<u64>, ClientError> {
        if !self.is_snapshot {
            return Ok(self.is_still_there(file).await?.then_some(file.ino));
        }
        let Some(source) = stat::source_ino(file.generation) else { return Ok(None) };
        let now = self.present.attr(source).await?;
        Ok(now.is_some_and(|now| now.size == file.size && now.mtime == file.mtime).then_some(source))
    }

    /// The limits of a `readable` directory's own quota.
    pub async fn quota_limits(&self, dir: &pb::Attr) -> Result<Option<pb::QuotaLimits>, ClientError> {
        let quotas = self.meta.query(&own_creds(), pb::QuotasQuery { ino: dir.ino, after: 0 }).await?.reply.quotas;
        Ok(quotas.into_iter().find(|quota| quota.ino == dir.ino).and_then(|quota| quota.limits))
    }

    /// A whole extended attribute. None: the inode has fewer.
    pub async fn xattr(&self, file: pb::PastFile, index: u32) -> Result<Option<pb::PastXattr>, ClientError> {
        let ino = self.readable(file).await?.ino;
        let names = self.ask(pb::ListXattrQuery { ino }).await?.names;
        let Some(name) = names.into_iter().nth(index as usize) else { return Ok(None) };
        let value = self.ask(pb::GetXattrQuery { ino, name: name.clone() }).await?.value;
        Ok(Some(pb::PastXattr { name, value }))
    }

    /// Where the first data of a `readable` file is, from an offset on.
    pub async fn next_data(&self, file: &pb::Attr, from: u64) -> Result<Option<u64>, ClientError> {
        let opened = self.data.open(file);
        let found = self.data.seek(&opened, from, Seek::Data).await;
        self.data.release(opened).await;
        match found {
            Err(ClientError::Refused(FsErrno::NxIo)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// The pieces of a `readable` file in a range. The reply may end earlier.
    pub async fn pieces(&self, file: &pb::Attr, range: Range<u64>) -> Result<pb::ReadSlicesReply, ClientError> {
        let ask = pb::ReadSlicesQuery { ino: file.ino, from: range.start, to: range.end, ahead: 0 };
        Ok(self.meta.query(&own_creds(), ask).await?.reply)
    }

    /// Bytes of a `readable` file, at most those of a window.
    pub async fn read(&self, file: &pb::Attr, range: Range<u64>) -> Result<Bytes, ClientError> {
        let len = range.end - range.start;
        let opened = self.data.open(file);
        let read = self.data.read(&opened, range.start, len as u32).await;
        self.data.release(opened).await;
        let bytes = Bytes::from(read?.concat());
        if bytes.len() as u64 == len { Ok(bytes) } else { Err(ClientError::Damaged("a past file is too short".into())) }
    }
}
