//! `holdfast umount`: unmounts a volume, and returns when the mount's process has uploaded all data and ended.

use holdfast_common::error::ClientError;
use holdfast_fuse::mount::end::Unmount;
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
}

/// # Errors
/// Failed: the directory is no mount, or is busy, or the mount process does not end, or has not saved all data.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    Unmount { dir: &args.dir, by_force: args.force, waiting }.run().map(|()| ExitCode::SUCCESS)
}

pub(super) fn waiting(dir: &Path, pid: u32, awaited: &str) {
    eprintln!(
        "process {pid} has unsaved data, and is waiting for {awaited}; `holdfast umount --force {}` gives up what \
         cannot be saved",
        dir.display()
    );
}
