//! `holdfast renew`: renews this machine's certificates, and updates its list of nodes.

use super::state::State;
use super::systemd::Systemd;
use crate::cli::block_on;
use crate::cli::flags::installation::layout;
use crate::cli::output::Output;
use holdfast_admin::install::{Layout, Services, renew};
use holdfast_common::error::ClientError;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
For machines of `init` and `join`, where holdfast-renew.timer runs it each night. A certificate is renewed in its last
year, and running services take it within seconds. The upkeep of a node with /etc/holdfast/setup signs it. This also
covers the certificates of the machine's proxies, mounts, gateways and members of cache groups.

Example:
  holdfast renew

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// The directory of `holdfast init --dir` [default: that of $HOLDFAST_ENV_FILE, or the system's installation]
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let layout = layout(args.dir)?;
    let before = State::of(&layout);
    let renewed = block_on(renew(&layout, &args.output));
    // Also after a failure, for the certificates that were renewed.
    if layout == Layout::system()
        && let Ok(mut systemd) = Systemd::find("")
    {
        systemd.reload_proxies()?;
    }
    renewed?;
    args.output.change(before.has_changed(&layout), json!({}), "");
    Ok(ExitCode::SUCCESS)
}
