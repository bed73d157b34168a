//! `holdfast leave`: takes this node or client out of its cluster.

use super::state::State;
use super::systemd::Systemd;
use crate::cli::block_on;
use crate::cli::output::Output;
use crate::cli::terminal::confirmed;
use holdfast_admin::install::{Layout, leave};
use holdfast_common::error::ClientError;
use serde_json::json;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Removes the units and mount points of this machine, ends the membership of its node, and revokes its key. The grants
of its name end too, unless another machine has that name. The configuration and the metadata are put aside, so the
machine can join again. A node that the quorum needs is refused.

Examples:
  holdfast leave
  holdfast leave --force     # the cluster is gone, or has revoked this machine

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Change only this machine, and do not ask the cluster
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let mut systemd = Systemd::find("an installation of `init --dir` ends with Ctrl-C")?;
    let layout = Layout::system();
    let before = State::of(&layout);
    if args.force || layout.client_config().exists() || layout.node_config().exists() {
        if !args.yes && !confirmed("unmount all volumes, and take this machine out of its cluster?")? {
            return Err(ClientError::Failed("nothing was changed".to_owned()));
        }
        block_on(leave(&layout, args.force, &mut systemd, &args.output))?;
    }
    args.output.change(before.has_changed(&layout), json!({}), "This machine belongs to no cluster now.");
    Ok(ExitCode::SUCCESS)
}
