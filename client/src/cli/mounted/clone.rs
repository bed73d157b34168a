//! `holdfast clone`: copies a tree as it is at one moment, without its data. The mount asks the cluster for it, with
//! the caller's rights.

use crate::cli::output::Output;
use crate::cli::terminal::Shown;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_trees::files::{failed, open_above};
use serde_json::json;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
DST appears whole or not at all, and others may go on writing in SRC. Modes, times, links and extended attributes are
kept. As with `cp -a`, only root keeps the owners. The clone counts in quotas like a copy. A snapshot that root makes
counts in no quota of a user or group. A snapshot leaves out the snapshots that lie in SRC.

Examples:
  holdfast clone /mnt/data/checkout /mnt/data/build-17
  holdfast clone --read-only /mnt/data/db /mnt/data/db-before-upgrade
  holdfast rmr /mnt/data/db-before-upgrade

Exit codes: 0 done; 1 failed; 2 wrong usage.";

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Directory or file on a mount
    #[arg(value_name = "SRC")]
    pub source: PathBuf,
    /// New name on the same mount
    #[arg(value_name = "DST")]
    pub target: PathBuf,
    /// Make a snapshot of a directory: nobody can change it, and `holdfast rmr` removes it
    #[arg(long)]
    pub read_only: bool,
    /// JuiceFS's flag for what is always done here
    #[arg(short, long, hide = true)]
    pub preserve: bool,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// Failed, with the reason.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    // Opening a pipe would wait for a writer.
    let source = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(&args.source);
    let source = source.map_err(|error| failed(&args.source, &error))?;
    let (dir, name) = open_above(&args.target).map_err(|error| failed(&args.target, &error))?;
    let count = copy(&source, (&dir, name), args.read_only).map_err(|error| {
        let (source, target, why) = (args.source.printable(), args.target.printable(), explain(&error, args.read_only));
        ClientError::Failed(format!("cannot clone {source} to {target}: {why}"))
    })?;
    control::WatchedName::at(&args.target).send_event();
    let object = json!({ "path": args.target.to_string_lossy(), "entries": count });
    args.output.change(
        true,
        object,
        &format!("{} cloned", counted(count, "file or directory is", "files and directories are")),
    );
    Ok(ExitCode::SUCCESS)
}

/// Clones `source` to a name in a directory. Returns the number of files and directories.
pub(super) fn copy(source: &File, target: (&File, &[u8]), read_only: bool) -> io::Result<u64> {
    let progress = Shown::spinner("cloning");
    let outcome = holdfast_trees::clone::copy(source, target, read_only, &progress);
    progress.bar().finish_and_clear();
    outcome
}

pub(super) fn explain(error: &io::Error, read_only: bool) -> String {
    let why = match error.raw_os_error().unwrap_or_default() {
        libc::ENOTTY | libc::EXDEV => "both must be on the same holdfast mount",
        libc::EACCES => "permission denied: you must be able to read all of the source, and to make the new name",
        libc::EPERM => "not permitted: only root clones devices, and nobody clones the trash or into it",
        libc::ENOTEMPTY => {
            "something is mounted below the source, and may hide files from you: see `findmnt`, and use `cp -a`"
        }
        libc::ENXIO => {
            "the mount cannot find the source in your mount table, so it cannot tell which files are hidden from you: \
             use `cp -a`, or run this outside of a chroot and in the mount's pid namespace"
        }
        libc::ENOTDIR if read_only => "--read-only is for directories",
        libc::ESTALE => "the clone was interrupted for too long, or its directory has changed: run the command again",
        libc::ELOOP => "the tree is more than 4094 directories deep: see `find SRC -mindepth 4095 -type d -prune`",
        _ => &error.to_string(),
    };
    why.to_owned()
}
