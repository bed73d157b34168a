//! The calls of the library that take paths: their spelling, and their errors as the system calls have them.

use crate::layers::paths::{Paths, TRIES_MAX};
use crate::{Errno, Error, Metadata, ReadDir, Result, Volume};
use bytes::Bytes;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb::{self, FileKind};
use holdfast_vfs::path::{self, Follow};
use holdfast_vfs::permissions::{R_OK, X_OK};
use holdfast_vfs::{AskedMode, NameInDir, RequestContext};
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

pub(crate) fn bytes(path: &Path) -> &[u8] {
    path.as_os_str().as_bytes()
}

/// Whether the path ends in a way that only a directory can.
pub(crate) fn names_a_dir(path: &Path) -> bool {
    bytes(path).ends_with(b"/") || bytes(path).ends_with(b"/.")
}

/// Repeats a call that has found an inode and then missed it, as the kernel does.
pub(crate) async fn while_stale<T, F: Future<Output = Result<T>>>(call: impl Fn() -> F) -> Result<T> {
    for _ in 1..TRIES_MAX {
        match call().await {
            Err(Error::Refused(Errno::Stale)) => {}
            done => return done,
        }
    }
    call().await
}

impl Volume {
    /// The attributes of a file or directory. Follows symbolic links.
    pub async fn metadata(&self, path: impl AsRef<Path>) -> Result<Metadata> {
        Ok(Metadata::of(&self.find(path.as_ref(), Follow::All).await?))
    }

    /// The same, but of a symbolic link itself.
    pub async fn symlink_metadata(&self, path: impl AsRef<Path>) -> Result<Metadata> {
        Ok(Metadata::of(&self.find(path.as_ref(), Follow::AllButLast).await?))
    }

    /// Lists a directory.
    ///
    /// ```
    /// # holdfast_tests::library::with_volume(async |volume| {
    /// volume.create_dir_all("photos/2026").await?;
    /// volume.write("photos/index", "none yet").await?;
    /// let (mut entries, mut count) = (volume.read_dir("photos").await?, 0);
    /// while let Some(entry) = entries.next_entry().await? {
    ///     println!("{:?} {}", entry.file_type, entry.name.display());
    ///     count += 1;
    /// }
    /// assert_eq!(count, 2);
    /// # Ok(()) });
    /// ```
    pub async fn read_dir(&self, path: impl AsRef<Path>) -> Result<ReadDir> {
        let dir = self.find_dir(&path::names(bytes(path.as_ref()))).await?;
        self.vfs().access(self.caller(), dir, R_OK).await?;
        let may_enter = self.vfs().access(self.caller(), dir, X_OK).await.is_ok();
        Ok(ReadDir::new(self.clone(), dir, may_enter))
    }

    /// Makes a directory, with the mode `0o777` less the [`umask`](crate::Options::umask).
    pub async fn create_dir(&self, path: impl AsRef<Path>) -> Result<()> {
        match self.last_name(path.as_ref()).await {
            Err(Error::Refused(Errno::Inval)) => self.metadata(path).await.and(Err(Errno::Exist.into())),
            at => Ok(self.paths()?.create_dir(at?, self.dir_mode()).await.map(drop)?),
        }
    }

    /// Makes a directory and those above it, as far as they are missing.
    pub async fn create_dir_all(&self, path: impl AsRef<Path>) -> Result<()> {
        let names = path::names(bytes(path.as_ref()));
        self.paths()?.ensure_dirs(self.vfs().root(), &names, Follow::All, self.dir_mode()).await?;
        Ok(())
    }

    /// Removes a name that is not a directory's. Whoever has the file open keeps it until the close.
    pub async fn remove_file(&self, path: impl AsRef<Path>) -> Result<()> {
        let at = self.existing_name(path.as_ref()).await?;
        Ok(self.vfs().unlink(RequestContext::NONE, self.caller(), at, None).await?)
    }

    /// Removes an empty directory.
    pub async fn remove_dir(&self, path: impl AsRef<Path>) -> Result<()> {
        let at = self.existing_name(path.as_ref()).await?;
        Ok(self.paths()?.remove_dir(at).await?)
    }

    /// Removes a directory with all that is in it, or a snapshot. Follows no symbolic link in it.
    pub async fn remove_dir_all(&self, path: impl AsRef<Path>) -> Result<()> {
        let at = self.existing_name(path.as_ref()).await?;
        if self.vfs().lookup(self.caller(), at.parent, at.name.clone()).await?.kind() != FileKind::Directory {
            return Err(Errno::NotDir.into());
        }
        self.paths()?.remove_all(at).await?;
        Ok(())
    }

    /// Gives a file or directory another name, and replaces what has that name. Nobody sees a state in between.
    ///
    /// ```
    /// # holdfast_tests::library::with_volume(async |volume| {
    /// volume.write("checkpoint", "step 1").await?;
    /// volume.write("checkpoint.new", "step 2").await?;
    /// volume.rename("checkpoint.new", "checkpoint").await?;
    /// assert_eq!(volume.read("checkpoint").await?, b"step 2");
    /// # Ok(()) });
    /// ```
    pub async fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
        self.rename_with(from.as_ref(), to.as_ref(), 0).await
    }

    /// The same, but it fails with EEXIST if the name is taken.
    pub async fn rename_new(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
        self.rename_with(from.as_ref(), to.as_ref(), libc::RENAME_NOREPLACE).await
    }

    async fn rename_with(&self, from: &Path, to: &Path, flags: u32) -> Result<()> {
        if names_a_dir(to) && !self.symlink_metadata(from).await?.is_dir() {
            return Err(Errno::NotDir.into());
        }
        let (from, to) = (self.existing_name(from).await?, self.last_name(to).await?);
        Ok(self.paths()?.rename(from, to, flags).await?)
    }

    /// Gives a file one more name.
    pub async fn hard_link(&self, original: impl AsRef<Path>, link: impl AsRef<Path>) -> Result<()> {
        let file = self.find(original.as_ref(), Follow::AllButLast).await?;
        let at = self.last_name(link.as_ref()).await?;
        Ok(self.vfs().link(RequestContext::NONE, self.caller(), file.ino(), at.parent, at.name).await.map(drop)?)
    }

    /// Makes a symbolic link that leads to `target`.
    pub async fn symlink(&self, target: impl AsRef<Path>, link: impl AsRef<Path>) -> Result<()> {
        let (target, at) = (Bytes::copy_from_slice(bytes(target.as_ref())), self.last_name(link.as_ref()).await?);
        Ok(self.vfs().symlink(RequestContext::NONE, self.caller(), at.parent, at.name, target).await.map(drop)?)
    }

    /// Where a symbolic link leads.
    pub async fn read_link(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        let link = self.find(path.as_ref(), Follow::AllButLast).await?;
        Ok(OsString::from_vec(self.vfs().readlink(self.caller(), link.ino()).await?.into()).into())
    }

    /// Copies a directory or file as it is at one moment, without copying its data. `to` must be new, and appears when
    /// the copy is whole. Returns the number of files and directories in it.
    pub async fn clone_tree(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<u64> {
        self.copy_tree(from.as_ref(), to.as_ref(), false).await
    }

    /// The same for a directory, but nobody can change the copy. [`remove_dir_all`](Volume::remove_dir_all) removes it.
    ///
    /// ```
    /// # holdfast_tests::library::with_volume(async |volume| {
    /// volume.create_dir("db").await?;
    /// volume.write("db/table", "old").await?;
    /// volume.snapshot("db", "db-before").await?;
    /// volume.write("db/table", "new").await?;
    /// assert_eq!(volume.read("db-before/table").await?, b"old");
    /// # Ok(()) });
    /// ```
    pub async fn snapshot(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<u64> {
        self.copy_tree(from.as_ref(), to.as_ref(), true).await
    }

    async fn copy_tree(&self, from: &Path, to: &Path, read_only: bool) -> Result<u64> {
        let source = self.find(from, Follow::All).await?;
        let at = self.last_name(to).await?;
        Ok(self.paths()?.clone_tree(source.ino(), at, read_only).await?.count)
    }

    fn paths(&self) -> Result<Paths<'_>> {
        let (vfs, caller) = self.parts()?;
        Ok(Paths::new(vfs, caller))
    }

    fn dir_mode(&self) -> AskedMode {
        AskedMode { mode: 0o777, umask: self.umask() }
    }

    pub(crate) async fn find(&self, path: &Path, follow: Follow) -> Result<pb::Attr> {
        let names = path::names(bytes(path));
        let found = self.paths()?.find(self.vfs().root(), &names, follow).await?;
        if names_a_dir(path) && found.kind() != FileKind::Directory { Err(Errno::NotDir.into()) } else { Ok(found) }
    }

    async fn find_dir(&self, names: &[Bytes]) -> Result<Ino> {
        Ok(self.paths()?.find_dir(self.vfs().root(), names, Follow::All).await?)
    }

    /// The last name of a path, with its directory.
    ///
    /// # Errors
    /// EINVAL: the path is the root, or ends in `.` or `..`. Nobody means to remove or replace those.
    pub(crate) async fn last_name(&self, path: &Path) -> Result<NameInDir> {
        let last = bytes(path).rsplit(|byte| *byte == b'/').find(|name| !name.is_empty());
        let mut names = path::names(bytes(path));
        let name = names.pop().filter(|_| !matches!(last, Some(b"." | b".."))).ok_or(Errno::Inval)?;
        Ok(NameInDir { parent: self.find_dir(&names).await?, name })
    }

    /// The same for a name that goes away: with a slash behind it, it must be a directory's.
    async fn existing_name(&self, path: &Path) -> Result<NameInDir> {
        if names_a_dir(path) {
            self.find(path, Follow::AllButLast).await?;
        }
        self.last_name(path).await
    }
}
