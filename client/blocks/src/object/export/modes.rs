//! Gives the files in a target directory their owners and modes. Its folders may then belong to other users, who could
//! put a symbolic link in the place of a name. So each change goes through descriptors, and follows no link.

use crate::object::permissions::Permissions;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// An open folder of the target.
pub struct Folder(File);

impl Folder {
    /// `folder`: a key that ends with a slash, or "" for the top.
    pub fn open(top: &Path, folder: &str) -> io::Result<Folder> {
        let top = File::options().read(true).custom_flags(libc::O_PATH | libc::O_DIRECTORY).open(top)?;
        folder.split_terminator('/').try_fold(Folder(top), |above, name| above.enter(name))
    }

    /// The folder that has a key, and the key's name there.
    pub fn above<'a>(top: &Path, key: &'a str) -> io::Result<(Folder, &'a str)> {
        let path = key.trim_end_matches('/');
        let (folder, name) = path.split_at(path.rfind('/').map_or(0, |at| at + 1));
        Ok((Folder::open(top, folder)?, name))
    }

    pub fn enter(&self, name: &str) -> io::Result<Folder> {
        let flags = libc::O_PATH | libc::O_DIRECTORY | libc::O_NOFOLLOW;
        File::options().read(true).custom_flags(flags).open(self.path(name)).map(Folder)
    }

    /// A file or folder in it. A FIFO in its place does not block.
    pub fn entry(&self, name: &str) -> io::Result<File> {
        File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(self.path(name))
    }

    /// Valid while the folder is open.
    pub fn path(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.0.as_raw_fd()).into()
    }
}

pub fn of(meta: &Metadata) -> Permissions {
    Permissions { uid: meta.uid(), gid: meta.gid(), mode: meta.mode() & 0o7777 }
}

/// Sets the owner and the group as far as this process may, and then the mode.
pub fn set(file: &File, wanted: Permissions) -> io::Result<()> {
    let mut meta = file.metadata()?;
    if (meta.uid(), meta.gid()) != (wanted.uid, wanted.gid) {
        // The mode makes up for a refusal.
        let _ = fchown(file, Some(wanted.uid), Some(wanted.gid)).or_else(|_| fchown(file, None, Some(wanted.gid)));
        meta = file.metadata()?;
    }
    let (allowed, of_owner) = if meta.is_dir() { (0o3777, 0o700) } else { (0o777, 0o600) };
    let mut mode = wanted.with_group(meta.gid()).mode & allowed;
    // Only root could write the next export without these.
    if meta.uid() != wanted.uid || !nix::unistd::geteuid().is_root() {
        mode |= of_owner;
    }
    set_mode(file, &meta, mode)
}

/// For a folder that no export has made. It keeps its owner, and only loses permissions.
pub fn narrow(file: &File, wanted: Permissions) -> io::Result<()> {
    let meta = file.metadata()?;
    let own = of(&meta);
    set_mode(file, &meta, own.behind(&[wanted]).mode)
}

/// A filesystem without modes is good enough for what everybody may read.
fn set_mode(file: &File, meta: &Metadata, mode: u32) -> io::Result<()> {
    if of(meta).mode == mode {
        return Ok(());
    }
    match file.set_permissions(PermissionsExt::from_mode(mode)) {
        Err(error) if meta.mode() & !mode & 0o044 != 0 => {
            let why = format!("cannot set the mode {mode:o}, which keeps it private ({error}): choose another target");
            Err(io::Error::new(error.kind(), why))
        }
        _ => Ok(()),
    }
}
