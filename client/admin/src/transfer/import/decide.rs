//! Pure: what becomes of an object, by what is at its path. A file is replaced or removed only if it shows nothing but
//! an object of the same source and key.

use holdfast_blocks::object::source::Entry;
use holdfast_proto::import::{check_key, is_version};
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::{FsErrno, pb};

pub(crate) const CHANGED_HERE: &str = "the file was made, changed or copied here; remove it to get the object";
const NO_VERSION: &str = "the store names no ETag for it, so a change would go unnoticed";
pub(crate) const HAS_MORE: &str = "the file has further names or extended attributes, or is in a snapshot";
pub(crate) const IS_DIRECTORY: Fate = Fate::Skipped("a directory has its name");
pub(crate) const BLOCKED: Fate = Fate::Skipped("a file has the name of one of its directories");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    New,
    Changed,
    Unchanged,
    Removed,
    Kept(&'static str),
    Skipped(&'static str),
}

/// Why no file can show an object, wherever it would be.
pub(crate) fn obstacle(entry: &Entry) -> Option<&'static str> {
    let own = match entry.key.ends_with(b"/") {
        true => (entry.size > 0).then_some("its key ends with a slash, but it has bytes"),
        false if entry.size > FILE_BYTES_MAX => Some("it is larger than any file"),
        false => None,
    };
    entry.obstacle.or(check_key(&entry.key).err()).or(own)
}

/// What a refusal of the cluster means for an object.
pub fn refused(errno: u32) -> Fate {
    match FsErrno::from_number(errno) {
        Some(FsErrno::Exist) => Fate::Kept(CHANGED_HERE),
        Some(FsErrno::IsDir) => IS_DIRECTORY,
        Some(FsErrno::NotDir) => BLOCKED,
        Some(FsErrno::ROFs) => Fate::Skipped("its directory is part of a snapshot"),
        Some(FsErrno::Perm) => Fate::Skipped("its path is in the trash"),
        _ => Fate::Skipped("its directory was removed meanwhile, or takes no more entries"),
    }
}

/// The file at a key's path, if an import has made it and nobody has changed its bytes. It may be unfinished.
pub(crate) fn untouched(occupant: &pb::Occupant, source: u64, key: &[u8]) -> Option<pb::FileVersion> {
    let (attr, origin) = (occupant.attr.as_ref()?, occupant.origin.as_ref()?);
    // A truncation leaves a part of the object too, but changes the time.
    let is_uncut = attr.size == origin.size || attr.mtime == attr.btime;
    let file = pb::FileVersion { ino: attr.ino, data_version: attr.data_version };
    (origin.source == source && origin.key == key && is_uncut).then_some(file)
}

pub fn decide(entry: &Entry, occupant: &pb::Occupant, source: u64) -> Fate {
    let is_marker = entry.key.ends_with(b"/");
    let Some(attr) = &occupant.attr else {
        return match occupant.errno {
            0 if is_marker || is_version(&entry.version) => Fate::New,
            0 => Fate::Skipped(NO_VERSION),
            errno => refused(errno),
        };
    };
    let is_same = |origin: &pb::Origin| origin.version == entry.version && [origin.size, attr.size] == [entry.size; 2];
    match (untouched(occupant, source, &entry.key), &occupant.origin) {
        _ if is_marker => Fate::Unchanged,
        _ if attr.kind() == pb::FileKind::Directory => refused(FsErrno::IsDir.number()),
        (Some(_), Some(origin)) if is_same(origin) => Fate::Unchanged,
        (Some(_), _) if !is_version(&entry.version) => Fate::Skipped(NO_VERSION),
        (Some(_), _) if occupant.is_replaceable => Fate::Changed,
        (Some(_), _) => Fate::Kept(HAS_MORE),
        // Its bytes were copied into the volume.
        (None, None) if (attr.size, attr.mtime) == (entry.size, Some(entry.modified)) => Fate::Unchanged,
        (None, _) => Fate::Kept(CHANGED_HERE),
    }
}
