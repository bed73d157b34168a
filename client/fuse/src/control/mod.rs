//! Control: how a command talks to a mount.
//!
//! One ioctl on an open file or directory carries every request of proto/control.proto. Commands such as `umount` and
//! `remount` read extended attributes instead. They must work while the cluster is unreachable, where an open would
//! wait, and with a mount of an older release.

mod call;
pub(crate) mod pages;
pub(crate) mod requests;
mod walk;
mod watchers;

pub(crate) use call::{IOCTL, PERMIT_XATTR};
pub use call::{REQUEST_BYTES_MAX, call, call_with_source, is_too_old};
pub use requests::Request;
pub use walk::Walk;
pub(crate) use watchers::EVENT_XATTR;
pub use watchers::WatchedName;

use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Extended attribute of the mounted directory: the process id of the mount's daemon. The kernel checks no permission
/// for names that begin with "system.", so it does not ask the cluster for attributes first.
pub const DAEMON_XATTR: &CStr = c"system.holdfast.daemon";

/// Extended attribute of the mounted directory: the process id of its keeper.
pub const KEEPER_XATTR: &CStr = c"system.holdfast.keeper";

/// Extended attribute of the mounted directory: the totals of the mount's metrics, as `metrics::totals` writes them.
pub const TOTALS_XATTR: &CStr = c"system.holdfast.totals";

/// Largest value of an extended attribute, bytes (XATTR_SIZE_MAX of linux/limits.h).
const XATTR_BYTES_MAX: usize = 64 << 10;

/// Asks a mount for the value of DAEMON_XATTR, KEEPER_XATTR or TOTALS_XATTR.
///
/// # Errors
/// EOPNOTSUPP: not a Holdfast mount.
pub fn ask_mount(dir: &Path, attribute: &CStr) -> io::Result<String> {
    let path = CString::new(dir.as_os_str().as_bytes())?;
    let mut value = vec![0u8; XATTR_BYTES_MAX];
    // SAFETY: both strings end with a zero, and the kernel writes at most the length of `value`.
    let len = unsafe { libc::getxattr(path.as_ptr(), attribute.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
    let len = usize::try_from(len).map_err(|_| io::Error::last_os_error())?;
    Ok(String::from_utf8_lossy(&value[..len]).into_owned())
}
