//! `holdfast replica`: adds, lists and removes the replicas of a volume, and waits for one.

use super::stores;
use crate::cli::flags::store::{BucketFlags, LifecycleFlag};
use crate::cli::output::Output;
use crate::cli::{ClusterFlags, block_on, print_json, print_line, show, size};
use holdfast_admin::{replica, time};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::units;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use holdfast_proto::replicas::has_copier;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const EXAMPLES: &str = "\
A replica has the objects of a volume and backups of its metadata, a few seconds behind. `holdfast upkeep` copies to all
replicas, and `holdfast backup --follow --replica NAME` to one. Imported objects are not copied.

Examples:
  holdfast replica add photos eu --storage s3 --bucket s3://photos-eu --region eu-west-1
  holdfast replica wait photos eu
  holdfast mount photos /mnt/photos --replica eu
  holdfast restore photos --storage s3 --bucket s3://photos-eu --region eu-west-1    # after a disaster

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Add a replica, or give one new credentials and options
    Add(Box<Add>),
    /// Show each replica, and the age of its newest state
    List(List),
    /// Stop copying to a replica. Its data stays in its bucket
    Remove(Named),
    /// Wait until a replica has all that was committed before
    Wait(Wait),
}

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
struct Named {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Name of the replica
    name: String,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, clap::Args)]
struct Add {
    #[command(flatten)]
    replica: Named,
    #[command(flatten)]
    place: BucketFlags,
    /// File with read-only credentials. Clients that are no administrators get only these
    #[arg(long, value_name = "FILE", conflicts_with = "machine_credentials")]
    reader_credentials_file: Option<PathBuf>,
    /// Most bytes a second that the copier sends; 0: no limit
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    upload_limit: Option<u64>,
    #[command(flatten)]
    lifecycle: LifecycleFlag,
}

#[derive(Debug, clap::Args)]
struct List {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Wait {
    #[command(flatten)]
    replica: Named,
    /// Fail after this time [default: wait for ever]
    #[arg(long, value_name = "TIME", value_parser = units::whole_seconds)]
    timeout: Option<u64>,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let done = match args.what {
        What::Add(args) => add(*args),
        What::List(args) => block_on(list(args)),
        What::Remove(args) => block_on(remove(args)),
        What::Wait(args) => block_on(wait(args)),
    };
    done.map(|()| ExitCode::SUCCESS)
}

fn add(args: Add) -> Result<(), ClientError> {
    let Named { cluster, name, output } = args.replica;
    let (url, config) = cluster.load()?;
    let options = replica::Options {
        bucket: args.place.options(),
        readers_file: args.reader_credentials_file,
        upload_limit: args.upload_limit,
        harmful_rules: args.lifecycle.into(),
    };
    let volume = url.volume()?;
    let work = replica::add(config.clone(), volume, &name, &options, &output);
    let (has_changed, ()) = stores::changed_by(&config, volume, work)?;
    let text =
        format!("replica {name} is set: `holdfast upkeep` fills it, or `holdfast backup --follow --replica {name}`");
    output.change(has_changed, json!({ "replica": name }), &text);
    Ok(())
}

async fn remove(Named { cluster, name, output }: Named) -> Result<(), ClientError> {
    let (url, config) = cluster.load()?;
    let remains = replica::remove(config, url.volume()?, &name).await?;
    let text = match &remains {
        Some(remains) => format!("removed; {remains}"),
        None => format!("the volume has no replica {name}"),
    };
    output.change(remains.is_some(), json!({ "replica": name }), &text);
    Ok(())
}

async fn wait(Wait { replica: Named { cluster, name, output }, timeout }: Wait) -> Result<(), ClientError> {
    let ((url, config), seconds) = (cluster.load()?, timeout.unwrap_or(u64::MAX));
    let wait = async { replica::wait(&MetaClient::connect(config).await?, url.volume()?, &name, &output).await };
    let late = |_| {
        ClientError::Failed(format!("replica {name} has not caught up in {seconds} s: see `holdfast replica list`"))
    };
    tokio::time::timeout(Duration::from_secs(seconds), wait).await.map_err(late)??;
    output.result(&json!({ "replica": name, "caught_up": true }), "");
    Ok(())
}

async fn list(args: List) -> Result<(), ClientError> {
    let (url, config) = args.cluster.load()?;
    let status = MetaClient::connect(config).await?.volume(url.volume()?).await?;
    match args.json {
        true => print_json(&show::replicas(&status, Some(time::now_ms()))),
        false => status.replicas.into_iter().for_each(|replica| print_line(&as_text(replica, time::now()))),
    }
    Ok(())
}

fn as_text(replica: pb::Replica, now: i64) -> String {
    let progress = replica.progress.unwrap_or_default();
    let age = |time: i64| format!("state of {}, {} s old", time::show(time), (now - time).max(0));
    let mut facts = vec![progress.stored.map_or("no state yet".to_owned(), |stored| age(stored.time_ms / 1000))];
    facts.extend((!has_copier(&progress, now)).then(|| "no copier runs".to_owned()));
    facts.extend(
        (progress.lacking > 0).then(|| {
            format!("lacks {} never uploaded", counted(progress.lacking, "block that was", "blocks that were"))
        }),
    );
    facts.extend(Some(progress.problem).filter(|problem| !problem.is_empty()));
    format!("{}  {}  {}", replica.name, replica.storage.unwrap_or_default().url, facts.join("; "))
}
