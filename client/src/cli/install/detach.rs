//! `holdfast detach`: removes the mount of a volume from this machine, and on request the volume itself.

use super::systemd::Systemd;
use crate::cli::block_on;
use crate::cli::output::Output;
use holdfast_admin::install::{Layout, destroy, detach};
use holdfast_common::error::ClientError;
use holdfast_proto::limits::volume_name_ok;
use serde_json::json;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Unmounts the volume, disables its mount and its snapshots on this machine, and removes /mnt/VOLUME.

Examples:
  holdfast detach photos               # the files stay in the volume
  holdfast detach photos --destroy     # on the last machine that mounts it

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Name of the volume
    volume: String,
    /// Also remove its other units, and delete the volume with all its files and backups
    #[arg(long)]
    destroy: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let name = &args.volume;
    if !volume_name_ok(name) {
        return Err(ClientError::Usage(format!("{name:?} is not the name of a volume: see `holdfast volumes`")));
    }
    let mut systemd = Systemd::find("without them, use `holdfast umount`")?;
    let (has_changed, text) = if args.destroy {
        (block_on(destroy(&Layout::system(), name, args.yes, &mut systemd, &args.output))?, String::new())
    } else if detach(&Layout::system(), name, &mut systemd)? {
        (true, format!("Volume {name} is detached. `holdfast attach {name}` mounts it again."))
    } else {
        (false, format!("This machine has no unit and no mount point for a volume {name}."))
    };
    args.output.change(has_changed, json!({ "volume": name }), &text);
    Ok(ExitCode::SUCCESS)
}
