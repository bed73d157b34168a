//! `holdfast diff`: lists how two trees on a mount differ. The names of both come in the same order (names.rs), and are
//! merged (pairs.rs). The cluster gives a hash of each file's pieces, and only files whose hashes differ are looked at
//! (data.rs).

mod data;
pub mod names;
pub mod pairs;

use super::files::{Failures, failed};
use crate::cli::names as shown;
use holdfast_common::error::{ClientError, Failed};
use holdfast_daemon::printable::{AsPrintable, inert};
use holdfast_fuse::control;
use holdfast_proto::pb::{DiffWalkRequest, Digest, FileKind};
use names::{Names, open_in};
use nix::fcntl::OFlag;
use pairs::{Pair, Pairs};
use serde_json::{Map, Value};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

/// Names that may differ are examined in batches, whose files are read by several threads.
const BATCH_MAX: usize = 256;
const THREADS_MAX: usize = 16;

const EXAMPLES: &str = "\
A line begins with + (only in NEW), - (only in OLD) or M, and then says what differs: data, target, mode, owner, mtime,
xattrs. A renamed file is removed and added. The mtime of directories does not count, and .snapshots and other
snapshots inside of OLD and NEW are left out. Data that both files share is not read.

Examples:
  holdfast diff /mnt/data/.snapshots/auto-2026-12-24T000000Z /mnt/data/.snapshots/auto-2026-12-25T000000Z
  holdfast diff --json /mnt/data/db-before-upgrade /mnt/data/db

Exit codes: 0 done, with or without differences; 1 something was not compared; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// A snapshot or another directory on a mount
    #[arg(value_name = "OLD")]
    old: PathBuf,

    /// Another one on the same mount
    #[arg(value_name = "NEW")]
    new: PathBuf,

    /// Print a JSON object for each difference, one per line
    #[arg(long)]
    json: bool,
}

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

impl Pair {
    fn lines(&self, [old_top, new_top]: &[Arc<File>; 2], json: bool) -> Result<String, ClientError> {
        let path = &self.path;
        match self.entries.as_ref().map_err(|error| failed(&Path::new(".").join(path), error))? {
            [Some(old), Some(new)] if old.kind == new.kind => {
                let read = || data::are_equal([open_file(old_top, path)?, open_file(new_top, path)?], old.size);
                let has_same_bytes = !must_read(old, new) || read().map_err(|error| failed(path, &error))?;
                let what = differences(old, new, has_same_bytes);
                Ok(if what.is_empty() { String::new() } else { line("changed", 'M', path, new, &what, json) })
            }
            [old, new] => {
                let removed = old.iter().map(|old| line("removed", '-', path, old, &[], json));
                Ok(removed.chain(new.iter().map(|new| line("added", '+', path, new, &[], json))).collect())
            }
        }
    }
}

/// The lines of each pair, in order.
fn examine(batch: &[Pair], tops: &[Arc<File>; 2], json: bool) -> Vec<Result<String, ClientError>> {
    let examine = |pairs: &[Pair]| pairs.iter().map(|pair| pair.lines(tops, json)).collect::<Vec<_>>();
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

fn line(change: &str, sign: char, path: &Path, entry: &Digest, what: &[&str], json: bool) -> String {
    let (path, file_type) = (path.as_os_str().as_bytes(), holdfast_volume::FileType::of(entry.kind()));
    if !json {
        let slash = if entry.kind() == FileKind::Directory { "/" } else { "" };
        let what = if what.is_empty() { String::new() } else { format!("  ({})", what.join(", ")) };
        return format!("{sign} {}{slash}{what}\n", path.printable());
    }
    let fields: [(&str, Value); 4] = [
        ("change", change.into()),
        ("size", entry.size.into()),
        ("type", file_type.name().into()),
        ("what", what.into()),
    ];
    let mut line: Map<_, _> = fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    shown::set(&mut line, "path", path);
    format!("{}\n", inert(&Value::Object(line).to_string()))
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

/// # Errors
/// Failed, with the last path that was not compared.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let ((old, device), (new, other_device)) = (open_top(&args.old)?, open_top(&args.new)?);
    if device != other_device {
        return Err(ClientError::Failed("both must be on the same holdfast mount".to_owned()));
    }
    // Each level may have two directories open.
    holdfast_daemon::resources::allow_all_descriptors();
    let tops = [old, new];
    let mut pairs = Pairs::new(tops.clone().map(|top| Box::new(Names::below(top)) as _), are_alike);
    let (mut failures, mut out) = (Failures::default(), BufWriter::new(io::stdout().lock()));
    let mut written = Ok(());
    while written.is_ok() {
        let batch: Vec<Pair> = pairs.by_ref().take(BATCH_MAX).collect();
        if batch.is_empty() {
            break;
        }
        for lines in examine(&batch, &tops, args.json) {
            match lines {
                Ok(lines) => written = written.and_then(|()| out.write_all(lines.as_bytes())),
                Err(error) => failures.add(error),
            }
        }
    }
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failed::new("cannot print", error).into()),
        _ => failures.end().map(|()| ExitCode::SUCCESS),
    }
}
