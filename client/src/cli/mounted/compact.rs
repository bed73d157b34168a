//! `holdfast compact`: rewrites files that random writes have left in many small pieces, place by place. Mounts do the
//! same by themselves after many writes. The mount that has the file does the work, so no credentials are needed.

use super::failures::Failures;
use crate::cli::terminal::{bar, spinner};
use crate::cli::{print_json, print_line};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_proto::{ROOT_INO, pb};
use holdfast_trees::entry::Entry;
use holdfast_trees::files::{self, failed, is_passed_over, is_unserved};
use nix::sys::statvfs::{FsFlags, Statvfs, statvfs};
use serde_json::json;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const EXAMPLES: &str = "\
Programs may use the files meanwhile. After Ctrl-C, what is done stays done. A path that fails stops no other.

Examples:
  holdfast compact /mnt/data/app.db
  holdfast compact /mnt/data/postgres        # all files below a directory
  holdfast compact /mnt/data                 # all files; as root, also the objects that small files share

Exit codes: 0 done, also if nothing had to be done; 1 failed; 2 wrong usage.";

/// Smaller files never have enough pieces.
const FILE_BYTES_MIN: u64 = 64 << 10;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Files on a mount, or directories with such files
    #[arg(value_name = "PATH", required = true)]
    pub paths: Vec<PathBuf>,
    /// Print JSON: one object for each file that was changed
    #[arg(long)]
    pub json: bool,
}

/// # Errors
/// Failed: a file cannot be written, is not on a Holdfast mount, or the mount could not do it.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (mut seen_count, mut changed_count) = (0, 0);
    let mut failures = Failures::default();
    for path in &args.paths {
        let walked = files::each(path, &mut |Entry { path, short_path, .. }, metadata| {
            if metadata.len() < FILE_BYTES_MIN {
                return Ok(());
            }
            seen_count += 1;
            let (before, after) = match compact(short_path, metadata.len()) {
                Ok(counts) => counts,
                Err(error) if is_passed_over(&error) || is_in_snapshot(short_path, &error) => return Ok(()),
                Err(error) if is_unserved(&error) => return Err(failed(path, &error)),
                Err(error) => {
                    failures.add(failed(path, &error));
                    return Ok(());
                }
            };
            // A rewrite may leave the number of pieces as it is.
            if after.compacted_bytes == before.compacted_bytes {
                return Ok(());
            }
            changed_count += 1;
            let (before, after) = (before.piece_count, after.piece_count);
            let path = path.to_string_lossy();
            match args.json {
                true => print_json(&json!({ "changed": true, "path": path, "slices_before": before, "slices": after })),
                false => print_line(&format!(
                    "{}: {} before, {after} now",
                    path.printable(),
                    counted(before, "slice", "slices")
                )),
            }
            Ok(())
        });
        if let Err(error) = walked.and_then(|()| compact_volume(path).map_err(|error| failed(path, &error))) {
            failures.add(error);
        }
    }
    if !args.json && (failures.is_empty() || changed_count > 0) {
        print_line(&format!("{changed_count} of {} rewritten", counted(seen_count, "file was", "files were")));
    }
    failures.end().map(|()| ExitCode::SUCCESS)
}

fn is_in_snapshot(path: &Path, error: &io::Error) -> bool {
    let is_writable = |mount: Statvfs| !mount.flags().contains(FsFlags::ST_RDONLY);
    error.kind() == io::ErrorKind::ReadOnlyFilesystem && statvfs(path).is_ok_and(is_writable)
}

fn layout(file: &File) -> io::Result<pb::FileLayout> {
    Ok(control::call(file, pb::InfoRequest {})?.layout.unwrap_or_default())
}

/// Returns the layout before and after.
fn compact(path: &Path, size: u64) -> io::Result<(pb::FileLayout, pb::FileLayout)> {
    let file =
        OpenOptions::new().read(true).write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    let before = layout(&file)?;
    let progress = bar("compacting", size);
    let mut from = Some(0);
    while let Some(at) = from {
        progress.set_position(at);
        from = control::call(&file, pb::CompactRequest { from: at })?.next;
    }
    progress.finish_and_clear();
    Ok((before, layout(&file)?))
}

/// Frees objects that small files share, if the path is the mounted directory, and the caller is root.
fn compact_volume(path: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_dir() || metadata.ino() != ROOT_INO || !nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    let (dir, waiting) = (File::open(path)?, spinner("freeing objects that small files share"));
    let all = loop {
        match control::call(&dir, pb::CompactRequest { from: 0 }) {
            Ok(reply) if reply.next.is_some() => {}
            // A client that may use a part of the volume compacts files, but not what they share with others.
            Err(error) if error.raw_os_error() == Some(libc::EACCES) => break Ok(()),
            other => break other.map(drop),
        }
    };
    waiting.finish_and_clear();
    all
}
