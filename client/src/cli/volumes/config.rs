//! `holdfast config`: shows or changes a volume's settings.

use crate::cli::flags::schedule::ScheduleFlags;
use crate::cli::flags::store::{LifecycleFlag, StoreFlags};
use crate::cli::flags::volume::{inline_max, trash_days};
use crate::cli::terminal::Terminal;
use crate::cli::{ClusterFlags, block_on, directory, print_json, show, size};
use holdfast_admin::backup::policy;
use holdfast_admin::reconfigure::{Options, keep_changes, reconfigure};
use holdfast_admin::storage::names;
use holdfast_blocks::codec::formats::Compression;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::units;
use holdfast_meta::MetaClient;
use holdfast_proto::custody::BACKUP_INTERVAL_MAX_S;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  holdfast config data                           # shows the settings
  holdfast config data --capacity 20T --inodes 0
  holdfast config data --trash-days 7            # keeps removed files for a week
  holdfast config data --trash-size 100G         # but no more than these
  holdfast config data --snapshot-every 1d --snapshot-keep 7
  holdfast config data --keep-changes 1d         # for `holdfast watch`
  holdfast config data --history 7d              # keeps every moment of the last week
  holdfast config data --keep-daily 7            # keeps a backup of each of the last seven days
  holdfast config data --update-credentials      # from the environment, --credentials-file or a prompt
  holdfast config data --bucket http://new-host:9000/bucket      # after all objects were copied there

Running clients use new limits and credentials at once. Mounts use another compression after they are mounted again.";

#[derive(Debug, Default, clap::Args)]
struct BackupFlags {
    /// How far back every moment can be restored, e.g. 7d. The bucket keeps deleted data for that long. With 0, only
    /// the --keep-* settings decide which backups are kept
    #[arg(long, value_name = "TIME", value_parser = units::long_seconds)]
    history: Option<u64>,
    /// Number of the newest backups to keep, and hours of those that follow; 24 at first
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    keep_hourly: Option<u32>,
    /// Also keep the first backup of each of so many days, with the data that it needs
    #[arg(long, value_name = "COUNT")]
    keep_daily: Option<u32>,
    /// The same for weeks
    #[arg(long, value_name = "COUNT")]
    keep_weekly: Option<u32>,
    /// Write changes to backups and replicas at most once in this time, up to 4m. That saves requests, and a disaster
    /// loses as much more; 0: within two seconds
    #[arg(long, value_name = "TIME", value_parser = backup_interval)]
    backup_interval: Option<u64>,
    /// Let the next backup have any key. Without one, only an encrypted volume has encrypted backups
    #[arg(long)]
    forget_backup_key: bool,
}

fn backup_interval(text: &str) -> Result<u64, String> {
    let seconds = units::whole_seconds(text)?;
    if seconds > BACKUP_INTERVAL_MAX_S {
        return Err(format!("choose at most {BACKUP_INTERVAL_MAX_S} seconds, or the backup would count as stopped"));
    }
    Ok(seconds)
}

impl BackupFlags {
    fn change(&self) -> policy::Change {
        policy::Change {
            history_s: self.history,
            interval_s: self.backup_interval,
            hourly: self.keep_hourly,
            daily: self.keep_daily,
            weekly: self.keep_weekly,
            forgets_key: self.forget_backup_key,
        }
    }
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Maximum size of the volume; 0 means no limit
    #[arg(long, value_name = "SIZE", value_parser = size::parse_capacity)]
    pub capacity: Option<u64>,
    /// Maximum number of files and directories; 0 means no limit
    #[arg(long, value_name = "COUNT")]
    pub inodes: Option<u64>,
    /// Days to keep removed files in /.trash; 0 deletes them at once
    #[arg(long, value_name = "DAYS", value_parser = trash_days)]
    pub trash_days: Option<u32>,
    /// Largest size of all files in the trash. Beyond it, the oldest files of the user who has the most there are
    /// deleted at once; 0 means no limit
    #[arg(long, value_name = "SIZE", value_parser = size::parse_capacity)]
    trash_size: Option<u64>,
    /// Store files and writes of up to this size in the metadata first; 0 writes an object for each
    #[arg(long, value_name = "SIZE", value_parser = inline_max)]
    pub inline_max: Option<u64>,
    /// Compress new data: lz4, zstd, zstd:LEVEL or none; what is there stays as it is
    #[arg(long, value_name = "CODEC")]
    pub compress: Option<Compression>,
    /// Use another key for an encrypted volume. The file has it in the first line, and the old one below
    #[arg(long, value_name = "FILE")]
    pub encrypt_key: Option<PathBuf>,
    /// Most bytes a second that each mount sends to the object store; 0: no limit. Mounts follow within a minute
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    pub upload_limit: Option<u64>,
    /// The same for what it reads
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    pub download_limit: Option<u64>,
    /// Where all objects of the volume are from now on. Copy them first, and unmount the volume everywhere
    #[arg(long, value_name = "URL")]
    pub bucket: Option<String>,
    /// Kind of the store at --bucket [default: what its scheme implies, or the same as before]
    #[arg(long, value_name = "KIND", requires = "bucket", value_parser = names::parse)]
    pub storage: Option<String>,
    /// Replace the stored credentials, if the new ones work
    #[arg(long)]
    pub update_credentials: bool,
    #[command(flatten)]
    pub store: StoreFlags,
    /// Accepted for scripts: the output is always JSON
    #[arg(long)]
    pub json: bool,
    /// Keep a log of all changes for `holdfast watch`, for so long, e.g. 1d; 0 turns it off
    #[arg(long, value_name = "TIME", value_parser = units::long_seconds)]
    keep_changes: Option<u64>,
    /// Largest size of that log on each metadata node; the oldest changes go first [default: 1GiB]
    #[arg(long, value_name = "SIZE", value_parser = size::parse_capacity)]
    keep_changes_size: Option<u64>,
    #[command(flatten)]
    backups: BackupFlags,
    #[command(flatten)]
    schedule: ScheduleFlags,
    #[command(flatten)]
    lifecycle: LifecycleFlag,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let log = (args.keep_changes, args.keep_changes_size);
    let (cluster, dir) = match &args.schedule.snapshot_dir {
        Some(word) => directory::resolve(args.cluster, word)?,
        None => (args.cluster, "/".to_owned()),
    };
    let snapshot_schedule = args.schedule.schedule(&dir)?;
    let (url, config) = cluster.load()?;
    let name = url.volume()?;
    // A store of any kind may be behind HTTP, so there the volume keeps its own.
    let implied = args.bucket.as_deref().filter(|url| !url.contains("http://") && !url.contains("https://"));
    let kind = args.storage.or_else(|| names::infer(implied?).ok());
    let options = Options {
        capacity: args.capacity,
        inodes: args.inodes,
        trash_days: args.trash_days,
        trash_bytes_max: args.trash_size,
        snapshot_schedule,
        inline_max: args.inline_max.map(|bytes| bytes as u32),
        compress: args.compress,
        encrypt_key: args.encrypt_key,
        upload_limit: args.upload_limit,
        download_limit: args.download_limit,
        bucket: args.bucket,
        kind,
        update_credentials: args.update_credentials,
        store: args.store.into(),
        harmful_rules: args.lifecycle.into(),
    };
    // The replies to changes have the credentials encrypted, and differently each time.
    let stored = || block_on(async { MetaClient::connect(config.clone()).await?.settings(name).await });
    let before = stored()?;
    let mut settings = block_on(reconfigure(config.clone(), name, &options, &Terminal))?;
    let changes_backups = args.backups.change() != policy::Change::default();
    if changes_backups {
        settings = block_on(policy::configure(config.clone(), name, args.backups.change()))?;
    }
    if log != (None, None) {
        settings = block_on(keep_changes(config.clone(), name, log, &Terminal))?;
    }
    let mut shown = json!(show::settings(&settings));
    // Upkeep may change the settings meanwhile, as when it records the key of the first backup.
    let is_asked = options.changes_settings() || changes_backups || log != (None, None);
    shown["changed"] = (is_asked && settings != before && stored()? != before).into();
    print_json(&shown);
    Ok(ExitCode::SUCCESS)
}
