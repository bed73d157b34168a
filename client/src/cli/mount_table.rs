//! The mount table (/proc/self/mountinfo), and the checks before a mount.

use holdfast_common::error::ClientError;
use holdfast_fuse::control;
use holdfast_fuse::mount::{self, SUBTYPE};
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// The fields that we need of one line of mountinfo, see proc(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountEntry {
    pub device: (u32, u32),
    /// The directory of the filesystem that is mounted.
    pub root: PathBuf,
    pub dir: PathBuf,
    pub kind: String,
    pub source: String,
    /// The user who has made a FUSE mount. Else 0.
    pub owner: u32,
}

impl MountEntry {
    pub fn is_holdfast(&self) -> bool {
        self.kind.strip_prefix("fuse.") == Some(SUBTYPE)
    }

    /// `36 35 98:0 /root /dir rw,noatime shared:1 - ext3 /dev/root rw`
    fn parse(line: &str) -> Option<MountEntry> {
        let (left, right) = line.split_once(" - ")?;
        let mut fields = left.split(' ').skip(2);
        let (major, minor) = fields.next()?.split_once(':')?;
        let (root, dir) = (PathBuf::from(unescape(fields.next()?)), PathBuf::from(unescape(fields.next()?)));
        let mut fields = right.split(' ');
        let kind = fields.next()?.to_owned();
        let source = unescape(fields.next()?).to_string_lossy().into_owned();
        let mut options = fields.next().unwrap_or_default().split(',');
        let owner = options.find_map(|option| option.strip_prefix("user_id=")?.parse().ok()).unwrap_or(0);
        Some(MountEntry { device: (major.parse().ok()?, minor.parse().ok()?), root, dir, kind, source, owner })
    }
}

/// Decodes `\040` and the like, which stand for bytes that would break the line.
fn unescape(field: &str) -> OsString {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field.as_bytes();
    while let Some((&byte, tail)) = rest.split_first() {
        let octal = tail.get(..3).filter(|_| byte == b'\\').and_then(|code| std::str::from_utf8(code).ok());
        match octal.and_then(|code| u8::from_str_radix(code, 8).ok()) {
            Some(decoded) => {
                bytes.push(decoded);
                rest = &tail[3..];
            }
            None => {
                bytes.push(byte);
                rest = tail;
            }
        }
    }
    OsString::from_vec(bytes)
}

/// All mounts, oldest first.
///
/// # Errors
/// Failed, if /proc cannot be read.
pub fn read() -> Result<Vec<MountEntry>, ClientError> {
    read_of("self").map_err(|error| ClientError::Failed(format!("cannot read /proc/self/mountinfo: {error}")))
}

fn read_of(process: &str) -> std::io::Result<Vec<MountEntry>> {
    let text = std::fs::read(format!("/proc/{process}/mountinfo"))?;
    Ok(String::from_utf8_lossy(&text).lines().filter_map(MountEntry::parse).collect())
}

/// Processes that have the filesystem in their mount namespaces.
pub fn users_of(device: (u32, u32)) -> impl Iterator<Item = u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten();
    let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    // The link ns/mnt would tell which processes share a table. But reading it may wait for a process that hangs.
    pids.filter(move |pid: &u32| {
        read_of(&pid.to_string()).is_ok_and(|table| table.iter().any(|entry| entry.device == device))
    })
}

/// The topmost mount on exactly this directory.
pub fn find<'a>(table: &'a [MountEntry], dir: &Path) -> Option<&'a MountEntry> {
    table.iter().rev().find(|entry| entry.dir == dir)
}

/// The absolute path without symbolic links. Works for a dead mount point too: then only its parents are resolved.
///
/// # Errors
/// Failed, naming the path.
pub fn resolve(dir: &Path) -> Result<PathBuf, ClientError> {
    let unresolved = |error: std::io::Error| ClientError::Failed(format!("{}: {error}", dir.display()));
    match dir.canonicalize() {
        Ok(resolved) => Ok(resolved),
        Err(error) if is_dead_mount(&error) => {
            let absolute = std::path::absolute(dir).map_err(unresolved)?;
            match (absolute.parent().map(Path::canonicalize), absolute.file_name()) {
                (Some(Ok(parent)), Some(name)) => Ok(parent.join(name)),
                _ => Ok(absolute),
            }
        }
        Err(error) => Err(unresolved(error)),
    }
}

fn is_dead_mount(error: &std::io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOTCONN | libc::ECONNABORTED | libc::EIO | libc::ESTALE))
}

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
    mount::detach(&resolve(dir)?).map_err(|error| {
        let shown = dir.display();
        ClientError::Failed(format!("cannot detach the dead mount {shown}: {error}; run `umount -l {shown}` as root"))
    })
}

/// The absolute path of a directory on which a volume can be mounted. Detaches a dead mount there first.
///
/// # Errors
/// Failed: the directory is missing, no directory, or in use. The message says what to do.
pub fn check_mount_point(dir: &Path) -> Result<PathBuf, ClientError> {
    let shown = dir.display();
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
    match find(&read()?, &resolved) {
        Some(entry) if entry.is_holdfast() => refuse(format!(
            "{shown} is already a holdfast mount of {}: unmount it with `holdfast umount {shown}`",
            entry.source
        )),
        Some(entry) if resolved.as_os_str().as_bytes() != b"/" => {
            refuse(format!("mount point {shown} is busy: {} ({}) is mounted there", entry.source, entry.kind))
        }
        _ => Ok(resolved),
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

    const LINE: &str =
        "36 35 0:42 / /mnt/a\\040b rw,nosuid shared:1 - fuse.holdfast holdfast://h:1,i:2/vol rw,user_id=0";

    #[test]
    fn a_line_gives_device_directory_type_and_source() {
        let entry = MountEntry::parse(LINE).expect("parses");
        assert_eq!((entry.device, entry.dir.as_path()), ((0, 42), Path::new("/mnt/a b")));
        assert!(entry.is_holdfast());
        assert_eq!(entry.source, "holdfast://h:1,i:2/vol");
        assert_eq!(MountEntry::parse("nonsense"), None);
    }

    #[test]
    fn the_topmost_of_stacked_mounts_counts() {
        let below = MountEntry::parse(LINE).expect("parses");
        let above = MountEntry { kind: "tmpfs".into(), ..below.clone() };
        assert_eq!(find(&[below, above.clone()], Path::new("/mnt/a b")), Some(&above));
    }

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
