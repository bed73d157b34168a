//! `holdfast usage`: what takes the space of a volume and of its bucket, and who has the most.

use crate::cli::output::Output;
use crate::cli::owner::{group_name, user_name};
use crate::cli::{ClusterFlags, block_on, show, size};
use holdfast_admin::boxed;
use holdfast_admin::check::usage::{BucketSize, Usage};
use holdfast_admin::inspection::Inspection;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::limits::USAGE_ENTRIES_MAX;
use holdfast_proto::pb;
use serde_json::{Value, json};
use std::process::ExitCode;

const EXAMPLES: &str = "\
SIZE is the sum of the sizes of files, as quotas and `holdfast volumes` count it. STORED is their data in the bucket,
before compression. Data that several files share is stored once, and counts for the first line that needs it.
History is removed or overwritten data that backups still need. Garbage is about to be deleted.
The lists of users, groups and directories have sizes. The trash counts for the directory that it was removed from.

Examples:
  holdfast usage /mnt/data
  holdfast usage data --no-bucket --entries 30

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Number of users, groups and directories to list
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(USAGE_ENTRIES_MAX)))]
    entries: u32,
    /// Do not list the bucket, which takes as long as `holdfast gc`
    #[arg(long)]
    no_bucket: bool,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let usage = block_on(async {
        let volume = Inspection::open(config, url.volume()?, "usage", &args.output).await?;
        let usage = boxed::usage(&volume, args.entries, !args.no_bucket).await;
        volume.close().await;
        usage
    })?;
    args.output.result(&as_json(&usage), &as_text(&usage));
    Ok(ExitCode::SUCCESS)
}

fn as_json(usage: &Usage) -> Value {
    let report = &usage.report;
    let mut shown = show::usage(report);
    for user in &mut shown.users {
        user.whose["user"] = user_name(user.id as u32).into();
    }
    for group in &mut shown.groups {
        group.whose["group"] = group_name(group.id as u32).into();
    }
    let mut object = json!(shown);
    object["inline_bytes"] = usage.inline_bytes.into();
    object["imported_bytes"] = usage.imported_bytes.into();
    let bucket = |bucket: BucketSize| {
        json!({
            "bytes": bucket.total_bytes(),
            "backups_bytes": bucket.backups_bytes,
            "leaked_bytes": bucket.leaked_bytes,
            "other_bytes": bucket.other_bytes,
            "difference_bytes": bucket.difference_bytes(report),
        })
    };
    object["bucket"] = usage.bucket.map(bucket).into();
    object
}

fn as_text(usage: &Usage) -> String {
    let report = &usage.report;
    let mut blocks = vec![parts(usage).join("\n")];
    let outside = [(usage.inline_bytes, "are on the metadata nodes"), (usage.imported_bytes, "are in other buckets")];
    let note = |(bytes, place): (u64, &str)| (bytes > 0).then(|| format!("{} of data {place}.", size::show(bytes)));
    blocks.push(outside.into_iter().filter_map(note).collect::<Vec<_>>().join("\n"));
    let named = |name: Option<String>, id: u64| name.unwrap_or_else(|| id.to_string());
    blocks.push(shares("USER", &report.users, &|user| named(user_name(user.id as u32), user.id)));
    blocks.push(shares("GROUP", &report.groups, &|group| named(group_name(group.id as u32), group.id)));
    blocks.push(shares("DIRECTORY", &report.directories, &|dir| dir.path.printable().to_string()));
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n\n")
}

fn parts(usage: &Usage) -> Vec<String> {
    let report = &usage.report;
    let row =
        |name: &str, files: &str, size: &str, stored: &str| format!("{name:<28}{files:>11}{size:>12}{stored:>12}");
    let stored = |name: &str, bytes: u64| row(name, "", "", &size::show(bytes));
    let of_files = |name: &str, part: pb::UsagePart| {
        row(name, &part.inodes.to_string(), &size::show(part.size_bytes), &size::show(part.stored_bytes))
    };
    let [live, trash, snapshots] = [report.live, report.trash, report.snapshots].map(Option::unwrap_or_default);
    let total = pb::UsagePart {
        inodes: live.inodes + trash.inodes + snapshots.inodes,
        size_bytes: live.size_bytes.saturating_add(trash.size_bytes).saturating_add(snapshots.size_bytes),
        stored_bytes: report.stored_bytes(),
    };
    let mut lines = vec![
        row("", "FILES", "SIZE", "STORED"),
        of_files("live data", live),
        of_files("trash", trash),
        of_files("snapshots", snapshots),
        stored("history", report.history_bytes),
        stored("garbage", report.garbage_bytes),
        of_files("volume", total),
    ];
    let Some(bucket) = usage.bucket else { return lines };
    let difference = bucket.difference_bytes(report);
    let additions = [
        ("+ backups of the metadata", bucket.backups_bytes),
        ("+ leaked, until the next gc", bucket.leaked_bytes),
        ("+ not of this volume's files", bucket.other_bytes),
        ("+ headers, and new data", difference.max(0).unsigned_abs()),
        ("- compressed, or not there", difference.min(0).unsigned_abs()),
    ];
    lines.extend(additions.into_iter().filter(|(_, bytes)| *bytes > 0).map(|(name, bytes)| stored(name, bytes)));
    lines.push(stored("bucket", bucket.total_bytes()));
    lines
}

fn shares(title: &str, all: &[pb::UsageShare], name_of: &dyn Fn(&pb::UsageShare) -> String) -> String {
    if all.is_empty() {
        return String::new();
    }
    let row = |share: &pb::UsageShare| {
        let [live, trash, snapshots] = [share.live_bytes, share.trash_bytes, share.snapshot_bytes].map(size::show);
        format!("\n{live:>11}{trash:>12}{snapshots:>12}{:>12}  {}", share.live_inodes, name_of(share))
    };
    let rows: String = all.iter().map(row).collect();
    format!("{:>11}{:>12}{:>12}{:>12}  {title}{rows}", "LIVE", "TRASH", "SNAPSHOTS", "LIVE FILES")
}
