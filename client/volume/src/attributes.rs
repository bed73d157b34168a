//! Modes, owners, times and extended attributes, and how full the volume is. All follow symbolic links.

use crate::{Errno, Error, Result, Volume};
use bytes::Bytes;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb;
use holdfast_vfs::ops::statfs::STATFS_BLOCK_BYTES;
use holdfast_vfs::path::Follow;
use holdfast_vfs::{RequestContext, SetattrRequest};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::SystemTime;

/// Limits and free room, as statfs(2) has them on a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The capacity. Without a limit, a petabyte more than is used.
    pub bytes: u64,
    /// What is left of it.
    pub free_bytes: u64,
    /// How many files and directories there may be.
    pub inodes: u64,
    /// How many more.
    pub free_inodes: u64,
}

fn set_time(time: SystemTime) -> pb::SetTime {
    let nanos = match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(since) => since.as_nanos() as i128,
        Err(before) => -(before.duration().as_nanos() as i128),
    };
    let (sec, nsec) = (nanos.div_euclid(1_000_000_000) as i64, nanos.rem_euclid(1_000_000_000) as u32);
    pb::SetTime { now: false, time: Some(pb::TimeSpec { sec, nsec }) }
}

fn bytes(name: impl AsRef<OsStr>) -> Bytes {
    Bytes::copy_from_slice(name.as_ref().as_bytes())
}

impl Volume {
    /// Sets the permission bits, as chmod(2) does.
    pub async fn set_mode(&self, path: impl AsRef<Path>, mode: u32) -> Result<()> {
        self.set(path.as_ref(), SetattrRequest { mode: Some(mode), ..SetattrRequest::default() }).await
    }

    /// Sets owner and group, as chown(2) does. None leaves one as it is.
    pub async fn set_owner(&self, path: impl AsRef<Path>, uid: Option<u32>, gid: Option<u32>) -> Result<()> {
        self.set(path.as_ref(), SetattrRequest { uid, gid, ..SetattrRequest::default() }).await
    }

    /// Sets the times of the last read and the last change. None leaves one as it is.
    pub async fn set_times(
        &self,
        path: impl AsRef<Path>,
        accessed: Option<SystemTime>,
        modified: Option<SystemTime>,
    ) -> Result<()> {
        let (atime, mtime) = (accessed.map(set_time), modified.map(set_time));
        self.set(path.as_ref(), SetattrRequest { atime, mtime, ..SetattrRequest::default() }).await
    }

    /// Sets both to the present, by the cluster's clock. Whoever may write the file may do that.
    pub async fn touch(&self, path: impl AsRef<Path>) -> Result<()> {
        let now = Some(pb::SetTime { now: true, time: None });
        self.set(path.as_ref(), SetattrRequest { atime: now, mtime: now, ..SetattrRequest::default() }).await
    }

    /// The value of an extended attribute, such as `user.checksum`. None: the file has none of this name.
    pub async fn xattr(&self, path: impl AsRef<Path>, name: impl AsRef<OsStr>) -> Result<Option<Bytes>> {
        let ino = self.ino_of(path.as_ref()).await?;
        match self.vfs().get_xattr(self.caller(), ino, bytes(name)).await.map_err(Error::from) {
            Err(Error::Refused(Errno::NoData)) => Ok(None),
            value => value.map(Some),
        }
    }

    /// The names of all extended attributes.
    pub async fn xattr_names(&self, path: impl AsRef<Path>) -> Result<Vec<OsString>> {
        let list = self.vfs().list_xattr(self.caller(), self.ino_of(path.as_ref()).await?).await?;
        Ok(list
            .split(|byte| *byte == 0)
            .filter(|name| !name.is_empty())
            .map(|name| OsStr::from_bytes(name).into())
            .collect())
    }

    /// Sets an extended attribute.
    pub async fn set_xattr(
        &self,
        path: impl AsRef<Path>,
        name: impl AsRef<OsStr>,
        value: impl Into<Bytes>,
    ) -> Result<()> {
        let ino = self.ino_of(path.as_ref()).await?;
        Ok(self.vfs().set_xattr(RequestContext::NONE, self.caller(), ino, bytes(name), value.into(), 0).await?)
    }

    /// Removes one. ENODATA if the file has none of this name.
    pub async fn remove_xattr(&self, path: impl AsRef<Path>, name: impl AsRef<OsStr>) -> Result<()> {
        let ino = self.ino_of(path.as_ref()).await?;
        Ok(self.vfs().remove_xattr(RequestContext::NONE, self.caller(), ino, bytes(name)).await?)
    }

    /// Of the volume, or of the quota that counts this path if that has less room.
    pub async fn usage(&self, path: impl AsRef<Path>) -> Result<Usage> {
        let found = self.vfs().statfs(RequestContext::NONE, self.caller(), self.ino_of(path.as_ref()).await?).await?;
        let [bytes, free_bytes] = [found.blocks, found.blocks_free].map(|blocks| blocks * STATFS_BLOCK_BYTES);
        Ok(Usage { bytes, free_bytes, inodes: found.inodes, free_inodes: found.inodes_free })
    }

    async fn ino_of(&self, path: &Path) -> Result<Ino> {
        Ok(self.find(path, Follow::All).await?.ino())
    }

    async fn set(&self, path: &Path, set: SetattrRequest) -> Result<()> {
        let ino = self.ino_of(path).await?;
        Ok(self.vfs().setattr(RequestContext::NONE, self.caller(), ino, set).await.map(drop)?)
    }
}
