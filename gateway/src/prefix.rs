//! Directories as prefixes of S3. A client that deletes every key that it was shown sees nothing more of the prefix:
//! each directory is an object itself, or goes with its last object, or has no keys and is not shown.

use crate::keys::Key;
use crate::object_info::ObjectInfo;
use crate::tree::{CALLER, Tree, or_none, place};
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_vfs::NameInDir;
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
    /// Whether a directory is an object also while it has entries. It stays until a client deletes that object.
    pub async fn is_object(&self, dir: &pb::Attr) -> Result<bool, ClientError> {
        let info = self.info(dir).await?;
        Ok(info.is_object || (is_prepared(dir) && !info.is_deleted))
    }

    /// Makes the directory at a path an object, so that it stays without its last file. False: there is none.
    pub async fn keep(&self, names: &[Bytes]) -> Result<bool, ClientError> {
        let path = self.path(self.root(), names).await?;
        let Some(&(_, dir)) = path.last().filter(|_| path.len() == names.len()) else { return Ok(names.is_empty()) };
        if !self.info(&dir).await?.is_object {
            self.tell(dir.ino, &ObjectInfo { is_object: true, ..ObjectInfo::default() }).await?;
        }
        Ok(true)
    }

    /// Whether a listing shows a key at or below a directory. It shows none for links, devices and names that are not
    /// UTF-8. `room`: the bytes that a key may have behind the directory's.
    pub async fn has_keys(&self, dir: u64, room: usize) -> Result<bool, ClientError> {
        self.look_for_key(dir, room, &mut 0).await
    }

    fn look_for_key<'a>(
        &'a self,
        dir: u64,
        room: usize,
        seen: &'a mut usize,
    ) -> BoxFuture<'a, Result<bool, ClientError>> {
        Box::pin(async move {
            let (mut entries, seen_before) = (pin!(self.first_entries(dir)), *seen);
            while let Some(entry) = entries.try_next().await? {
                *seen += 1;
                let left = room.checked_sub(entry.name.len()).filter(|_| std::str::from_utf8(&entry.name).is_ok());
                let is_found = match (entry.kind(), left) {
                    (FileKind::Regular, Some(_)) => true,
                    (FileKind::Directory, Some(left @ 1..)) => self.look_for_key(entry.ino, left - 1, seen).await?,
                    _ => false,
                };
                if is_found || *seen > SEEN_MAX {
                    return Ok(true);
                }
            }
            match self.attr(dir).await? {
                Some(attr) => Ok(*seen == seen_before || self.is_object(&attr).await?),
                None => Ok(false),
            }
        })
    }

    async fn path(&self, mut parent: u64, names: &[Bytes]) -> Result<Path, ClientError> {
        let mut path = Vec::new();
        for name in names {
            let found = self.lookup(parent, name).await?.filter(|found| found.kind() == FileKind::Directory);
            let Some(dir) = found else { break };
            path.push((place(parent, name), dir));
            parent = dir.ino;
        }
        Ok(path)
    }

    /// Removes an object, and the directories that are empty without it.
    pub async fn remove(&self, bucket: u64, key: &Key) -> Result<(), ClientError> {
        let mut path = self.path(bucket, &key.dirs).await?;
        if path.len() < key.dirs.len() {
            return Ok(());
        }
        let parent = path.last().map_or(bucket, |(_, dir)| dir.ino);
        let removed = match key.is_dir {
            true => self.vfs.rmdir(CALLER, parent, key.name.clone()).await,
            false => self.vfs.unlink(CALLER, parent, key.name.clone()).await,
        };
        match or_none(removed) {
            Err(ClientError::Refused(FsErrno::NotEmpty)) => {
                let Some(dir) = self.lookup(parent, &key.name).await? else { return Ok(()) };
                if !self.is_object(&dir).await? {
                    return Ok(());
                }
                // From here on, it is there only for the others. The last of them may have gone meanwhile.
                or_none(
                    self.tell(dir.ino, &ObjectInfo { is_implied: true, is_deleted: true, ..ObjectInfo::default() })
                        .await,
                )?;
                path.push((place(parent, &key.name), dir));
                self.remove_empty(path, true).await
            }
            Err(ClientError::Refused(FsErrno::IsDir | FsErrno::NotDir)) => Ok(()),
            removed => self.remove_empty(path, removed?.is_some()).await,
        }
    }

    /// Removes the directories of a path that puts have made, as far as they are empty.
    pub async fn prune(&self, bucket: u64, names: &[Bytes]) -> Result<(), ClientError> {
        self.remove_empty(self.path(bucket, names).await?, false).await
    }

    /// Removes the directories of a path that are empty since the caller has moved an object out of the last one.
    pub async fn prune_emptied(&self, bucket: u64, names: &[Bytes]) -> Result<(), ClientError> {
        self.remove_empty(self.path(bucket, names).await?, true).await
    }

    /// Removes the empty directories at the end of a path that are no objects. `has_emptied`: the caller has taken an
    /// entry out of the last one. Otherwise only those of puts go, because the others were empty before.
    async fn remove_empty(&self, mut path: Path, has_emptied: bool) -> Result<(), ClientError> {
        while let Some((at, dir)) = path.pop() {
            // Another request may just have deleted its object, which gives it its first extended attribute.
            let fresh = if is_prepared(&dir) { self.attr(dir.ino).await? } else { Some(dir) };
            let Some(dir) = fresh else { break };
            if self.is_object(&dir).await? || !(has_emptied || self.info(&dir).await?.is_implied) {
                break;
            }
            match self.vfs.rmdir(CALLER, at.parent, at.name).await {
                Err(ClientError::Refused(_)) => break,
                removed => removed?,
            }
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
            if dir.kind() != FileKind::Directory || is_prepared(&dir) {
                return Ok(false);
            }
            let mut entries = pin!(self.first_entries(dir.ino));
            while let Some(entry) = entries.try_next().await? {
                if entry.kind() != FileKind::Directory || dirs.len() >= REPLACED_MAX {
                    return Ok(false);
                }
                dirs.push(place(dir.ino, &entry.name));
            }
        }
        for at in dirs.into_iter().rev() {
            match or_none(self.vfs.rmdir(CALLER, at.parent, at.name).await) {
                Err(ClientError::Refused(FsErrno::NotEmpty)) => return Ok(false),
                // Another put of the same key was faster.
                Ok(_) | Err(ClientError::Refused(FsErrno::NotDir)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}
