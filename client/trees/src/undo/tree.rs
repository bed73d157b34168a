//! The tree that `undo` changes. Root may run it where others write, so no path here follows a symbolic link or leaves
//! the mount.

use crate::diff::names::open_in;
use nix::fcntl::OFlag;
use rustix::fs::{AtFlags, StatxFlags, statx};
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Each waits for the store or the cluster most of the time.
const THREADS_MAX: usize = 16;

/// As Linux.
const LINKS_MAX: usize = 40;

/// A path without symbolic links in its directories. It need not exist.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    let is_dir = fs::symlink_metadata(path).is_ok_and(|about| about.is_dir());
    let Some(name) = path.file_name().filter(|_| !is_dir) else { return path.canonicalize() };
    let above = path.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok(above.canonicalize()?.join(name))
}

/// As `resolve`, but a symbolic link stands for its target, which need not exist either.
pub fn dereference(path: &Path) -> io::Result<PathBuf> {
    let mut path = resolve(path)?;
    for _ in 0..LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else { return Ok(path) };
        path.pop();
        path = resolve(&path.join(target))?;
    }
    Err(io::Error::from_raw_os_error(libc::ELOOP))
}

/// Tells mounts apart, also bind mounts of one filesystem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MountId {
    device: (u32, u32),
    /// 0 before Linux 5.8.
    id: u64,
}

impl MountId {
    pub fn of(file: &File) -> io::Result<MountId> {
        let about = statx(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::MNT_ID)?;
        Ok(MountId { device: (about.stx_dev_major, about.stx_dev_minor), id: about.stx_mnt_id })
    }
}

/// Opens a directory for its name alone, which needs no permission to read it.
pub fn open_path(dir: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_PATH | libc::O_DIRECTORY | libc::O_NOFOLLOW).open(dir)
}

pub struct Tree {
    /// The directory of the top, or the top itself if that is a mount point.
    base: File,
    /// The name of the top there.
    name: OsString,
    pub mount: MountId,
}

/// An inode that stays the same one, whatever becomes of its name.
pub struct Pinned(File);

impl Pinned {
    pub fn of(dir: &File, name: &OsStr) -> io::Result<Pinned> {
        open_in(dir, name.as_bytes(), OFlag::O_PATH).map(Pinned)
    }

    /// It leads to the inode itself, also to a symbolic link.
    pub fn path(&self) -> PathBuf {
        path_of(&self.0)
    }

    /// Opens a regular file or a directory for reading.
    pub fn read(&self) -> io::Result<File> {
        File::options().read(true).custom_flags(libc::O_NONBLOCK).open(self.path())
    }

    pub fn metadata(&self) -> io::Result<Metadata> {
        self.0.metadata()
    }

    /// # Errors
    /// It is another inode than the one that was compared.
    pub fn expect(self, ino: u64) -> io::Result<Pinned> {
        if self.metadata()?.ino() == ino { Ok(self) } else { Err(replaced()) }
    }
}

pub fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// The error for a file that another program has changed during the run.
#[derive(Debug)]
pub struct Changed;

impl fmt::Display for Changed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("it has changed while undo was running, and stays as it is")
    }
}

impl std::error::Error for Changed {}

pub fn replaced() -> io::Error {
    io::Error::other("another program has replaced it or its directory meanwhile")
}

impl Tree {
    /// `top` comes from `resolve`.
    pub fn open(top: &Path) -> io::Result<Tree> {
        let mut base = open_path(top.parent().unwrap_or(top))?;
        let mut name = top.file_name().unwrap_or(OsStr::new(".")).to_owned();
        if let Ok(dir) = open_path(top)
            && MountId::of(&dir)? != MountId::of(&base)?
        {
            base = dir;
            name = ".".into();
        }
        Ok(Tree { mount: MountId::of(&base)?, base, name })
    }

    fn check_mount(&self, file: &File) -> io::Result<()> {
        if MountId::of(file)? == self.mount { Ok(()) } else { Err(ErrorKind::CrossesDevices.into()) }
    }

    /// The directory of a path below the top, and its name there. The empty path is the top.
    pub fn place<'a>(&'a self, path: &'a Path) -> io::Result<(File, &'a OsStr)> {
        let mut dir = self.base.try_clone()?;
        let mut name = self.name.as_os_str();
        for next in path {
            dir = open_in(&dir, name.as_bytes(), OFlag::O_PATH | OFlag::O_DIRECTORY)?;
            name = next;
        }
        self.check_mount(&dir)?;
        Ok((dir, name))
    }

    pub fn pin(&self, path: &Path) -> io::Result<Pinned> {
        let (dir, name) = self.place(path)?;
        let pinned = Pinned::of(&dir, name)?;
        self.check_mount(&pinned.0)?;
        Ok(pinned)
    }

    /// Opens a regular file or a directory for reading. The access time stays, if the user may ask for that.
    pub fn read(&self, path: &Path) -> io::Result<File> {
        let (dir, name) = self.place(path)?;
        open_in(&dir, name.as_bytes(), OFlag::O_NOATIME).or_else(|_| open_in(&dir, name.as_bytes(), OFlag::empty()))
    }
}

/// The result of `work` for each item, in order.
pub fn in_parallel<T: Sync, R: Send>(items: &[T], work: &(dyn Fn(&T) -> R + Sync)) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let take = || Some(next.fetch_add(1, Relaxed)).filter(|at| *at < items.len());
    let share = || std::iter::from_fn(take).map(|at| (at, work(&items[at]))).collect::<Vec<_>>();
    let mut results = std::thread::scope(|scope| {
        let helpers: Vec<_> = (1..items.len().min(THREADS_MAX)).map(|_| scope.spawn(share)).collect();
        let mut results = share();
        for helper in helpers {
            results.extend(helper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    });
    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}
