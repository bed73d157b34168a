//! `holdfast volumes`: lists the volumes that the caller may use, with their last backups and checks.

use crate::cli::{ClusterFlags, block_on, now, print_json, print_line, show, size};
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_common::error::ClientError;
use holdfast_proto::{checks, pb};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Print JSON: the status of each volume, without sessions
    #[arg(long)]
    json: bool,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (_, config) = args.cluster.load()?;
    let volumes = block_on(holdfast_admin::doctor::volumes(config, true))?;
    match args.json {
        true => print_json(&volumes.iter().map(as_json).collect()),
        false => print_line(&as_text(&volumes, now())),
    }
    Ok(ExitCode::SUCCESS)
}

fn as_json(volume: &pb::VolumeStatusReply) -> serde_json::Value {
    serde_json::json!(show::status(volume, Some(holdfast_admin::time::now_ms())))
}

fn as_text(volumes: &[pb::VolumeStatusReply], now: i64) -> String {
    let (mut table, mut problems) = (Table::new(), String::new());
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["VOLUME", "USED", "FILES", "BACKUP", "VERIFY", "FSCK", "GC", "SCRUB", "BUCKET"]);
    for volume in volumes {
        let pb::VolumeSettings { name, storage, .. } = volume.settings.clone().unwrap_or_default();
        problems.extend(checks::complaints(volume, now).map(|line| format!("\n{name}: {line}")));
        let succeeded = |check| volume.upkeep.as_ref()?.checks.iter().find(|state| state.check() == check)?.succeeded;
        let times = [volume.backed_up.map(|time| time.sec)].into_iter().chain(checks::ALL.map(succeeded));
        let usage = [name, size::show(volume.used_bytes), volume.used_inodes.to_string()].into_iter();
        table.add_row(usage.chain(times.map(|time| age(time, now))).chain([storage.unwrap_or_default().url]));
    }
    table.trim_fmt() + &problems
}

fn age(time: Option<i64>, now: i64) -> String {
    match time.map(|time| now.saturating_sub(time).max(0) / 60) {
        None => "never".to_owned(),
        Some(minutes @ ..120) => format!("{minutes}m ago"),
        Some(minutes @ 120..2880) => format!("{}h ago", minutes / 60),
        Some(minutes) => format!("{}d ago", minutes / 1440),
    }
}
