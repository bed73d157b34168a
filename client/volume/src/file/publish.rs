//! Files that get their name when they are whole. If the process dies before, nothing is left of them.

use super::File;
use crate::{Errno, Error, Result, Volume};
use bytes::Bytes;
use holdfast_common::random;
use holdfast_vfs::path::Follow;
use holdfast_vfs::{Access, AskedMode, NameInDir};
use std::path::Path;

impl Volume {
    /// Makes a file without a name, for reading and writing. It takes its group and ACL from the directory `dir`.
    pub async fn create_unnamed(&self, dir: impl AsRef<Path>) -> Result<File> {
        self.unnamed_in(self.find(dir.as_ref(), Follow::All).await?.ino).await
    }

    /// As [`write`](Volume::write), but others see the old file or the whole new one.
    ///
    /// ```
    /// # holdfast_tests::library::with_volume(async |volume| {
    /// volume.publish("manifest", "segments 1 to 7").await?;
    /// volume.publish("manifest", "segments 1 to 8").await?;
    /// assert_eq!(volume.read("manifest").await?, b"segments 1 to 8");
    /// # Ok(()) });
    /// ```
    pub async fn publish(&self, path: impl AsRef<Path>, data: impl Into<Bytes>) -> Result<()> {
        let file = self.unnamed_in(self.last_name(path.as_ref()).await?.parent).await?;
        let published = async {
            file.write_at(0, data).await?;
            file.publish(path).await
        }
        .await;
        published.and(file.close().await)
    }

    async fn unnamed_in(&self, dir: u64) -> Result<File> {
        let ((vfs, caller), mode) = (self.parts()?, AskedMode { mode: 0o666, umask: self.umask() });
        let (attr, opened) = vfs.tmpfile(caller, dir, mode, libc::O_RDWR).await?;
        Ok(File::new(self, attr.ino, opened.fh, Access::of_flags(libc::O_RDWR)))
    }
}

impl File {
    /// Saves the data, and gives a file of [`Volume::create_unnamed`] its name. EEXIST if that is taken.
    pub async fn publish_new(&self, path: impl AsRef<Path>) -> Result<()> {
        self.link(self.open.volume.last_name(path.as_ref()).await?).await
    }

    /// The same, but it replaces a file with that name. For that, it is called `.holdfast-RANDOM` for a moment.
    pub async fn publish(&self, path: impl AsRef<Path>) -> Result<()> {
        let (volume, at) = (&self.open.volume, self.open.volume.last_name(path.as_ref()).await?);
        match self.link(at.clone()).await {
            Err(Error::Refused(Errno::Exist)) => {}
            linked => return linked,
        }
        let beside = NameInDir { parent: at.parent, name: format!(".holdfast-{:016x}", random::number()).into() };
        self.link(beside.clone()).await?;
        let renamed = volume.vfs().rename(volume.caller(), beside.clone(), at, 0).await;
        if renamed.is_err() {
            // The first error says more.
            let _ = volume.vfs().unlink(volume.caller(), beside.parent, beside.name).await;
        }
        Ok(renamed?)
    }

    async fn link(&self, at: NameInDir) -> Result<()> {
        self.stream.written(&self.open).await?;
        let (vfs, caller) = self.open.volume.parts()?;
        Ok(vfs.link(caller, self.open.ino, at.parent, at.name).await.map(drop)?)
    }
}
