//! `holdfast setup`: writes what the machines of a new cluster need in /etc/holdfast.

use crate::cli::print_line;
use crate::cli::terminal::Terminal;
use holdfast_admin::setup::set_up;
use holdfast_common::error::ClientError;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Creates an authority, certificates and configurations, in one directory for each kind of machine:

  holdfast-setup/authority             keep this private: it can sign any certificate
  holdfast-setup/meta1.example.net     for this metadata node
  holdfast-setup/client                for every client
  holdfast-setup/cache                 in addition, for clients that serve their cache to others
  holdfast-setup/admin                 for machines of administrators

Copy the files of each directory to /etc/holdfast on its machines. docs/operate/install.md describes every step up to a
mounted volume.

Examples:
  holdfast setup meta1.example.net meta2.example.net meta3.example.net
  scp holdfast-setup/meta1.example.net/* root@meta1.example.net:/etc/holdfast/

Run the same command again to renew all certificates. It keeps keys and configurations.

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Metadata nodes: one, three or five names or addresses that all machines can reach
    #[arg(value_name = "HOST[:PORT]", required = true, num_args = 1..)]
    nodes: Vec<String>,
    /// Directory to write to
    #[arg(long, default_value = "holdfast-setup")]
    dir: PathBuf,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    set_up(&args.dir, &args.nodes, &Terminal)?;
    print_line("copy the files of each directory to /etc/holdfast on its machines");
    Ok(ExitCode::SUCCESS)
}
