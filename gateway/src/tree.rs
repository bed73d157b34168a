//! Tree: the files of a volume by path, as one user sees them. Everything is done through the same layers as on a
//! mount.

use crate::keys::{KEY_BYTES_MAX, Key, OWN};
use crate::object_info::{self, METADATA_PREFIX, ObjectInfo, XATTR};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_common::{HasIno, Ino};
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::xattr::mark;
use holdfast_vfs::path::Follow;
use holdfast_vfs::permissions::{R_OK, X_OK};
use holdfast_vfs::{AskedMode, Caller, NameInDir, RequestContext, Vfs};
use holdfast_volume::Volume;
use holdfast_volume::layers::Setup;
use holdfast_volume::layers::paths::{Entries, Paths};
use parking_lot::Mutex;
use std::sync::Arc;

pub(crate) use holdfast_volume::layers::paths::or_none;

/// The gateway itself: for its own files and records, and after it has checked a user.
pub(crate) const CALLER: Caller = Caller::ROOT;
pub(crate) const UMASK: u32 = 0o022;
pub(crate) const DIR_MODE: AskedMode = AskedMode { mode: 0o777, umask: UMASK };
/// Users of mounts must not see the uploads of others.
pub(crate) const OWN_MODE: AskedMode = AskedMode { mode: 0o700, umask: 0 };

/// The permissions that a listing of a directory needs.
pub(crate) const LIST_OK: u32 = R_OK | X_OK;

#[derive(Clone)]
pub struct Tree {
    pub vfs: Arc<Vfs>,
    pub meta: Arc<MetaClient>,
    /// Lookups, opens and changes of names need this user's permissions.
    pub user: Caller,
    pub read_only: bool,
    process: Arc<Process>,
}

/// The part of a tree that all users share.
struct Process {
    /// Where this process makes files, before they get their names: a session, and its directory. Others remove that
    /// when the session has ended, or after a week without a file.
    temporary: Mutex<(u64, Ino)>,
    /// The end of that directory's name.
    name: String,
    volume: Volume,
}

pub fn place(parent: Ino, name: &Bytes) -> NameInDir {
    NameInDir { parent, name: name.clone() }
}

/// A name that nobody else has.
pub fn fresh_name() -> String {
    format!("{:032x}", u128::from_le_bytes(random::bytes()))
}

/// The session whose files are in this directory of `tmp`. None: a gateway of version 0.2 has made it.
pub(crate) fn session_of_temporary(name: &[u8]) -> Option<u64> {
    std::str::from_utf8(name).ok()?.split_once('-')?.0.parse().ok()
}

impl Tree {
    /// Joins a volume as a mount does.
    ///
    /// # Errors
    /// The cluster does not answer, has no such volume, or does not admit this client.
    pub async fn open(mut setup: Setup) -> Result<Tree, ClientError> {
        (setup.meta.leases, setup.vfs.leases, setup.meta.writeback) = (true, true, true);
        // Each answer waits for its uploads anyway.
        setup.stages_in_memory = false;
        // Uploads, also those that never end, would fill the cache and push out what clients read.
        setup.data.caches_uploads = false;
        let read_only = setup.vfs.read_only;
        let volume = Volume::open(setup.into()).await?;
        let layers = volume.layers();
        let (vfs, meta, read_only) = (layers.vfs.clone(), layers.meta.clone(), read_only || layers.session.read_only);
        let process = Arc::new(Process { volume, temporary: Mutex::default(), name: fresh_name() });
        let tree = Tree { vfs, meta, user: CALLER, read_only, process };
        // A full volume must still be served, or nobody could make room.
        if !read_only && let Err(error) = tree.make_temporary().await {
            tracing::warn!(%error, "cannot make a directory in /{OWN}: the next put tries again");
        }
        Ok(tree)
    }

    pub(crate) fn as_user(&self, user: Caller) -> Tree {
        Tree { user, ..self.clone() }
    }

    fn paths(&self) -> Paths<'_> {
        Paths::new(&self.vfs, self.user)
    }

    fn own_paths(&self) -> Paths<'_> {
        Paths::new(&self.vfs, CALLER)
    }

    /// Whether the user has these permissions, by mode and ACL.
    pub(crate) async fn may(&self, attr: &pb::Attr, wanted: u32) -> Result<bool, ClientError> {
        Ok(self.user.uid == 0 || self.vfs.allows(&self.user, attr, wanted).await?)
    }

    /// # Errors
    /// EACCES: the user lacks one of these permissions.
    pub(crate) async fn require(&self, attr: &pb::Attr, wanted: u32) -> Result<(), ClientError> {
        if self.may(attr, wanted).await? { Ok(()) } else { Err(FsErrno::Access.into()) }
    }

    /// Sets or clears the flag no-trash of an inode without other flags.
    pub(crate) async fn bypass_trash(&self, ino: Ino, bypasses: bool) -> Result<(), ClientError> {
        self.vfs.set_flags(RequestContext::NONE, CALLER, ino, if bypasses { mark::NO_TRASH } else { 0 }).await
    }

    /// A directory of the gateways.
    pub async fn own(&self, name: &'static str) -> Result<Option<Ino>, ClientError> {
        self.as_user(CALLER).walk(self.root(), &[OWN.into(), name.into()]).await
    }

    /// The same, which is made if it is missing. Its entries were never objects, so they bypass the trash.
    pub(crate) async fn make_own(&self, name: &'static str) -> Result<Ino, ClientError> {
        let tree = self.as_user(CALLER);
        let (own, _) = tree.make_dir(place(self.root(), &OWN.into()), OWN_MODE).await?;
        let (dir, _) = tree.make_dir(place(own.ino(), &name.into()), OWN_MODE).await?;
        if dir.xattrs & mark::NO_TRASH == 0 {
            self.bypass_trash(dir.ino(), true).await?;
        }
        Ok(dir.ino())
    }

    /// `Ino::NONE`: the current session has none yet.
    pub fn temporary(&self) -> Ino {
        let (session, dir) = *self.process.temporary.lock();
        if session == self.meta.session() { dir } else { Ino::NONE }
    }

    fn temporary_name(&self, session: u64) -> Bytes {
        format!("{session}-{}", self.process.name).into()
    }

    pub(crate) fn is_own_temporary(&self, name: &[u8]) -> bool {
        self.temporary_name(self.meta.session()) == name
    }

    pub(crate) async fn make_temporary(&self) -> Result<Ino, ClientError> {
        let (all, session) = (self.make_own("tmp").await?, self.meta.session());
        let (made, _) = self.as_user(CALLER).make_dir(place(all, &self.temporary_name(session)), OWN_MODE).await?;
        *self.process.temporary.lock() = (session, made.ino());
        Ok(made.ino())
    }

    pub(crate) async fn remove_all(&self, dir: Ino, name: &Bytes) -> Result<(), ClientError> {
        self.own_paths().remove_all(place(dir, name)).await.map(drop)
    }

    pub fn root(&self) -> Ino {
        if self.vfs.root() == Ino::NONE { Ino::ROOT } else { self.vfs.root() }
    }

    /// Ends the session. What was answered is durable already.
    pub async fn close(&self) {
        if let Ok(Some(all)) = self.own("tmp").await {
            // What is left there is found by another gateway.
            let _ = self.remove_all(all, &self.temporary_name(self.meta.session())).await;
        }
        if let Err(error) = self.process.volume.close().await {
            tracing::warn!(%error, "not all was saved at the end");
        }
    }

    pub async fn lookup(&self, parent: Ino, name: &Bytes) -> Result<Option<pb::Attr>, ClientError> {
        self.paths().lookup(place(parent, name)).await
    }

    pub async fn attr(&self, ino: Ino) -> Result<Option<pb::Attr>, ClientError> {
        or_none(self.vfs.getattr(CALLER, ino).await)
    }

    /// The directory at a path. Symbolic links are not followed.
    pub async fn walk(&self, dir: Ino, names: &[Bytes]) -> Result<Option<Ino>, ClientError> {
        match self.paths().find_dir(dir, names, Follow::None).await {
            Err(ClientError::Refused(FsErrno::NotDir)) => Ok(None),
            found => or_none(found),
        }
    }

    /// The file or directory of a key, below a bucket.
    pub async fn find(&self, bucket: Ino, key: &Key) -> Result<Option<pb::Attr>, ClientError> {
        let Some(dir) = self.walk(bucket, &key.dirs).await? else { return Ok(None) };
        let is_wanted = |attr: &pb::Attr| match attr.kind() {
            FileKind::Directory => key.is_dir,
            FileKind::Regular => !key.is_dir,
            _ => false,
        };
        match self.lookup(dir, &key.name).await?.filter(is_wanted) {
            Some(found) if key.is_dir => {
                let len: usize = key.dirs.iter().chain([&key.name]).map(|name| name.len() + 1).sum();
                Ok(self.has_keys(found.ino(), KEY_BYTES_MAX.saturating_sub(len)).await?.then_some(found))
            }
            found => Ok(found),
        }
    }

    /// Returns the directory, and whether this call has made it.
    pub(crate) async fn make_dir(&self, at: NameInDir, mode: AskedMode) -> Result<(pb::Attr, bool), ClientError> {
        self.paths().ensure_dir(at, mode).await
    }

    pub(crate) async fn xattr(&self, attr: &pb::Attr, name: Bytes) -> Result<Option<Bytes>, ClientError> {
        if attr.xattrs == 0 {
            return Ok(None);
        }
        match self.vfs.get_xattr(CALLER, attr.ino(), name).await {
            Err(ClientError::Refused(FsErrno::NoData)) => Ok(None),
            value => value.map(Some),
        }
    }

    /// Names and values of the extended attributes whose names begin with `prefix`.
    pub async fn xattrs(&self, attr: &pb::Attr, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, ClientError> {
        let list = if attr.xattrs == 0 { Vec::new() } else { self.vfs.list_xattr(CALLER, attr.ino()).await? };
        let names = list.split(|byte| *byte == 0).filter(|name| name.starts_with(prefix));
        let names: Vec<Bytes> = names.map(Bytes::copy_from_slice).collect();
        let values =
            futures::future::try_join_all(names.clone().into_iter().map(|name| self.xattr(attr, name))).await?;
        Ok(names.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?))).collect())
    }

    /// What S3 knows of a file, without the metadata of users. An MD5 can reveal the contents, so the user must be
    /// allowed to read them.
    pub async fn info(&self, attr: &pb::Attr) -> Result<ObjectInfo, ClientError> {
        if attr.kind() == FileKind::Regular && or_none(self.may(attr, R_OK).await)? != Some(true) {
            return Ok(ObjectInfo::default());
        }
        Ok(ObjectInfo::parse(&or_none(self.xattr(attr, XATTR.into()).await)?.flatten().unwrap_or_default()))
    }

    /// The same with that metadata.
    ///
    /// # Errors
    /// ESTALE: the file is gone.
    pub(crate) async fn all_info(&self, attr: &pb::Attr) -> Result<ObjectInfo, ClientError> {
        let (value, xattrs) =
            futures::try_join!(self.xattr(attr, XATTR.into()), self.xattrs(attr, METADATA_PREFIX.as_bytes()))?;
        let mut info = ObjectInfo::parse(&value.unwrap_or_default());
        info.metadata.extend(object_info::metadata(&xattrs));
        info.drop_outdated(attr);
        Ok(info)
    }

    pub(crate) async fn tell(&self, ino: Ino, info: &ObjectInfo) -> Result<(), ClientError> {
        for (name, value) in &info.metadata {
            self.vfs
                .set_xattr(
                    RequestContext::NONE,
                    CALLER,
                    ino,
                    format!("{METADATA_PREFIX}{name}").into(),
                    value.clone().into(),
                    0,
                )
                .await?;
        }
        self.vfs.set_xattr(RequestContext::NONE, CALLER, ino, XATTR.into(), info.encode().into(), 0).await
    }

    /// The entries of a directory, in no useful order. A directory that is gone has none.
    pub fn entries(&self, ino: Ino, with_attrs: bool) -> Entries {
        self.own_paths().entries(ino, with_attrs)
    }

    /// The same, for a caller that needs only the first few.
    pub(crate) fn first_entries(&self, ino: Ino) -> Entries {
        self.own_paths().first_entries(ino)
    }
}
