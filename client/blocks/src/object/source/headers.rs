//! Pure: what the headers of an object say about it, beside its size and its version.

use super::pages::ARCHIVES;
use bytes::Bytes;
use holdfast_proto::pb;
use libc::{S_IFDIR, S_IFLNK, S_IFMT, S_IFREG};
use object_store::HeaderMap;

/// Whether an object is in an archive, and has no restored copy.
pub fn is_archived(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let mut classes = ["x-amz-storage-class", "x-ms-access-tier"].into_iter().filter_map(text);
    // Intelligent-Tiering names its archive tiers apart from the class.
    let is_cold = text("x-amz-archive-status").is_some() || classes.any(|class| ARCHIVES.contains(&class));
    is_cold && !text("x-amz-restore").is_some_and(|restore| restore.contains(r#"ongoing-request="false""#))
}

/// What s3fs, rclone, gcsfuse, gsutil and Azure's drivers keep in the user metadata of an object.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Posix {
    /// Without the type of the file.
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub modified: Option<pb::TimeSpec>,
    pub is_folder: bool,
    /// It is a symbolic link. Its bytes are the target, unless `target` has that.
    pub is_link: bool,
    pub target: Option<Bytes>,
}

/// `size`: of the object.
pub fn posix(headers: &HeaderMap, size: u64) -> Posix {
    let value = |name: &str| {
        ["x-amz-meta-", "x-goog-meta-", "x-ms-meta-"].iter().find_map(|store| headers.get(format!("{store}{name}")))
    };
    let text = |names: &[&str]| names.iter().find_map(|name| value(name)?.to_str().ok());
    let is_set = |names: &[&str]| text(names).is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
    // The highest id stands for none.
    let id = |names: &[&str]| text(names)?.parse().ok().filter(|id| *id != u32::MAX);
    let mode = text(&["mode", "goog-reserved-posix-mode"]).and_then(|text| mode_of(text, size));
    let (kind, target) = (mode.map(|mode| mode & S_IFMT), value("gcsfuse_symlink_target"));
    let has_folder_type =
        headers.get("content-type").is_some_and(|kind| kind.as_bytes().starts_with(b"application/x-directory"));
    Posix {
        mode: mode.map(|mode| mode & !S_IFMT),
        uid: id(&["uid", "goog-reserved-posix-uid"]),
        gid: id(&["gid", "goog-reserved-posix-gid"]),
        modified: text(&["mtime", "gcsfuse_mtime", "goog-reserved-file-mtime"]).and_then(time_of),
        is_folder: size == 0 && (kind == Some(S_IFDIR) || has_folder_type || is_set(&["hdi_isfolder"])),
        is_link: kind == Some(S_IFLNK) || target.is_some() || is_set(&["is_symlink", "goog-reserved-file-is-symlink"]),
        target: target.map(|target| Bytes::copy_from_slice(target.as_bytes())),
    }
}

/// s3fs writes a mode in decimal, and the others in octal. The type of the file tells which it is: 41471 is a link of
/// s3fs, and no directory, because a directory has no bytes.
fn mode_of(text: &str, size: u64) -> Option<u32> {
    let readings = [8, 10].map(|radix| u32::from_str_radix(text, radix).ok().filter(|mode| *mode <= 0o177_777));
    let with = |kinds: &[u32]| readings.into_iter().flatten().find(|mode| kinds.contains(&(mode & S_IFMT)));
    with(&[S_IFREG, if size == 0 { S_IFDIR } else { S_IFLNK }]).or_else(|| with(&[0]))
}

/// Seconds since 1970, with or without a fraction, or a time of RFC 3339.
fn time_of(text: &str) -> Option<pb::TimeSpec> {
    if let Ok(time) = text.parse::<jiff::Timestamp>() {
        let nanos = time.as_nanosecond();
        let sec = nanos.div_euclid(1_000_000_000) as i64;
        return Some(pb::TimeSpec { sec, nsec: nanos.rem_euclid(1_000_000_000) as u32 });
    }
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    Some(pb::TimeSpec { sec: seconds.parse().ok()?, nsec: format!("{fraction:0<9.9}").parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_and_times_are_read_as_each_tool_writes_them() {
        for (text, size, mode) in [
            ("33152", 1, Some(0o100_600)),
            ("0100640", 1, Some(0o100_640)),
            ("41471", 3, Some(0o120_777)),
            ("16877", 0, Some(0o40_755)),
            ("40750", 0, Some(0o40_750)),
            ("644", 1, Some(0o644)),
            ("rw", 1, None),
            ("4294967295", 1, None),
        ] {
            assert_eq!(mode_of(text, size), mode, "{text}");
        }
        for text in ["60.5", "60.5000000001", "1970-01-01T01:01:00.5+01:00"] {
            assert_eq!(time_of(text), Some(pb::TimeSpec { sec: 60, nsec: 500_000_000 }), "{text}");
        }
        assert_eq!([time_of("1.x"), time_of("")], [None, None]);
    }
}
