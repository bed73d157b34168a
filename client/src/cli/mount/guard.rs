//! The hidden command that runs the guard of a mount.

use holdfast_common::error::ClientError;
use holdfast_fuse::mount::guard;
use std::path::PathBuf;
use std::process::ExitCode;

pub use guard::NAME;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Id of the mount's process
    process: u32,
    /// Minor number of the mount's device, which is also the number of its FUSE connection
    device: u32,
    dir: PathBuf,
    /// Id of the mount's keeper
    keeper: u32,
}

/// # Errors
/// Failed: the kernel does not tell when the mount's process ends.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    guard::watch(args.process, args.device, &args.dir, args.keeper).map(|()| ExitCode::SUCCESS)
}
