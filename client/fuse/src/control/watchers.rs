//! Tells inotify's watchers of a name that a request has added or removed.
//!
//! The kernel makes events only for its own system calls, and FUSE cannot send any. So the command sets an extended
//! attribute that the mount ignores. The kernel reports that as IN_ATTRIB with the name, also after its removal.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Extended attribute of any inode. Setting it changes nothing, and needs no permission.
pub(crate) const EVENT_XATTR: &CStr = c"system.holdfast.event";

/// A name whose watchers can be told. None: it could not be opened.
#[derive(Debug)]
pub struct WatchedName(Option<File>);

impl WatchedName {
    /// Call it while the name exists. It follows no symbolic link at the end of the path.
    pub fn at(path: &Path) -> WatchedName {
        WatchedName(File::options().read(true).custom_flags(libc::O_PATH | libc::O_NOFOLLOW).open(path).ok())
    }

    /// A failure is ignored, because the change itself is done.
    pub fn send_event(self) {
        let Some(file) = &self.0 else { return };
        // fsetxattr(2) refuses a descriptor with O_PATH.
        let Ok(path) = CString::new(format!("/proc/self/fd/{}", file.as_raw_fd())) else { return };
        // SAFETY: both strings end with a zero, and the value is empty.
        unsafe { libc::setxattr(path.as_ptr(), EVENT_XATTR.as_ptr(), c"".as_ptr().cast(), 0, 0) };
    }
}
