//! Directories as prefixes of S3. A client that deletes every key that it was shown sees nothing more of the prefix:
//! each directory is an object itself, or goes with its last object, or has no keys and is not shown. Only a directory
//! that a gateway has implied goes unasked, because the next put makes it again with the same rights.

use crate::keys::Key;
use crate::object_info::{ObjectInfo, XATTR};
use crate::tree::{CALLER, DIR_MODE, LIST_OK, Tree, or_none, place};
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::xattr::mark;
use holdfast_vfs::{NameInDir, RequestContext};
use std::pin::pin;

/// Entries that one look below a directory reads. A larger tree counts as one with keys.
const SEEN_MAX: usize = 100_000;
/// Empty directories that one put replaces.
const REPLACED_MAX: usize = 10_000;

/// The directories of a path, from the top, as far as they exist.
type Path = Vec<(NameInDir, pb::Attr)>;

/// Whether somebody has prepared this directory for files to come: it has a quota, or the sticky bit of a shared one.
fn is_prepared(dir: &pb::Attr) -> bool {
    dir.quota == dir.ino || dir.mode & libc::S_ISVTX != 0
}

impl Tree {
    /// Whether a listing shows a directory as a key of its own. An empty one is, so that clients can remove it.
    pub(crate) async fn is_key(&self, dir: &pb::Attr, has_entries: bool) -> Result<bool, ClientError> {
        let info = self.info(dir).await?;
        Ok(info.is_object || (!info.is_deleted && (!has_entries || is_prepared(dir))))
    }

    /// Whether a directory is an object also while it has entries. It stays until a client deletes that object.
    async fn is_object(&self, dir: &pb::Attr) -> Result<bool, ClientError> {
        self.is_key(dir, true).await
    }

    /// Whether a gateway has made a directory, and nobody has changed its rights since.
    async fn is_implied(&self, dir: &pb::Attr) -> Result<bool, ClientError> {
        let info = self.info(dir).await?;
        let has_first_rights = match info.rights {
            Some(sum) => or_none(self.rights_sum(dir).await)? == Some(sum),
            // Gateways before version 0.9 have stored no sum.
            None => dir.mode == 0o755 && dir.xattrs == mark::ANY,
        };
        Ok(info.is_implied && has_first_rights)
    }

    /// Makes the directories of a key. Those that are new go with their last object.
    ///
    /// # Errors
    /// ENOTDIR: one of them is a file.
    pub(crate) async fn make_dirs(&self, mut parent: Ino, names: &[Bytes]) -> Result<Ino, ClientError> {
        for name in names {
            let (dir, is_new) = self.make_dir(place(parent, name), DIR_MODE).await?;
            if is_new {
                let rights = Some(self.rights_sum(&dir).await?);
                let implied = ObjectInfo { is_implied: true, rights, ..ObjectInfo::default() }.encode().into();
                match self
                    .vfs
                    .set_xattr(
                        RequestContext::NONE,
                        CALLER,
                        dir.ino(),
                        XATTR.into(),
                        implied,
                        libc::XATTR_CREATE as u32,
                    )
                    .await
                {
                    // Meanwhile a client has put the directory itself.
                    Err(ClientError::Refused(FsErrno::Exist)) => {}
                    marked => marked?,
                }
            }
            parent = dir.ino();
        }
        Ok(parent)
    }

    /// Replaces what S3 knows of a directory, but not who has made it.
    pub(crate) async fn tell_dir(&self, dir: &pb::Attr, info: ObjectInfo) -> Result<(), ClientError> {
        let ObjectInfo { is_implied, rights, .. } = self.info(dir).await?;
        self.tell(dir.ino(), &ObjectInfo { is_implied, rights, ..info }).await
    }

    /// From here on, a directory is shown only for the keys in it.
    async fn mark_deleted(&self, dir: &pb::Attr) -> Result<(), ClientError> {
        match self.tell_dir(dir, ObjectInfo { is_deleted: true, ..ObjectInfo::default() }).await {
            // It is gone, or the nodes are low on disk space. Deletes must still succeed then.
            Err(ClientError::Refused(_)) => Ok(()),
            marked => marked,
        }
    }

    /// Makes the directory at a path an object, so that it stays without its last file. False: there is none.
    pub(crate) async fn keep(&self, names: &[Bytes]) -> Result<bool, ClientError> {
        let path = self.path(self.root(), names).await?;
        let Some(&(_, dir)) = path.last().filter(|_| path.len() == names.len()) else { return Ok(names.is_empty()) };
        if !self.info(&dir).await?.is_object {
            self.tell(dir.ino(), &ObjectInfo { is_object: true, ..ObjectInfo::default() }).await?;
        }
        Ok(true)
    }

    /// Whether a listing shows a key at or below a directory. It shows none for links, devices and names that are not
    /// UTF-8. `room`: the bytes that a key may have behind the directory's. A closed directory counts as one with keys.
    pub(crate) async fn has_keys(&self, dir: Ino, room: usize) -> Result<bool, ClientError> {
        self.look_for_key(dir, room, &mut 0).await
    }

    fn look_for_key<'a>(
        &'a self,
        dir: Ino,
        room: usize,
        seen: &'a mut usize,
    ) -> BoxFuture<'a, Result<bool, ClientError>> {
        Box::pin(async move {
            if self.user.uid != 0
                && let Some(attr) = self.attr(dir).await?
                && !self.may(&attr, LIST_OK).await?
            {
                return Ok(true);
            }
            let (mut entries, seen_before) = (pin!(self.first_entries(dir)), *seen);
            while let Some(entry) = entries.try_next().await? {
                *seen += 1;
                let left = room.checked_sub(entry.name.len()).filter(|_| std::str::from_utf8(&entry.name).is_ok());
                let is_found = match (entry.kind(), left) {
                    _ if self.vfs.is_unlisted(&entry.name, entry.kind(), entry.ino()).await? => false,
                    (FileKind::Regular, Some(_)) => true,
                    (FileKind::Directory, Some(left @ 1..)) => self.look_for_key(entry.ino(), left - 1, seen).await?,
                    _ => false,
                };
                if is_found || *seen > SEEN_MAX {
                    return Ok(true);
                }
            }
            match self.attr(dir).await? {
                Some(attr) => self.is_key(&attr, *seen > seen_before).await,
                None => Ok(false),
            }
        })
    }

    async fn path(&self, mut parent: Ino, names: &[Bytes]) -> Result<Path, ClientError> {
        let mut path = Vec::new();
        for name in names {
            let found = self.lookup(parent, name).await?.filter(|found| found.kind() == FileKind::Directory);
            let Some(dir) = found else { break };
            path.push((place(parent, name), dir));
            parent = dir.ino();
        }
        Ok(path)
    }

    /// Removes an object, and the prefixes that are empty without it.
    ///
    /// # Errors
    /// ESTALE: the key of a file does not have the `expected` one.
    pub async fn remove(&self, bucket: Ino, key: &Key, expected: Option<pb::FileVersion>) -> Result<(), ClientError> {
        let path = self.path(bucket, &key.dirs).await?;
        if path.len() < key.dirs.len() {
            return Ok(());
        }
        let at = place(path.last().map_or(bucket, |(_, dir)| dir.ino()), &key.name);
        if key.is_dir {
            return self.remove_dir(path, at).await;
        }
        match self.vfs.unlink(RequestContext::NONE, self.user, at, expected).await {
            Err(ClientError::Refused(FsErrno::IsDir | FsErrno::NotDir)) => Ok(()),
            Err(stale @ ClientError::Refused(FsErrno::Stale)) if expected.is_some() => Err(stale),
            removed => self.remove_empty(path, or_none(removed)?.is_some()).await,
        }
    }

    /// Deletes the key of a directory. `path` leads to its parent.
    async fn remove_dir(&self, mut path: Path, at: NameInDir) -> Result<(), ClientError> {
        let Some(dir) = self.lookup(at.parent, &at.name).await? else { return self.remove_empty(path, false).await };
        if self.info(&dir).await?.is_deleted && !self.is_implied(&dir).await? {
            return Ok(());
        }
        match self.vfs.rmdir(RequestContext::NONE, self.user, at.parent, at.name.clone()).await {
            Err(ClientError::Refused(FsErrno::NotEmpty)) if self.is_object(&dir).await? => {
                self.mark_deleted(&dir).await?;
                // Its last entry may have gone meanwhile.
                path.push((at, dir));
                self.remove_empty(path, true).await
            }
            Err(ClientError::Refused(FsErrno::NotEmpty | FsErrno::NotDir)) => Ok(()),
            removed => self.remove_empty(path, or_none(removed)?.is_some()).await,
        }
    }

    /// Removes the directories of a path that puts have made, as far as they are empty.
    pub(crate) async fn prune(&self, bucket: Ino, names: &[Bytes]) -> Result<(), ClientError> {
        self.remove_empty(self.path(bucket, names).await?, false).await
    }

    /// Ends the prefixes of a path that are empty since the caller has moved an object out of the last one.
    pub(crate) async fn prune_emptied(&self, bucket: Ino, names: &[Bytes]) -> Result<(), ClientError> {
        self.remove_empty(self.path(bucket, names).await?, true).await
    }

    /// Removes the empty, implied directories at the end of a path. `has_emptied`: the caller has taken an entry out of
    /// the last one. Then a directory that stays must not become a key.
    async fn remove_empty(&self, mut path: Path, has_emptied: bool) -> Result<(), ClientError> {
        while let Some((at, dir)) = path.pop() {
            // Another request may just have given it its first extended attribute.
            let Some(dir) = self.attr(dir.ino()).await? else { break };
            if self.is_object(&dir).await? {
                break;
            }
            if self.is_implied(&dir).await? {
                match self.vfs.rmdir(RequestContext::NONE, self.user, at.parent, at.name).await {
                    Ok(()) => continue,
                    Err(ClientError::Refused(FsErrno::Access | FsErrno::Perm)) => {}
                    Err(ClientError::Refused(_)) => break,
                    Err(error) => return Err(error),
                }
            }
            if has_emptied && pin!(self.first_entries(dir.ino())).try_next().await?.is_none() {
                self.mark_deleted(&dir).await?;
            }
            break;
        }
        Ok(())
    }

    /// Makes room for a file where a directory is that has only empty directories in it. Returns whether one was there
    /// and is gone. A file that arrives meanwhile stays, because only empty directories can be removed.
    pub async fn clear(&self, at: &NameInDir) -> Result<bool, ClientError> {
        let (mut dirs, mut next) = (vec![at.clone()], 0);
        while let Some(at) = dirs.get(next) {
            let found = self.lookup(at.parent, &at.name).await?;
            next += 1;
            let Some(dir) = found else { continue };
            if dir.kind() != FileKind::Directory || is_prepared(&dir) || !self.may(&dir, LIST_OK).await? {
                return Ok(false);
            }
            let mut entries = pin!(self.first_entries(dir.ino()));
            while let Some(entry) = entries.try_next().await? {
                if entry.kind() != FileKind::Directory || dirs.len() >= REPLACED_MAX {
                    return Ok(false);
                }
                dirs.push(place(dir.ino(), &entry.name));
            }
        }
        for at in dirs.into_iter().rev() {
            match or_none(self.vfs.rmdir(RequestContext::NONE, self.user, at.parent, at.name).await) {
                Err(ClientError::Refused(FsErrno::NotEmpty)) => return Ok(false),
                // Another put of the same key was faster.
                Ok(_) | Err(ClientError::Refused(FsErrno::NotDir)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}
