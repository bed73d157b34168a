//! `holdfast attach`: mounts a volume on this machine, now and at each boot.

use super::state::State;
use super::systemd::Systemd;
use crate::cli::block_on;
use crate::cli::mount::line::Line;
use crate::cli::output::Output;
use holdfast_admin::install::{Attach, Layout, attach};
use holdfast_common::error::ClientError;
use serde_json::json;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Checks the bucket and the keys, and enables the unit that mounts /mnt/VOLUME. A client needs a grant, and a
node the separate backup key if the volume has one.

With -o, the volume is unmounted as by `holdfast umount`, and mounted anew. The old options stay if that fails, or if
the mount does not start with the new ones.

Examples:
  holdfast attach photos
  holdfast attach photos -o noatime,cache-dir=/var/cache/holdfast
  holdfast attach payroll --no-mount --key-file /etc/holdfast/payroll-backup.key     # so that this node backs it up

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Name of the volume
    volume: String,
    /// Options of the mount, with commas, in place of all that it has; they also count after a boot
    #[arg(short, long, value_name = "LIST", conflicts_with = "no_mount")]
    options: Option<String>,
    /// Let the list leave out this option, which protects or confines the mount, such as ro or subdir; may be repeated
    #[arg(long, value_name = "NAME", requires = "options")]
    unset: Vec<String>,
    #[command(flatten)]
    flags: VolumeFlags,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, clap::Args)]
pub struct VolumeFlags {
    /// File with a data key or a backup key, which must stay there; may be repeated
    #[arg(long, value_name = "FILE")]
    key_file: Vec<PathBuf>,
    /// Mount nothing
    #[arg(long)]
    no_mount: bool,
}

impl VolumeFlags {
    pub fn options(&self) -> Attach {
        Attach { key_files: self.key_file.clone(), without_mount: self.no_mount, ..Attach::default() }
    }
}

pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    if let Some(list) = &args.options {
        Line::of(&[args.volume.as_str(), "/mnt", "-o", list].map(OsString::from))?.parse()?;
    }
    let mut systemd = Systemd::find("without them, use `holdfast mount`")?;
    let layout = Layout::system();
    let before = State::of(&layout);
    let options = Attach { mount_options: args.options.clone(), unset: args.unset.clone(), ..args.flags.options() };
    block_on(attach(&layout, &args.volume, &options, &mut systemd, &args.output))?;
    let has_changed = args.options.is_some() || before.has_changed(&layout);
    args.output.change(has_changed, json!({ "volume": args.volume }), "");
    Ok(ExitCode::SUCCESS)
}
