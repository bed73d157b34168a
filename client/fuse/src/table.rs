//! The mount table (/proc/self/mountinfo).

use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_vfs::process::mounts::unescape;
use holdfast_vfs::{Device, process};
use std::path::{Path, PathBuf};

/// The mount table shows the type "fuse.holdfast".
pub(crate) const SUBTYPE: &str = "holdfast";
pub(crate) const PATH: &str = "/proc/self/mountinfo";

/// The fields that we need of one line of mountinfo, see proc(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountEntry {
    pub device: Device,
    /// The directory of the filesystem that is mounted.
    pub root: PathBuf,
    pub dir: PathBuf,
    pub kind: String,
    pub source: String,
    /// The user who has made a FUSE mount. Else 0.
    pub owner: u32,
    /// The filesystem has the flag `sync`.
    pub is_sync: bool,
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
        let root = PathBuf::from(unescape(fields.next()?.as_bytes()));
        let dir = PathBuf::from(unescape(fields.next()?.as_bytes()));
        let mut fields = right.split(' ');
        let kind = fields.next()?.to_owned();
        let source = unescape(fields.next()?.as_bytes()).to_string_lossy().into_owned();
        let mut options = fields.next().unwrap_or_default().split(',');
        let is_sync = options.clone().any(|option| option == "sync");
        let owner = options.find_map(|option| option.strip_prefix("user_id=")?.parse().ok()).unwrap_or(0);
        let device = Device { major: major.parse().ok()?, minor: minor.parse().ok()? };
        Some(MountEntry { device, root, dir, kind, source, owner, is_sync })
    }
}

/// All mounts, oldest first.
///
/// # Errors
/// Failed, if /proc cannot be read.
pub fn read() -> Result<Vec<MountEntry>, ClientError> {
    let text = std::fs::read(PATH).context("cannot read /proc/self/mountinfo")?;
    Ok(parse_all(text))
}

/// Whether a filesystem has the flag `sync`. None: it is not mounted in this namespace.
pub(crate) fn is_sync(device: Device) -> Result<Option<bool>, ClientError> {
    Ok(read()?.iter().find(|entry| entry.device == device).map(|entry| entry.is_sync))
}

fn parse_all(text: Vec<u8>) -> Vec<MountEntry> {
    String::from_utf8_lossy(&text).lines().filter_map(MountEntry::parse).collect()
}

/// The directories on which a filesystem is mounted. Without /proc, there are none.
pub(crate) fn dirs_of(device: Device) -> Vec<PathBuf> {
    read().unwrap_or_default().into_iter().filter(|entry| entry.device == device).map(|entry| entry.dir).collect()
}

/// Processes that have the filesystem in their mount namespaces.
pub fn users_of(device: Device) -> impl Iterator<Item = u32> {
    // The link ns/mnt would tell which processes share a table. But reading it may wait for a process that hangs.
    process::all().filter(move |pid: &u32| {
        process::mount_table(*pid).map(parse_all).is_ok_and(|table| table.iter().any(|entry| entry.device == device))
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
    match dir.canonicalize() {
        Ok(resolved) => Ok(resolved),
        Err(error) if is_dead_mount(&error) => {
            let absolute = std::path::absolute(dir).context(dir.printable())?;
            match (absolute.parent().map(Path::canonicalize), absolute.file_name()) {
                (Some(Ok(parent)), Some(name)) => Ok(parent.join(name)),
                _ => Ok(absolute),
            }
        }
        Err(error) => Err(Failed::new(dir.printable(), error).into()),
    }
}

pub(crate) fn is_dead_mount(error: &std::io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOTCONN | libc::ECONNABORTED | libc::EIO | libc::ESTALE))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str =
        "36 35 0:42 / /mnt/a\\040b rw,nosuid shared:1 - fuse.holdfast holdfast://h:1,i:2/vol rw,user_id=0";

    #[test]
    fn a_line_gives_device_directory_type_and_source() {
        let entry = MountEntry::parse(LINE).expect("parses");
        assert_eq!((entry.device, entry.dir.as_path()), (Device { major: 0, minor: 42 }, Path::new("/mnt/a b")));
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
}
