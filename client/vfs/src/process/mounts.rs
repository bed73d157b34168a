//! Pure: the lines of a mount table (/proc/N/mountinfo), as far as they say which mount covers which path.

use super::open_files::Device;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MountLine {
    pub id: u64,
    /// The id of the mount on which this one lies.
    pub parent: u64,
    pub device: Device,
    /// The directory or file of the filesystem that is mounted.
    pub root: PathBuf,
    /// Where it is mounted, from the root directory of the process.
    pub point: PathBuf,
}

impl MountLine {
    /// `36 35 98:0 /root /point rw,noatime shared:1 - ext3 /dev/root rw`
    fn parse(line: &[u8]) -> Option<MountLine> {
        let mut fields = line.split(|byte| *byte == b' ');
        let mut next_text = || str::from_utf8(fields.next()?).ok();
        let id = next_text()?.parse().ok()?;
        let parent = next_text()?.parse().ok()?;
        let (major, minor) = next_text()?.split_once(':')?;
        let device = Device { major: major.parse().ok()?, minor: minor.parse().ok()? };
        let root = unescape(fields.next()?).into();
        let point = unescape(fields.next()?).into();
        Some(MountLine { id, parent, device, root, point })
    }
}

/// None: a line is damaged.
pub(crate) fn parse(table: &[u8]) -> Option<Vec<MountLine>> {
    table.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(MountLine::parse).collect()
}

/// Decodes `\040` and the like, which stand for bytes that would break the line.
pub fn unescape(field: &[u8]) -> OsString {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((&byte, tail)) = rest.split_first() {
        let octal = tail.get(..3).filter(|_| byte == b'\\').and_then(|code| str::from_utf8(code).ok());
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
