//! `holdfast join`: makes this machine the node or the client that an invitation names.

use super::attach::VolumeFlags;
use super::state::State;
use super::systemd::Systemd;
use crate::cli::block_on;
use crate::cli::output::Output;
use holdfast_admin::install::{Invitation, Join, Layout, join};
use holdfast_common::error::ClientError;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const EXAMPLES: &str = "\
Checks that this machine reaches the cluster and its buckets, writes /etc/holdfast, and mounts the volumes now and at each
boot. A node also gets the metadata, and stands by to make backups. The second node votes only when the third has joined.
You can repeat the command after any failure, or to update this machine's list of nodes.

No invitation has the keys of volumes. Copy them to the same paths as on the inviting machine, or name them with
--key-file. A node needs only separate backup keys. It mounts the volumes whose data keys it has.

Example:
  holdfast join invitation

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// File with the output of `holdfast invite`; - reads standard input
    invitation: PathBuf,
    #[command(flatten)]
    volumes: VolumeFlags,
    /// Become the invited node although its address is not one of this machine, as behind NAT
    #[arg(long)]
    any_address: bool,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let file = if args.invitation == Path::new("-") { Path::new("/dev/stdin") } else { &args.invitation };
    let invitation = Invitation::read(file)?;
    let mut systemd = Systemd::find("docs/operate/by-hand.md has the installation by hand")?;
    let options = Join { volumes: args.volumes.options(), any_address: args.any_address };
    let layout = Layout::system();
    let before = State::of(&layout);
    block_on(join(&layout, &invitation, options, &mut systemd, &args.output))?;
    systemd.enable_renewal()?;
    args.output.change(before.has_changed(&layout), json!({}), "");
    Ok(ExitCode::SUCCESS)
}
