//! `holdfast invite`: prints the invitation of one machine, or revokes it.

use crate::cli::terminal::Terminal;
use crate::cli::{block_on, print_line};
use holdfast_admin::Operator;
use holdfast_admin::install::{Guest, Layout, invite, revoke};
use holdfast_common::error::ClientError;
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Run it as root on the machine of `holdfast init`. An invitation is a secret: it has the key of one machine, and for a node
also the key that protects the credentials of buckets. Inviting a machine again renews its certificate.

Examples:
  holdfast invite meta2.example.net >invitation     # then, on that machine: holdfast join invitation
  holdfast invite --client laptop | ssh root@laptop holdfast join -
  holdfast invite --client laptop --revoke

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// A new metadata node, as all machines reach it
    #[arg(value_name = "HOST[:PORT]", required_unless_present = "client", conflicts_with = "client")]
    node: Option<String>,
    /// A machine that only mounts, with a name of your choice
    #[arg(long, value_name = "NAME")]
    client: Option<String>,
    /// Shut that machine out, whether it has joined or not
    #[arg(long)]
    revoke: bool,
    /// The directory of `holdfast init --dir` [default: that of $HOLDFAST_ENV_FILE, or the system's installation]
    #[arg(long)]
    dir: Option<PathBuf>,
}

fn layout(dir: Option<PathBuf>) -> Result<Layout, ClientError> {
    let of_variable = || Some(PathBuf::from(std::env::var_os("HOLDFAST_ENV_FILE")?).parent()?.join("."));
    let dir = dir.or_else(of_variable).filter(|dir| *dir != Layout::system().config);
    dir.map_or_else(|| Ok(Layout::system()), |dir| Layout::below(&dir))
}

/// The shell creates a file that everybody can read.
fn print_secret(text: &str) -> io::Result<()> {
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    if output.metadata()?.is_file() && output.set_permissions(Permissions::from_mode(0o600)).is_err() {
        Terminal.remark("warning: others may be able to read the file of this invitation");
    }
    writeln!(output, "{text}")
}

pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let layout = layout(args.dir)?;
    let guest = args.node.map_or_else(|| Guest::Client(args.client.unwrap_or_default()), Guest::Node);
    if args.revoke {
        block_on(revoke(&layout, &guest))?;
        print_line("The invitation is revoked.");
    } else {
        let invitation = block_on(invite(&layout, &guest, &Terminal))?;
        let printed = print_secret(&invitation.to_json());
        printed.map_err(|error| ClientError::Failed(format!("cannot write the invitation: {error}")))?;
    }
    Ok(ExitCode::SUCCESS)
}
