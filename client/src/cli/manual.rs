//! `holdfast manual`: writes man pages and shell completions, for packages.

use clap::CommandFactory;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::process::manual;
use holdfast_daemon::text::printable::AsPrintable;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Directory to write to
    dir: PathBuf,
}

/// # Errors
/// The directory cannot be written to.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let written = manual::write(super::Cli::command(), &args.dir);
    written.context(args.dir.printable())?;
    Ok(ExitCode::SUCCESS)
}
