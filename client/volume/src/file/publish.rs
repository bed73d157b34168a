//! Files that get their name when they are whole. If the process dies before, nothing is left of them.

use super::{File, Open};
use crate::{Errno, Error, Result, Volume};
use bytes::Bytes;
use holdfast_common::random;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::xattr::{ACL_ACCESS, mark};
use holdfast_vfs::path::Follow;
use holdfast_vfs::permissions::W_OK;
use holdfast_vfs::{Access, AskedMode, NameInDir, RequestContext, SetattrRequest};
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

const TEMPORARY: &str = ".holdfast-";

/// Whether `File::publish` makes names like this one.
pub(crate) fn is_temporary(name: &[u8]) -> bool {
    name.strip_prefix(TEMPORARY.as_bytes())
        .is_some_and(|rest| rest.len() == 16 && rest.iter().all(u8::is_ascii_hexdigit))
}

impl Volume {
    /// Makes a file without a name, for reading and writing. It takes its group and ACL from the directory `dir`.
    pub async fn create_unnamed(&self, dir: impl AsRef<Path>) -> Result<File> {
        self.unnamed_in(self.find(dir.as_ref(), Follow::All).await?.ino()).await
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

    async fn unnamed_in(&self, dir: Ino) -> Result<File> {
        let ((vfs, caller), mode) = (self.parts()?, AskedMode { mode: 0o666, umask: self.umask() });
        let (attr, opened) = vfs.tmpfile(RequestContext::NONE, caller.into(), dir, mode, libc::O_RDWR).await?;
        let file = File::new(self, attr.ino(), opened.fh, Access::of_flags(libc::O_RDWR));
        file.open.is_unnamed.store(true, SeqCst);
        Ok(file)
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
        let beside = NameInDir { parent: at.parent, name: format!("{TEMPORARY}{:016x}", random::number()).into() };
        let open = self.open.clone();
        // In a task, or a caller that gives up would leave the temporary name behind.
        let replacing = volume.spawn(async move {
            let (vfs, caller) = (open.volume.vfs(), open.volume.caller());
            open.link(beside.clone()).await?;
            let renamed = vfs.rename(RequestContext::NONE, caller, beside.clone(), at, 0, None).await;
            if renamed.is_err() {
                // The first error says more.
                let _ = vfs.unlink(RequestContext::NONE, caller, beside, None).await;
            }
            Ok(renamed?)
        });
        replacing?.await.unwrap_or(Err(Error::Closed))
    }

    /// Takes the permission bits and the ACL of the file that this one will replace. It also takes its group and its
    /// owner, as far as this user may give them away.
    ///
    /// # Errors
    /// EACCES: this user may not write to that file.
    pub async fn take_rights_of(&self, path: impl AsRef<Path>) -> Result<()> {
        let ((vfs, caller), ino) = (self.open.volume.parts()?, self.open.ino);
        let (old, new) = (self.open.volume.find(path.as_ref(), Follow::All).await?, self.metadata().await?);
        vfs.access(caller, old.ino(), W_OK).await?;
        if old.mode & 0o777 != new.mode {
            vfs.setattr(
                RequestContext::NONE,
                caller,
                ino,
                SetattrRequest { mode: Some(old.mode & 0o777), ..Default::default() },
            )
            .await?;
        }
        if old.xattrs & mark::ACL_ACCESS != 0 {
            let acl = vfs.get_xattr(caller, old.ino(), ACL_ACCESS.into()).await?;
            vfs.set_xattr(RequestContext::NONE, caller, ino, ACL_ACCESS.into(), acl, 0).await?;
        }
        let group = (old.gid != new.gid).then(|| SetattrRequest { gid: Some(old.gid), ..Default::default() });
        let owner = (old.uid != new.uid).then(|| SetattrRequest { uid: Some(old.uid), ..Default::default() });
        for set in group.into_iter().chain(owner) {
            match vfs.setattr(RequestContext::NONE, caller, ino, set).await.map_err(Error::from) {
                Ok(_) | Err(Error::Refused(Errno::Perm)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn link(&self, at: NameInDir) -> Result<()> {
        self.stream.written(&self.open).await?;
        self.open.volume.parts()?;
        self.open.link(at).await
    }
}

impl Open {
    async fn link(&self, at: NameInDir) -> Result<()> {
        self.volume.vfs().link(RequestContext::NONE, self.volume.caller(), self.ino, at.parent, at.name).await?;
        self.is_unnamed.store(false, SeqCst);
        Ok(())
    }
}
