//! Reads a file that has a key. One that every user can read is refused, unless that would stop a running service.

use crate::credentials::secret;
use crate::files::text_file;
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Once;

const OPEN: &str = "every user of this machine can read it: close it with `chmod o-rwx`";
const INLINE: &str = "that is a secret, and no file name: write it into a file, and name that file";

/// The text of the file, as `text_file::read` gives it.
///
/// # Errors
/// Also if all users can read it. The caller names the file, by `secret::shown`.
pub fn read(path: &Path) -> io::Result<String> {
    text_file::read_by(path, |path| {
        match fs::metadata(path) {
            Ok(file) if is_open(path, &file) && !is_of_container(path) => close_or_refuse(path, &file)?,
            Err(_) if secret::is_in(path) => return Err(io::Error::new(io::ErrorKind::InvalidInput, INLINE)),
            Ok(_) | Err(_) => {}
        }
        text_file::read_from_disk(path)
    })
}

/// Other users need the right to read the file, and to search each directory above it. A pipe has no such path.
fn is_open(path: &Path, file: &Metadata) -> bool {
    let is_searchable = |dir: &Path| fs::metadata(dir).is_ok_and(|dir| dir.mode() & 0o001 != 0);
    let is_reachable = || path.canonicalize().is_ok_and(|real| real.ancestors().skip(1).all(is_searchable));
    file.is_file() && file.mode() & 0o004 != 0 && is_reachable()
}

/// Kubernetes and Docker mount a secret read-only, with the mode 644 or 444. Only its container sees it.
fn is_of_container(path: &Path) -> bool {
    // The kubelet keeps the files of a Secret in a directory such as `..2026_12_01`, with the link `..data` beside it.
    let is_projected = |real: &Path| real.ancestors().any(|dir| dir.join("..data").is_symlink());
    path.canonicalize().is_ok_and(|real| is_projected(&real)) || is_on_read_only_tmpfs(path)
}

fn is_on_read_only_tmpfs(path: &Path) -> bool {
    let Ok(path) = std::ffi::CString::new(path.as_os_str().as_bytes()) else { return false };
    // SAFETY: both structs are plain numbers, and all pointers outlive the calls.
    unsafe {
        let mut kind: libc::statfs = std::mem::zeroed();
        let mut mount: libc::statvfs = std::mem::zeroed();
        libc::statfs(path.as_ptr(), &mut kind) == 0
            && libc::statvfs(path.as_ptr(), &mut mount) == 0
            && i128::from(kind.f_type) == i128::from(libc::TMPFS_MAGIC)
            && mount.f_flag & libc::ST_RDONLY != 0
    }
}

/// A unit is restarted by upgrades and reboots, where a refusal would be an outage. So it closes the file itself.
fn close_or_refuse(path: &Path, file: &Metadata) -> io::Result<()> {
    static TOLD: Once = Once::new();
    // The shells of a desktop inherit the variable, but they have a terminal.
    let is_unit = std::env::var_os("INVOCATION_ID").is_some() && File::open("/dev/tty").is_err();
    if !is_unit {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, OPEN));
    }
    let remark = |what: String| crate::logging::journal::print_error(&format!("{}: {what}", path.display()));
    match fs::set_permissions(path, Permissions::from_mode(file.mode() & 0o770)) {
        Ok(()) => remark("every user of this machine could read this key, so it was closed to them".to_owned()),
        Err(error) => TOLD.call_once(|| remark(format!("{OPEN} (this unit cannot: {error})"))),
    }
    Ok(())
}
