//! `holdfast import`.

use holdfast_common::error::ClientError;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct Args {}

/// # Errors
/// One line that names what to do.
pub fn run(_: Args) -> Result<ExitCode, ClientError> {
    Err(ClientError::Failed("this build has no import".into()))
}
