//! `holdfast rmr`: removes directories with all that is in them. The mount does the work, with the caller's rights.

use super::failures::Failures;
use crate::cli::flags::gone::GoneFlag;
use crate::cli::output::Output;
use crate::cli::terminal::spinner;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_fuse::control;
use holdfast_proto::pb;
use holdfast_trees::files::{failed, open_above};
use serde_json::json;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const EXAMPLES: &str = "\
Files go to the trash if the volume has one, as with rm. After Ctrl-C, what is gone stays gone.
A snapshot goes as a whole, counts as one, and never goes to the trash.
A path that fails does not stop the others. As with rm, a path must not end with . or ..

Examples:
  holdfast rmr /mnt/data/old-runs
  holdfast rmr /mnt/data/run-*

Exit codes: 0 all paths are removed; 1 one or more failed; 2 wrong usage.";

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Directories or files on a mount
    #[arg(value_name = "PATH", required = true)]
    pub paths: Vec<PathBuf>,
    #[command(flatten)]
    gone: GoneFlag,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// Failed: something cannot be removed, or is not on a Holdfast mount.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (mut count, progress) = (0_u64, spinner("removing"));
    let mut failures = Failures::default();
    for path in &args.paths {
        let removed = remove(path, &mut |more| {
            count += more;
            progress.set_message(removed(count));
        });
        match removed {
            Err(error) if args.gone.if_exists && error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => progress.suspend(|| failures.add(failed(path, &error))),
            Ok(()) => {}
        }
    }
    progress.finish_and_clear();
    let object = json!({ "changed": count > 0, "entries": count });
    args.output.result(&object, &removed(count));
    failures.end().map(|()| ExitCode::SUCCESS)
}

fn remove(path: &Path, removed: &mut impl FnMut(u64)) -> io::Result<()> {
    // The name itself, also if it is a symbolic link.
    let (dir, name) = open_above(path)?;
    // A slash at the end asks for a directory. With it, lstat(2) would follow a link.
    if path.as_os_str().as_bytes().ends_with(b"/") && !fs::symlink_metadata(path.components().as_path())?.is_dir() {
        return Err(io::Error::from_raw_os_error(libc::ENOTDIR));
    }
    let request = pb::RemoveTreeRequest { name: Bytes::copy_from_slice(name) };
    let top = control::WatchedName::at(path);
    remove_in(&dir, &request, removed)?;
    top.send_event();
    Ok(())
}

fn remove_in(dir: &File, request: &pb::RemoveTreeRequest, removed: &mut impl FnMut(u64)) -> io::Result<()> {
    let mut was_there = false;
    loop {
        let pb::RemoveTreeReply { count, is_done } = match control::call(dir, request.clone()) {
            // Somebody else has removed the rest.
            Err(error) if was_there && error.kind() == io::ErrorKind::NotFound => return Ok(()),
            step => step?,
        };
        was_there = true;
        removed(count);
        if is_done {
            return Ok(());
        }
    }
}

fn removed(count: u64) -> String {
    counted(count, "file or directory is removed", "files and directories are removed")
}
