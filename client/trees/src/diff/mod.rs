//! Finds how two trees on a mount differ. The names of both come in the same order (names.rs), and are merged
//! (pairs.rs). The cluster gives a hash of each file's pieces, and only files whose hashes differ are looked at
//! (data.rs).

mod data;
pub mod names;
pub mod pairs;

use crate::files::failed;
use holdfast_common::error::ClientError;
use holdfast_fuse::control;
use holdfast_proto::pb::{DiffWalkRequest, Digest, FileKind};
use names::{Names, open_in};
use nix::fcntl::OFlag;
use pairs::{Pair, Pairs};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Names that may differ are examined in batches, whose files are read by several threads.
const BATCH_MAX: usize = 256;
const THREADS_MAX: usize = 16;

/// What has become of a path between the old tree and the new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Added,
    Removed,
    /// With the result of `differences`.
    Changed(Vec<&'static str>),
}

#[derive(Clone, Debug)]
pub struct Difference {
    /// Below the tops.
    pub path: PathBuf,
    pub change: Change,
    /// As the new tree has it, or the old one if it is removed.
    pub entry: Digest,
}

/// The differences of one path. It has two if its kind has changed. An error: the path was not compared.
pub type Examined = Result<Vec<Difference>, ClientError>;

pub fn share_content(old: &Digest, new: &Digest) -> bool {
    old.content == new.content && old.content != 0
}

/// Whether only their bytes can tell if two files have the same data.
fn must_read(old: &Digest, new: &Digest) -> bool {
    old.kind == new.kind && old.kind() == FileKind::Regular && old.size == new.size && !share_content(old, new)
}

fn are_alike(old: &Digest, new: &Digest) -> bool {
    old.kind == new.kind && !must_read(old, new) && differences(old, new, true).is_empty()
}

/// What differs between two entries of one kind. `has_same_bytes` counts for files of one size.
pub fn differences(old: &Digest, new: &Digest, has_same_bytes: bool) -> Vec<&'static str> {
    let is_file = old.kind() == FileKind::Regular;
    let all = [
        ("data", is_file && (old.size != new.size || !has_same_bytes)),
        ("target", !is_file && !share_content(old, new)),
        ("mode", old.mode != new.mode),
        ("owner", (old.uid, old.gid) != (new.uid, new.gid)),
        ("mtime", old.mtime != new.mtime && old.kind() != FileKind::Directory),
        ("xattrs", old.xattrs != new.xattrs),
    ];
    all.into_iter().filter(|(_, differs)| *differs).map(|(what, _)| what).collect()
}

/// Opens one name after the other, because a path may be too long for the kernel.
fn open_file(top: &File, path: &Path) -> io::Result<File> {
    let mut dir = None;
    for name in path.parent().into_iter().flatten() {
        dir = Some(open_in(dir.as_ref().unwrap_or(top), name.as_bytes(), OFlag::O_PATH | OFlag::O_DIRECTORY)?);
    }
    open_in(dir.as_ref().unwrap_or(top), path.file_name().unwrap_or_default().as_bytes(), OFlag::empty())
}

fn examine_pair(pair: &Pair, [old_top, new_top]: &[Arc<File>; 2]) -> Examined {
    let path = &pair.path;
    let difference = |change, entry: &Digest| Difference { path: path.clone(), change, entry: entry.clone() };
    match pair.entries.as_ref().map_err(|error| failed(&Path::new(".").join(path), error))? {
        [Some(old), Some(new)] if old.kind == new.kind => {
            let read = || data::are_equal([open_file(old_top, path)?, open_file(new_top, path)?], old.size);
            let has_same_bytes = !must_read(old, new) || read().map_err(|error| failed(path, &error))?;
            let what = differences(old, new, has_same_bytes);
            Ok(if what.is_empty() { Vec::new() } else { vec![difference(Change::Changed(what), new)] })
        }
        [old, new] => {
            let removed = old.iter().map(|old| difference(Change::Removed, old));
            let added = new.iter().map(|new| difference(Change::Added, new));
            Ok(removed.chain(added).collect())
        }
    }
}

/// The result of each pair, in order.
fn examine(batch: &[Pair], tops: &[Arc<File>; 2]) -> Vec<Examined> {
    let examine = |pairs: &[Pair]| pairs.iter().map(|pair| examine_pair(pair, tops)).collect::<Vec<_>>();
    if !batch.iter().any(|pair| matches!(&pair.entries, Ok([Some(old), Some(new)]) if must_read(old, new))) {
        return examine(batch);
    }
    std::thread::scope(|scope| {
        let shares = batch.chunks(batch.len().div_ceil(THREADS_MAX));
        let threads: Vec<_> = shares.map(|share| scope.spawn(move || examine(share))).collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// Opens a top, and returns its device too.
fn open_top(path: &Path) -> Result<(Arc<File>, u64), ClientError> {
    let open = || {
        let dir = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(path)?;
        let device = dir.metadata()?.dev();
        // It fails unless this is a mount that lets the caller compare.
        control::call(&dir, DiffWalkRequest { wants_page: true, ..Default::default() })?;
        Ok((Arc::new(dir), device))
    };
    open().map_err(|error: io::Error| failed(path, &error))
}

/// Compares two directories as far as the result is read.
///
/// # Errors
/// Failed: one of them cannot be listed, or they are not on the same mount.
pub fn compare(old: &Path, new: &Path) -> Result<impl Iterator<Item = Examined> + use<>, ClientError> {
    let (old, old_device) = open_top(old)?;
    let (new, new_device) = open_top(new)?;
    if old_device != new_device {
        return Err(ClientError::Failed("both must be on the same holdfast mount".to_owned()));
    }
    // Each level may have two directories open.
    holdfast_daemon::process::resources::allow_all_descriptors();
    let tops = [old, new];
    let mut pairs = Pairs::new(tops.clone().map(|top| Box::new(Names::below(top)) as _), are_alike);
    let next_batch = move || {
        let batch: Vec<Pair> = pairs.by_ref().take(BATCH_MAX).collect();
        (!batch.is_empty()).then(|| examine(&batch, &tops))
    };
    Ok(std::iter::from_fn(next_batch).flatten())
}
