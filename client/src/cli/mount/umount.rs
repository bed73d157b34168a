//! `holdfast umount`: unmounts a volume, and returns when the mount's process has uploaded all data and ended.

use crate::cli::output::Output;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::mount::end::Unmount;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Directory on which the volume is mounted
    pub dir: PathBuf,
    /// Unmount even if processes use the mount, or its own process hangs or is gone; calls fail, and data that cannot
    /// be saved now is lost
    #[arg(short = 'f', long)]
    pub force: bool,
    /// Succeed also if nothing is mounted there, as after an earlier run
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// Failed: the directory is no mount, or is busy, or the mount process does not end, or has not saved all data.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let unmount = Unmount { dir: &args.dir, by_force: args.force, waiting };
    let has_changed = if args.if_exists {
        !matches!(args.dir.try_exists(), Ok(false)) && unmount.run_if_mounted()?
    } else {
        unmount.run()?;
        true
    };
    args.output.change(has_changed, json!({ "path": args.dir.to_string_lossy() }), "");
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn waiting(dir: &Path, pid: u32, awaited: &str) {
    eprintln!(
        "process {pid} has unsaved data, and is waiting for {awaited}; `holdfast umount --force {}` gives up what \
         cannot be saved",
        dir.printable()
    );
}
