//! The directories that `--cache-dir` names. As in JuiceFS, `memory` is none, and a name may have wildcards. No cache
//! lies in the volume that it caches.

use holdfast_common::error::ClientError;
use holdfast_common::wildcard::Wildcard;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::table;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::{env, fs, io};

const MEMORY: &str = "memory";
const OF_ROOT: &str = "/var/cache/holdfast";
/// Links in one path, as in Linux.
const LINKS_MAX: u32 = 40;

/// Whether the cache has no directory.
pub fn is_none(given: &[PathBuf]) -> bool {
    given.iter().all(|dir| dir.as_os_str() == MEMORY)
}

/// For a cache that cannot be meant for the memory.
///
/// # Errors
/// Usage: the user has no home.
pub fn default() -> Result<PathBuf, ClientError> {
    if nix::unistd::geteuid().is_root() {
        return Ok(OF_ROOT.into());
    }
    let caches = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let dir = caches.or_else(|| Some(env::home_dir()?.join(".cache"))).map(|caches| caches.join("holdfast"));
    dir.ok_or_else(|| ClientError::Usage("this --cache-size needs a disk: name one with --cache-dir".into()))
}

/// One value of the flag, so that it means the same in any working directory. No shell expands `~` behind `=` or `:`.
///
/// # Errors
/// There is no working directory.
pub fn absolute(given: &Path) -> io::Result<PathBuf> {
    match (given.strip_prefix("~"), env::home_dir()) {
        _ if given.as_os_str() == MEMORY => Ok(given.to_owned()),
        (Ok(rest), Some(home)) => std::path::absolute(home.join(rest)),
        _ => std::path::absolute(given),
    }
}

/// The directories for a mount of `volume` on `mount_point`: each one once, and without links.
///
/// # Errors
/// Usage: a wildcard matches nothing, or a directory would be in the volume.
pub fn find(given: &[PathBuf], mount_point: Option<&Path>, volume: &str) -> Result<Vec<PathBuf>, ClientError> {
    let mut dirs = Vec::new();
    if is_none(given) {
        return Ok(dirs);
    }
    let table = table::read()?;
    for named in given {
        let refuse = |why: String| Err(ClientError::Usage(format!("--cache-dir {}: {why}", named.printable())));
        if named.as_os_str() == MEMORY {
            return refuse("it cannot be combined with directories; write ./memory for one of that name".into());
        }
        let matches = expand(named);
        if matches.is_empty() {
            return refuse("no directory matches".into());
        }
        for dir in matches.iter().map(|dir| resolve(dir, &mut 0)) {
            let above = dir.ancestors().find_map(|above| table::find(&table, above));
            let of_volume =
                above.filter(|entry| entry.is_holdfast() && entry.source.rsplit('/').next() == Some(volume));
            if let Some(mount) = mount_point.filter(|point| dir.starts_with(point)).or(of_volume.map(|of| &*of.dir)) {
                let mount = mount.printable();
                return refuse(format!("the cache would be in the volume itself, below {mount}; choose a local disk"));
            }
            if !dirs.contains(&dir) {
                dirs.push(dir);
            }
        }
    }
    Ok(dirs)
}

/// The directories that a path with wildcards means. What follows the last wildcard need not exist yet. A directory
/// that has such a name itself is taken as it is.
fn expand(path: &Path) -> Vec<PathBuf> {
    let pattern = path.ancestors().find(|above| above.file_name().is_some_and(has_wildcard));
    let Some(pattern) = pattern.filter(|pattern| !pattern.exists()) else { return vec![path.to_owned()] };
    let rest = path.strip_prefix(pattern).unwrap_or(path);
    glob(pattern).into_iter().filter(|dir| dir.is_dir()).map(|dir| dir.join(rest)).collect()
}

fn has_wildcard(name: &OsStr) -> bool {
    name.as_bytes().iter().any(|byte| b"*?[".contains(byte))
}

/// The paths that a shell would make of a pattern, sorted. Only a dot matches the dot of a hidden name.
fn glob(pattern: &Path) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for part in pattern {
        if !has_wildcard(part) && !part.as_bytes().contains(&b'\\') {
            paths.iter_mut().for_each(|path| path.push(part));
            continue;
        }
        let wildcard = Wildcard::new(&part.to_string_lossy());
        let is_hidden = |name: &OsStr| name.as_bytes().starts_with(b".");
        // A pattern that is not UTF-8 has lost its odd bytes, so names lose theirs too.
        let fits = |name: &OsStr| match part.to_str() {
            Some(_) => wildcard.matches(name.as_bytes()),
            None => wildcard.matches(name.to_string_lossy().as_bytes()),
        };
        let matches = |name: &OsStr| fits(name) && (is_hidden(part) || !is_hidden(name));
        let entries = paths.iter().flat_map(|dir| fs::read_dir(Path::new(".").join(dir))).flatten().flatten();
        paths = entries.filter(|entry| matches(&entry.file_name())).map(|entry| entry.path()).collect();
    }
    paths.sort_by(|one, other| one.as_os_str().cmp(other.as_os_str()));
    paths
}

/// An absolute path without links and "..". Unlike `canonicalize`, it takes names that do not exist yet.
fn resolve(path: &Path, links: &mut u32) -> PathBuf {
    let mut real = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            real.pop();
        } else if let Some(target) = fs::read_link(real.join(part)).ok().filter(|_| *links < LINKS_MAX) {
            *links += 1;
            real = resolve(&real.join(target), links);
        } else {
            real.push(part);
        }
    }
    real
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_also_in_a_name_that_is_not_utf_8() {
        let top = tempfile::tempdir().expect("a directory");
        let path = |name: &[u8]| top.path().join(OsStr::from_bytes(name));
        [&b"d\xe9-1"[..], b"de-2"].iter().for_each(|name| fs::create_dir(path(name)).expect("makes"));
        assert_eq!(glob(&path(b"d\xe9-*")), [path(b"d\xe9-1")]);
    }
}
