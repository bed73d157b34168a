//! Decides what `--at` means: a snapshot, by its name or its path, or a time.

use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_common::schedule::DIRECTORY;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_proto::pb;
use holdfast_trees::files::failed;
use holdfast_trees::undo::past::{Past, State};
use nix::unistd::geteuid;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub struct At {
    pub state: State,
    /// Why the snapshot may not be the one that the user means.
    pub doubt: Option<String>,
}

/// `path` is resolved. A text that is a time means that time, whatever names others have given their snapshots.
pub fn find(at: &OsStr, path: &Path) -> Result<At, ClientError> {
    let text = at.to_string_lossy();
    let second = if time::names_snapshot(&text) {
        Err(ClientError::Usage(format!("--at {}: {} has no such snapshot", text.printable(), path.printable())))
    } else {
        time::parse(&text)
    };
    match second {
        Ok(second) if second > time::now() => {
            Err(ClientError::Usage(format!("--at {} is in the future", time::show(second))))
        }
        Ok(second) => Ok(At { state: State::Time(second), doubt: None }),
        Err(no_time) => of_snapshot(find_snapshot(Path::new(at), path).ok_or(no_time)?, path),
    }
}

/// What the mount says of a directory. None: it is none, or is on no mount.
pub fn info(path: &Path) -> Option<pb::InfoReply> {
    control::call(&File::open(path.join(".")).ok()?, pb::InfoRequest {}).ok()
}

/// Whether a snapshot in `.snapshots` comes from root, this user, or the owner of the directory that it shows. In a
/// directory such as /tmp, anybody could have put it there, or a symbolic link to another place.
pub fn is_trusted(top: &Path) -> bool {
    let owner = |dir| Some(fs::symlink_metadata(dir).ok().filter(Metadata::is_dir)?.uid());
    let owners: Vec<_> = top.ancestors().take(3).map(owner).collect();
    let [Some(of_top), Some(of_snapshots), Some(of_source)] = owners[..] else { return false };
    of_snapshots == 0 || [0, geteuid().as_raw(), of_source].contains(&of_top)
}

/// A name is looked for in the directories of snapshots from `path` upwards, and then in the working directory.
fn find_snapshot(at: &Path, path: &Path) -> Option<PathBuf> {
    let is_name = at.file_name() == Some(at.as_os_str());
    let named = path.ancestors().filter(|_| is_name).map(|dir| dir.join(DIRECTORY).join(at));
    let named = named.filter(|top| is_trusted(top));
    let mut candidates = named.chain([at.to_owned()]);
    candidates.find(|top| info(top).is_some_and(|info| info.read_only))?.canonicalize().ok()
}

/// Finds the path in a snapshot. One that shows neither the path nor a directory above it stands for the directory
/// whose `.snapshots` has it, or else for the path itself.
fn of_snapshot(top: PathBuf, path: &Path) -> Result<At, ClientError> {
    let whole = State::Snapshot { top: top.clone(), below: PathBuf::new() };
    let past = Past::open(path, &whole).map_err(|error| failed(&top, &error))?;
    let source = past.opened.top.clone().unwrap_or_default();
    let by_inode = path.ancestors().find(|dir| info(dir).is_some_and(|info| info.ino == source.ino));
    let by_place = top.parent().filter(|above| above.ends_with(DIRECTORY)).and_then(Path::parent);
    let below = by_inode.or(by_place).and_then(|source| path.strip_prefix(source).ok()).unwrap_or(Path::new(""));
    let maker = past.maker.filter(|uid| *uid != geteuid().as_raw());
    let doubt = match maker {
        _ if by_inode.is_none() => Some(format!("{} is a snapshot of another directory", top.printable())),
        Some(uid) => Some(format!("{} was taken by user {uid}, who owns all files in it", top.printable())),
        None => None,
    };
    Ok(At { state: State::Snapshot { top, below: below.to_owned() }, doubt })
}
