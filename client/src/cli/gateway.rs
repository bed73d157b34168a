//! `holdfast gateway` and `holdfast webdav`: start the program holdfast-gateway, which is beside this one. Few machines
//! need it, and it is large.

use holdfast_common::error::{ClientError, Failed};
use holdfast_daemon::text::printable::AsPrintable;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

const NAME: &str = "holdfast-gateway";

#[derive(Clone, Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub struct Args {
    /// Those of holdfast-gateway: --help lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
    pub args: Vec<OsString>,
}

/// # Errors
/// Failed: the program is not installed.
pub fn run(flags: &[&str], args: Args) -> Result<ExitCode, ClientError> {
    let beside = std::env::current_exe().ok().map(|program| program.with_file_name(NAME)).filter(|path| path.exists());
    let program = beside.unwrap_or_else(|| PathBuf::from(NAME));
    // Returns only if it fails.
    let error = Command::new(&program).args(flags).args(args.args).exec();
    Err(Failed::new(format_args!("cannot start {}", program.printable()), error).into())
}
