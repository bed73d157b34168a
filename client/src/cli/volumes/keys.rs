//! `holdfast keys`: replaces an access key, prints the policies of the roles, and stores, checks and removes their
//! keys.

use super::stores;
use crate::cli::flags::gone::GoneFlag;
use crate::cli::output::Output;
use crate::cli::{ClusterFlags, block_on, print_json};
use holdfast_admin::access_keys::Replacement;
use holdfast_admin::boxed;
use holdfast_admin::keys::{self, NewKeys};
use holdfast_blocks::replica::{named, settings_in};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_proto::pb::KeyRole;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Without roles, every client gets keys that can delete the volume's objects and backups. With them, and once grants are
enforced, read-only clients can only get data, and writers can only get and put it. Administrators keep the full keys,
and `holdfast upkeep` does all deletions.

Examples:
  holdfast keys replace AKIAOLDKEY --credentials-file new.env    # in all volumes, replicas, roles and sources
  holdfast keys policy photos writer >writer.json    # attach it to a new user of the store
  holdfast keys set photos --reader-credentials-file reader.env --writer-credentials-file writer.env
  holdfast keys check photos

Exit codes: 0 done; 1 failed, or `check` has found a problem; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Try a new access key, and store it wherever the cluster uses the old one
    Replace(Replace),
    /// Print the S3 policy of a role, for the volume's prefixes
    Policy(Policy),
    /// Try the keys of readers or writers, and store them
    Set(Set),
    /// Try the stored keys again, and report all that weakens the roles
    Check(OfVolume),
    /// Give all clients the full keys again
    Remove(OfVolume),
}

#[derive(Debug, clap::Args)]
struct OfVolume {
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
struct Replace {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Id of the old access key, as `holdfast status` shows it
    #[arg(value_name = "OLD_ID")]
    old_id: String,
    /// File with the new key [default: the environment, or a prompt]
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// Only in buckets whose URLs begin like this, if two stores have keys with the same id
    #[arg(long, value_name = "URL")]
    bucket_prefix: Option<String>,
    #[command(flatten)]
    gone: GoneFlag,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Role {
    Reader,
    Writer,
    Full,
    Rehearsal,
}

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
struct Policy {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Whose policy to print. `rehearsal` reads data and backups, for `mount --at` without a cluster
    role: Role,
    /// Print a bucket policy for this user, e.g. arn:aws:iam:::user/NAME on Ceph [default: a policy to attach to a
    /// user]
    #[arg(long, value_name = "ARN")]
    principal: Option<String>,
    /// Print the policy for the bucket of this replica
    #[arg(long, value_name = "NAME")]
    replica: Option<String>,
    /// Accepted for scripts: the output is always JSON
    #[arg(long = "json")]
    _json: bool,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("files").multiple(true))]
struct Set {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// File with the credentials for clients with a read-only grant
    #[arg(long, value_name = "FILE", group = "files")]
    reader_credentials_file: Option<PathBuf>,
    /// File with the credentials for clients that may write
    #[arg(long, value_name = "FILE", group = "files")]
    writer_credentials_file: Option<PathBuf>,
    /// Each machine has the credentials of its role. Only leave all deletions to `holdfast upkeep`
    #[arg(long, conflicts_with = "files")]
    machine_credentials: bool,
    #[command(flatten)]
    output: Output,
}

pub(crate) fn run(args: Args) -> Result<ExitCode, ClientError> {
    match args.what {
        What::Replace(args) => block_on(replace(args)),
        What::Policy(args) => block_on(policy(args)),
        What::Set(args) => set(args),
        What::Check(args) => block_on(check(args)),
        What::Remove(args) => remove(&args),
    }
}

async fn replace(args: Replace) -> Result<ExitCode, ClientError> {
    let (_, config) = args.cluster.load()?;
    let replacement = Replacement {
        old_id: args.old_id,
        credentials_file: args.credentials_file,
        url_prefix: args.bucket_prefix.unwrap_or_default(),
        may_be_gone: args.gone.if_exists,
    };
    let places = boxed::replace_key(config, &replacement, &args.output).await?;
    let lines: Vec<_> = places.iter().map(|place| format!("replaced for {place}")).collect();
    args.output.change(!places.is_empty(), json!({ "places": places }), &lines.join("\n"));
    Ok(ExitCode::SUCCESS)
}

async fn policy(args: Policy) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let status = MetaClient::connect(config).await?.volume(url.volume()?).await?;
    let mut settings = status.settings.clone().unwrap_or_default();
    if let Some(name) = &args.replica {
        settings = settings_in(&settings, named(&status, name)?);
    }
    let principal = args.principal.as_deref();
    let policy = match args.role {
        Role::Reader => keys::policy(&settings, KeyRole::Reader, principal),
        Role::Writer => keys::policy(&settings, KeyRole::Writer, principal),
        Role::Full => keys::policy(&settings, KeyRole::Full, principal),
        Role::Rehearsal => keys::rehearsal_policy(&settings, principal),
    };
    print_json(&policy?);
    Ok(ExitCode::SUCCESS)
}

fn set(args: Set) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let new = NewKeys {
        reader_file: args.reader_credentials_file,
        writer_file: args.writer_credentials_file,
        are_on_machines: args.machine_credentials,
    };
    let volume = url.volume()?;
    let (has_changed, ()) = stores::changed_by(&config, volume, keys::set(config.clone(), volume, &new, &args.output))?;
    args.output.change(has_changed, json!({ "volume": volume }), "the roles are set");
    Ok(ExitCode::SUCCESS)
}

async fn check(args: OfVolume) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let problems = keys::check(config, url.volume()?, &args.output).await?;
    let text = if problems.is_empty() { "no problems found".to_owned() } else { problems.join("\n") };
    args.output.result(&json!({ "problems": problems }), &text);
    Ok(if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn remove(args: &OfVolume) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let volume = url.volume()?;
    let (has_changed, ()) = stores::changed_by(&config, volume, keys::remove(config.clone(), volume))?;
    args.output.change(has_changed, json!({ "volume": volume }), "removed: every client gets the full keys");
    Ok(ExitCode::SUCCESS)
}
