//! Finds the root of the mount, wherever it is mounted by now.
//!
//! Invariant: the root is open only while the agent uses a file, because its descriptor would delay an unmount.

use super::{Purpose, c_string, calls, open_apart};
use holdfast_vfs::Device;
use nix::errno::Errno;
use parking_lot::Mutex;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// Gives the directories on which a device is mounted.
type ListDirs = fn(Device) -> Vec<PathBuf>;

pub(crate) struct RootFinder {
    /// `/dev/fuse`
    fuse: Arc<OwnedFd>,
    device: Device,
    /// The kernel has refused a private mount. A security module might log each further attempt.
    is_refused: AtomicBool,
    list_dirs: ListDirs,
    /// Where the mount was last seen.
    dir: Mutex<PathBuf>,
    current: Mutex<Weak<OwnedFd>>,
}

impl RootFinder {
    pub fn new(fuse: Arc<OwnedFd>, device: Device, dir: &Path, list_dirs: ListDirs) -> RootFinder {
        let dir = Mutex::new(dir.to_owned());
        RootFinder { fuse, device, is_refused: AtomicBool::new(false), list_dirs, dir, current: Mutex::default() }
    }

    /// Blocks. A bind mount may give a directory below the root, which serves as well.
    pub(super) fn open(&self) -> Result<Arc<OwnedFd>, Errno> {
        let mut current = self.current.lock();
        if let Some(root) = current.upgrade() {
            return Ok(root);
        }
        let root = Arc::new(self.mount_privately().or_else(|_| self.open_mount_point())?);
        *current = Arc::downgrade(&root);
        Ok(root)
    }

    fn mount_privately(&self) -> Result<OwnedFd, Errno> {
        if self.is_refused.load(Relaxed) {
            return Err(Errno::EPERM);
        }
        let fuse = self.fuse.as_raw_fd();
        let number = c_string(fuse.to_string());
        open_apart(Purpose::Other, Some(fuse), &|| calls::mount_privately(&number)).inspect_err(|errno| {
            let is_lasting = matches!(errno, Errno::EPERM | Errno::EACCES | Errno::ENOSYS | Errno::EINVAL);
            self.is_refused.store(is_lasting, Relaxed);
        })
    }

    fn open_mount_point(&self) -> Result<OwnedFd, Errno> {
        let mut last = self.dir.lock();
        match self.open_directory(&last) {
            Err(Errno::EMFILE) => return Err(Errno::EMFILE),
            Err(_) => {}
            found => return found,
        }
        for dir in (self.list_dirs)(self.device) {
            if let Ok(root) = self.open_directory(&dir) {
                *last = dir;
                return Ok(root);
            }
        }
        Err(Errno::EXDEV)
    }

    fn open_directory(&self, dir: &Path) -> Result<OwnedFd, Errno> {
        let path = c_string(dir.as_os_str().as_bytes());
        open_apart(Purpose::Other, None, &|| calls::open_mount_point(&path, self.device))
    }
}
