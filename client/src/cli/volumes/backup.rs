//! `holdfast backup`: copies a volume's metadata to its bucket, from which `holdfast restore` restores the volume.

use crate::cli::flags::backup_key::KeyFlag;
use crate::cli::flags::store::BucketFlags;
use crate::cli::output::Output;
use crate::cli::stop::Stop;
use crate::cli::{ClusterFlags, block_on, print_json, print_line, size};
use holdfast_admin::backup::copier::Copier;
use holdfast_admin::backup::marks::Selected;
use holdfast_admin::backup::{self, Backup, Job, Options, prune};
use holdfast_admin::boxed;
use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::date::rfc3339;
use serde_json::{Value, json};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

const EXAMPLES: &str = "\
The contents of files are in the bucket anyway. A backup adds names, attributes, and which objects belong to which file.
While a backup is kept, the objects that it needs are not deleted. A volume keeps its last 24 backups, so the bucket
keeps deleted data for a day. `holdfast config --history 7d` keeps every moment of a week.

Examples:
  $ holdfast backup photos
  backup of 2026-12-17T21:00:03Z: 38 MiB, 1.2 s; 24 are kept, since 2026-12-16T22:00:02Z
  $ holdfast backup photos --list
  $ holdfast backup photos --list --storage s3 --bucket s3://my-bucket    # while the cluster is down
  $ holdfast backup photos --pin 2026-12-17T21:00:03Z
  $ holdfast backup photos --follow                 # every hour, and all changes in between
  $ holdfast backup photos --follow --replica eu    # the copier of a replica

Whoever can read the bucket can read the contents of files. With --key, backups are encrypted, so the names of files and
whose contents these are stay secret.

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("storage", |storage| storage.requires("bucket").requires("list")))]
#[command(mut_arg("bucket", |bucket| bucket.required(false).requires("list").help("With --list: look into this bucket, without the cluster")))]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    key: KeyFlag,
    /// Number of backups to keep; with --follow, at least those of the last COUNT hours. It can lengthen the volume's
    /// retention, but not shorten it [default: as the volume says]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Keep the backup of this time with its objects in all buckets, whatever the retention says, and make none
    #[arg(long, value_name = "TIME", conflicts_with_all = ["keep", "follow", "replica", "list", "unpin"])]
    pin: Option<String>,
    /// Leave a pinned backup to the retention again, and make none
    #[arg(long, value_name = "TIME", conflicts_with_all = ["keep", "follow", "replica", "list"])]
    unpin: Option<String>,
    /// End the holds that mounts and restores have on the backup of this time, and make none
    #[arg(long, value_name = "TIME", conflicts_with_all = ["keep", "follow", "list", "pin", "unpin"])]
    release: Option<String>,
    /// Delete the backup of this time, for example a damaged one, and make none
    #[arg(long, value_name = "TIME", conflicts_with_all = ["keep", "follow", "list", "pin", "unpin", "release"])]
    delete: Option<String>,
    /// With --delete: succeed also if there is no such backup, as after an earlier run
    #[arg(long, requires = "delete")]
    if_exists: bool,
    /// Keep running: copy all changes within seconds, and make a new backup after each hour with changes
    #[arg(long, conflicts_with_all = ["list", "json"])]
    follow: bool,
    /// Back up into this replica, and copy the objects there too
    #[arg(long, value_name = "NAME", conflicts_with = "bucket")]
    replica: Option<String>,
    /// Most bytes a second to the replica; 0: no limit [default: that of the replica]
    #[arg(long, value_name = "SIZE", requires = "replica", value_parser = size::parse_rate)]
    upload_limit: Option<u64>,
    /// List the backups, and make none
    #[arg(long)]
    list: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    place: Option<BucketFlags>,
}

impl Args {
    pub(crate) fn follows(&self) -> bool {
        self.follow
    }
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?;
    let output = Output { json: args.json };
    block_on(async {
        let key_file = args.key.backup_key.clone();
        if let Some(made) = [&args.pin, &args.unpin, &args.release, &args.delete].into_iter().flatten().next() {
            return mark(args, config, name, time::parse(made)?).await.map(|()| ExitCode::SUCCESS);
        }
        if args.list {
            let bucket = args.place.as_ref().map(BucketFlags::options);
            for listed in backup::list(config, name, bucket, args.replica.as_deref(), &output).await? {
                show(&listed.backup, &listed.holders, args.json);
            }
            return Ok(ExitCode::SUCCESS);
        }
        let options = Options { key_file, keep: args.keep.unwrap_or(0) as usize };
        let began = Instant::now();
        let (made, kept) = if let Some(replica) = &args.replica {
            let copier = Copier::begin(config, name, replica, &options, args.upload_limit, Arc::new(output)).await?;
            if args.follow {
                return boxed::replicate_continuously(copier, Box::pin(Stop::listen()?.told()))
                    .await
                    .map(|()| ExitCode::SUCCESS);
            }
            boxed::replicate(copier).await?
        } else {
            let job = Job::begin(config, name, &options, Arc::new(output)).await?;
            if args.follow {
                boxed::back_up_continuously(job, Box::pin(Stop::listen()?.told())).await;
                return Ok(ExitCode::SUCCESS);
            }
            boxed::back_up(job).await?
        };
        if args.json {
            let mut object = as_json(&made, &[]);
            object["changed"] = true.into();
            print_json(&object);
        } else {
            let (when, bytes, seconds) = (made.made(), size::show(made.bytes), began.elapsed().as_secs_f64());
            // A store may list the new backup late.
            let (count, since) = (kept.len().max(1), kept.first().unwrap_or(&made).made());
            print_line(&format!("backup of {when}: {bytes}, {seconds:.1} s; {count} are kept, since {since}"));
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Pins, unpins, releases or deletes the backup of a time.
async fn mark(args: &Args, config: MetaConfig, name: &str, made: i64) -> Result<(), ClientError> {
    let output = Output { json: args.json };
    let mut object = json!({ "made": rfc3339(made) });
    if args.pin.is_some() || args.unpin.is_some() {
        let has_changed = prune::pin(config, name, made, args.pin.is_some()).await?;
        output.change(has_changed, object, "");
        return Ok(());
    }
    let selected = Selected::open(config, name, args.replica.as_deref(), made).await?;
    if args.delete.is_some() {
        let is_there = !args.if_exists || selected.exists();
        if is_there {
            selected.delete().await?;
        }
        output.change(is_there, object, "");
        return Ok(());
    }
    let hosts = selected.release().await?;
    let line = |host: &String| format!("released the hold of {host}: its reads fail once the backup is deleted");
    object["released"] = json!(hosts);
    output.change(!hosts.is_empty(), object, &hosts.iter().map(line).collect::<Vec<_>>().join("\n"));
    Ok(())
}

/// The end of the holds of readers. None: there are none, or the backup is pinned.
fn held_until(backup: &Backup) -> Option<String> {
    backup.held_until.filter(|until| !prune::is_pinned(backup) && *until > crate::cli::now()).map(rfc3339)
}

fn as_json(backup: &Backup, holders: &[String]) -> Value {
    json!({
        "made": backup.made(), "changes_until": backup.changes_until.map(rfc3339), "log_index": backup.log_index,
        "bytes": backup.bytes, "pinned": prune::is_pinned(backup), "held_until": held_until(backup), "held_by": holders,
    })
}

fn show(backup: &Backup, holders: &[String], json: bool) {
    if json {
        return print_json(&as_json(backup, holders));
    }
    let until = backup.changes_until.map(|until| format!(", and all changes until {}", rfc3339(until)));
    let until = until.unwrap_or_default();
    let pin = if prune::is_pinned(backup) { " (pinned)" } else { "" };
    let hosts = holders.join(", ");
    let hold = held_until(backup).map(|until| format!(" (held by a reader until {until}, on {hosts})"));
    let hold = hold.unwrap_or_default();
    print_line(&format!("{}  {}{until}{pin}{hold}", backup.made(), size::show(backup.bytes)));
}
