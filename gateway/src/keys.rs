//! Pure: keys of objects as paths.

use bytes::Bytes;
use holdfast_proto::limits::NAME_BYTES_MAX;
use s3s::{S3Result, s3_error};

/// Directory in the root of the volume that belongs to gateways.
pub(crate) const OWN: &str = ".s3";
/// Directories of the root that no request shows.
const HIDDEN: [&str; 2] = [OWN, ".trash"];
/// As in S3. Files with longer paths are not listed.
pub(crate) const KEY_BYTES_MAX: usize = 1024;
/// As deep as the longest key.
const DEPTH_MAX: usize = KEY_BYTES_MAX / 2;

/// A key, taken apart. A directory's ends with a slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    pub dirs: Vec<Bytes>,
    pub name: Bytes,
    pub is_dir: bool,
}

impl Key {
    /// # Errors
    /// InvalidArgument: no path is like this. AccessDenied: it is the gateway's.
    pub fn parse(key: &str) -> S3Result<Key> {
        let (path, is_dir) = key.strip_suffix('/').map_or((key, false), |path| (path, true));
        let names: Vec<&str> = path.split('/').collect();
        if !names.iter().all(|name| is_name(name.as_bytes())) {
            return Err(s3_error!(
                InvalidArgument,
                "keys are paths here: no empty names, \".\" or \"..\", and 255 bytes each"
            ));
        }
        if is_hidden(names[0].as_bytes()) {
            return Err(s3_error!(AccessDenied, "this name is reserved"));
        }
        let mut names: Vec<Bytes> = names.into_iter().map(|name| Bytes::copy_from_slice(name.as_bytes())).collect();
        let name = names.pop().unwrap_or_default();
        Ok(Key { dirs: names, name, is_dir })
    }
}

fn is_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && name.len() <= NAME_BYTES_MAX && !name.contains(&0)
}

pub(crate) fn is_hidden(name: &[u8]) -> bool {
    HIDDEN.iter().any(|hidden| hidden.as_bytes() == name)
}

/// The names of a path. Surplus slashes do not count.
pub fn names(path: &[u8]) -> Vec<Bytes> {
    path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).map(Bytes::copy_from_slice).collect()
}

/// Whether a path stays below its root, and outside the hidden directories.
pub(crate) fn is_served(names: &[Bytes]) -> bool {
    names.len() <= DEPTH_MAX
        && names.iter().all(|name| is_name(name))
        && names.first().is_none_or(|top| !is_hidden(top))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_a_path_or_refused() {
        let key = Key::parse("a/b c/d").expect("a path");
        assert_eq!((key.dirs.len(), &key.name[..], key.is_dir), (2, &b"d"[..], false));
        let dir = Key::parse("a/").expect("a directory");
        assert_eq!((dir.dirs.len(), &dir.name[..], dir.is_dir), (0, &b"a"[..], true));
        for wrong in ["", "/", "/a", "a//b", "a/../b", ".", "a/\0", ".s3/tmp/x", ".trash/x", &"n".repeat(256)] {
            assert!(Key::parse(wrong).is_err(), "{wrong}");
        }
        assert!(Key::parse("a/.s3").is_ok());
    }
}
