//! What is known of a file, in the types of the standard library.

use holdfast_proto::pb::{self, FileKind};
use std::time::{Duration, SystemTime};

/// What a name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FileType {
    /// A regular file.
    File,
    /// A directory.
    Dir,
    /// A symbolic link.
    Symlink,
    /// A device, pipe or socket. Only a mount can open it.
    Special,
}

impl FileType {
    /// `file`, `directory`, `symlink` or `special`.
    pub fn name(self) -> &'static str {
        match self {
            FileType::File => "file",
            FileType::Dir => "directory",
            FileType::Symlink => "symlink",
            FileType::Special => "special",
        }
    }

    #[doc(hidden)]
    pub fn of(kind: FileKind) -> FileType {
        match kind {
            FileKind::Regular => FileType::File,
            FileKind::Directory => FileType::Dir,
            FileKind::Symlink => FileType::Symlink,
            _ => FileType::Special,
        }
    }
}

/// The attributes of a file or directory, as stat(2) has them on a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metadata {
    /// The inode number. No other file of the volume has it.
    pub ino: u64,
    /// What it is.
    pub file_type: FileType,
    /// Bytes, with this client's writes that are not saved yet.
    pub len: u64,
    /// Permission bits, such as `0o644`.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// Number of hard links.
    pub links: u32,
    /// The last read, as with `relatime`.
    pub accessed: SystemTime,
    /// The last change of the content.
    pub modified: SystemTime,
    /// The last change of the content or the attributes.
    pub changed: SystemTime,
    /// When it was made.
    pub created: SystemTime,
    /// It is a part of a snapshot, and nobody can change it.
    pub in_snapshot: bool,
    /// Grows with each change of the content. With `ino`, it names one content of a file.
    pub version: u64,
}

impl Metadata {
    pub(crate) fn of(attr: &pb::Attr) -> Metadata {
        Metadata {
            ino: attr.ino,
            file_type: FileType::of(attr.kind()),
            len: attr.size,
            mode: attr.mode,
            uid: attr.uid,
            gid: attr.gid,
            links: attr.nlink,
            accessed: time(attr.atime),
            modified: time(attr.mtime),
            changed: time(attr.ctime),
            created: time(attr.btime),
            in_snapshot: attr.read_only,
            version: attr.data_version,
        }
    }

    /// Whether it is a directory.
    pub fn is_dir(&self) -> bool {
        self.file_type == FileType::Dir
    }

    /// Whether it is a regular file.
    pub fn is_file(&self) -> bool {
        self.file_type == FileType::File
    }
}

pub(crate) fn time(spec: Option<pb::TimeSpec>) -> SystemTime {
    let pb::TimeSpec { sec, nsec } = spec.unwrap_or_default();
    let (zero, seconds) = (SystemTime::UNIX_EPOCH, Duration::from_secs(sec.unsigned_abs()));
    let whole = if sec < 0 { zero.checked_sub(seconds) } else { zero.checked_add(seconds) };
    whole.and_then(|whole| whole.checked_add(Duration::from_nanos(nsec.into()))).unwrap_or(zero)
}
