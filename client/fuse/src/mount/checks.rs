//! The checks before a mount: this process can use FUSE, and the directory is free. A dead mount there is detached.

use super::automount;
use super::table::{MountEntry, find, is_dead_mount, read, resolve};
use super::turn::{self, Turn};
use crate::control;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use std::fs::OpenOptions;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Whether the process of a mount has ended. Waits until the mount answers otherwise.
pub fn is_dead(dir: &Path) -> bool {
    control::ask_mount(dir, control::DAEMON_XATTR).is_err_and(|error| is_dead_mount(&error))
}

fn is_ours(dir: &Path) -> Result<bool, ClientError> {
    Ok(find(&read()?, &resolve(dir)?).is_some_and(MountEntry::is_holdfast))
}

/// Detaches the mount on a directory if its process has ended.
///
/// # Errors
/// Failed, naming the command that detaches it.
pub fn take_away_if_dead(dir: &Path) -> Result<(), ClientError> {
    if is_dead(dir) && is_ours(dir)? { take_away_dead(dir) } else { Ok(()) }
}

/// Detaches a mount whose process was killed. Such a mount stays in the table, and answers ENOTCONN.
fn take_away_dead(dir: &Path) -> Result<(), ClientError> {
    let resolved = resolve(dir)?;
    let _turn = turn::take(&resolved);
    // Another process may have detached it, and mounted anew.
    if !is_dead(dir) && !std::fs::metadata(dir).is_err_and(|error| is_dead_mount(&error)) {
        return Ok(());
    }
    super::detach(&resolved).map_err(|error| {
        let shown = dir.printable();
        ClientError::Failed(format!("cannot detach the dead mount {shown}: {error}; run `umount -l {shown}` as root"))
    })
}

/// The absolute path of a directory on which a volume can be mounted. Detaches a dead mount there first.
///
/// # Errors
/// Failed: the directory is missing, no directory, or in use. The message says what to do.
pub fn check_mount_point(dir: &Path) -> Result<PathBuf, ClientError> {
    let shown = dir.printable();
    let refuse = |why: String| Err(ClientError::Failed(why));
    match std::fs::metadata(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return refuse(format!("mount point {shown} does not exist: create it with `mkdir -p {shown}`"));
        }
        Err(error) if error.raw_os_error() == Some(libc::ENOTCONN) && is_ours(dir)? => {
            take_away_dead(dir)?;
            return check_mount_point(dir);
        }
        Err(error) => return refuse(format!("mount point {shown}: {error}")),
        Ok(metadata) if !metadata.is_dir() => return refuse(format!("mount point {shown} is not a directory")),
        Ok(_) => {}
    }
    let resolved = resolve(dir)?;
    if automount::manages(&resolved) {
        // Unless the automounter has started this process, the first open triggers its mount. That must happen before
        // the check, or the volume would be mounted twice.
        if let Err(error) = std::fs::File::open(&resolved) {
            tracing::debug!(%error, "cannot open the mount point");
        }
    }
    check_free(dir, &resolved).map(|()| resolved)
}

/// Checks again that nothing is mounted on a result of `check_mount_point`. That stays so while the turn lives.
///
/// # Errors
/// Failed: another mount was faster.
pub fn reserve(dir: &Path) -> Result<Turn, ClientError> {
    let turn = turn::take(dir);
    check_free(dir, dir).map(|()| turn)
}

fn check_free(dir: &Path, resolved: &Path) -> Result<(), ClientError> {
    let shown = dir.printable();
    let refuse = |why: String| Err(ClientError::Failed(why));
    match find(&read()?, resolved).filter(|entry| !automount::is_trigger(entry)) {
        Some(entry) if entry.is_holdfast() => refuse(format!(
            "{shown} is already a holdfast mount of {}: unmount it with `holdfast umount {shown}`",
            entry.source
        )),
        Some(entry) if resolved.as_os_str().as_bytes() != b"/" => {
            refuse(format!("mount point {shown} is busy: {} ({}) is mounted there", entry.source, entry.kind))
        }
        _ => Ok(()),
    }
}

/// Checks that this process can use FUSE.
///
/// # Errors
/// Failed, naming the command that installs what is missing.
pub fn check_fuse() -> Result<(), ClientError> {
    if !Path::new("/dev/fuse").exists() {
        return Err(ClientError::Failed(
            "/dev/fuse is missing: load it with `modprobe fuse` (in a container: start it with \
             --device /dev/fuse --cap-add SYS_ADMIN)"
                .into(),
        ));
    }
    if let Err(error) = OpenOptions::new().read(true).write(true).open("/dev/fuse") {
        return Err(ClientError::Failed(format!(
            "/dev/fuse: {error}: mount as root, or allow all users to mount with `chmod 666 /dev/fuse`"
        )));
    }
    // Root can mount directly. Other users need the helper, which is set-user-ID root.
    if nix::unistd::geteuid().is_root() || has_program("fusermount3") {
        return Ok(());
    }
    Err(ClientError::Failed("fusermount3 is missing: install it with `apt-get install fuse3`".into()))
}

fn has_program(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(name).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_that_is_missing_or_a_file_is_named() {
        let missing = check_mount_point(Path::new("/nonexistent/mnt")).expect_err("missing").to_string();
        assert!(missing.contains("mkdir -p /nonexistent/mnt"), "{missing}");
        let file = check_mount_point(Path::new("/proc/version")).expect_err("a file").to_string();
        assert!(file.contains("not a directory"), "{file}");
        let busy = check_mount_point(Path::new("/proc")).expect_err("busy").to_string();
        assert!(busy.contains("busy") && busy.contains("proc"), "{busy}");
    }
}
