//! `holdfast detach`: removes the mount of a volume from this machine, and on request the volume itself.

use super::systemd::Systemd;
use crate::cli::terminal::{Terminal, confirmed};
use crate::cli::{block_on, print_line};
use holdfast_admin::boxed;
use holdfast_admin::destroy::{Destroyed, Destruction};
use holdfast_admin::install::{Layout, Units, check_unmounted_elsewhere, detach};
use holdfast_common::error::ClientError;
use holdfast_proto::limits::volume_name_ok;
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
    /// Also remove its other units, and delete the volume with all its files, as `holdfast destroy` does
    #[arg(long)]
    destroy: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let name = &args.volume;
    if !volume_name_ok(name) {
        return Err(ClientError::Usage(format!("{name:?} is not the name of a volume: see `holdfast volumes`")));
    }
    let mut systemd = Systemd::find("without them, use `holdfast umount`")?;
    if args.destroy {
        block_on(destroy(name, args.yes, &mut systemd))?;
    } else if detach(&Layout::system(), name, &mut systemd)? {
        print_line(&format!("Volume {name} is detached. `holdfast attach {name}` mounts it again."));
    } else {
        print_line(&format!("This machine has no unit and no mount point for a volume {name}."));
    }
    Ok(ExitCode::SUCCESS)
}

async fn destroy(name: &str, is_confirmed: bool, systemd: &mut Systemd) -> Result<(), ClientError> {
    let layout = Layout::system();
    let config = check_unmounted_elsewhere(&layout, name).await?;
    let destruction = Destruction::plan(config, name, None, false).await?;
    let question = format!("delete volume {name} for good, with {} files and directories?", destruction.files);
    if !is_confirmed && !confirmed(&question)? {
        return Err(ClientError::Failed("nothing was changed".to_owned()));
    }
    detach(&layout, name, systemd)?;
    systemd.remove(&format!("holdfast-*@{name}.service"))?;
    let Destroyed { url, prefix, deleted, kept } =
        boxed::destroy(destruction, &Terminal, Box::pin(std::future::pending())).await?;
    print_line(&format!("Volume {name} is gone. Its backups stay in {url} below backup-{name}/."));
    if deleted.is_none() || kept > 0 {
        print_line(&format!("Objects that another cluster may need stay below {prefix}."));
    }
    Ok(())
}
