//! `holdfast quota`: limits what a directory, user or group may have.

use crate::cli::flags::split;
use crate::cli::output::Output;
use crate::cli::terminal::spinner;
use crate::cli::tls::TlsFlags;
use crate::cli::{ClusterFlags, block_on, directory, owner, print_json, print_line, size};
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_admin::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::files_and_directories;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_flags::mount_point;
use holdfast_proto::account::Account;
use holdfast_proto::limits::ACCOUNTS_MAX;
use holdfast_proto::{FsErrno, pb};
use holdfast_rules::apply::trash;
use serde_json::{Value, json};
use std::process::ExitCode;

const EXAMPLES: &str = "\
DIR is a directory on a mount, or one of the volume, from its root. Its quota counts the sizes of all files below it,
holes included, and the number of files and directories. A directory below it with a quota counts only there.
The quota of a user or group counts the same for all that they own in the volume.

Examples (with HOLDFAST_META):
  holdfast quota set data /team --capacity 10T --inodes 1000000
  holdfast quota set /mnt/data/team --capacity 10T
  holdfast quota set data --user ann --capacity 100G
  holdfast quota get data --gid 50
  holdfast quota list data
  holdfast quota remove data /team

Programs get \"no space left on device\" at the limit, and df shows the quota. Directories with files cannot be renamed
into or out of a quota; mv copies them. At the limit of a user or group, programs get \"disk quota exceeded\".

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Limit a directory, user or group, or change its limits
    #[command(override_usage = "holdfast quota set [OPTIONS] [META] <DIR|--uid UID|--gid GID>")]
    Set {
        #[command(flatten)]
        subject: Subject,
        /// Most bytes of all files; 0 means no limit
        #[arg(long, value_name = "SIZE", value_parser = size::parse_capacity)]
        capacity: Option<u64>,
        /// Most files and directories; 0 means no limit
        #[arg(long, value_name = "COUNT")]
        inodes: Option<u64>,
        #[command(flatten)]
        output: Output,
    },
    /// Remove the limits of a directory, user or group
    #[command(visible_alias = "delete", alias = "del")]
    #[command(override_usage = "holdfast quota remove [OPTIONS] [META] <DIR|--uid UID|--gid GID>")]
    Remove {
        #[command(flatten)]
        subject: Subject,
        #[command(flatten)]
        output: Output,
    },
    /// Show one quota, and what it uses
    #[command(override_usage = "holdfast quota get [OPTIONS] [META] <DIR|--uid UID|--gid GID>")]
    Get {
        #[command(flatten)]
        subject: Subject,
        /// Print JSON; null if there is no quota
        #[arg(long)]
        json: bool,
    },
    /// Show all quotas, and what they use
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        cluster: ClusterFlags,
        /// Print JSON instead of text
        #[arg(long)]
        json: bool,
    },
    /// Show the quotas that limit you at a path on a mount. Any user may run it
    Mine(crate::cli::mounted::quota::Args),
}

#[derive(Debug, clap::Args)]
struct Subject {
    /// META [default: $HOLDFAST_META], and the directory
    #[arg(value_name = "META> <DIR", num_args = 1..=2, required_unless_present = "whose")]
    words: Vec<String>,
    /// The directory, as a flag
    #[arg(long, value_name = "DIR", group = "whose")]
    path: Option<String>,
    /// A user instead of a directory, by name or number
    #[arg(long, visible_alias = "user", group = "whose", value_parser = owner::parse_user)]
    uid: Option<u32>,
    /// A group instead of a directory, by name or number
    #[arg(long, visible_alias = "group", group = "whose", value_parser = owner::parse_group)]
    gid: Option<u32>,
    #[command(flatten)]
    tls: TlsFlags,
}

/// Whose quota it is.
enum Whose {
    Dir(String),
    Account(Account),
}

impl Whose {
    fn name(&self) -> String {
        match self {
            Whose::Dir(path) => path.printable().to_string(),
            Whose::Account(account) => account.to_string(),
        }
    }

    /// The number of the quota.
    async fn find(&self, tree: &Tree) -> Result<u64, ClientError> {
        match self {
            Whose::Dir(path) => tree.find(path).await,
            Whose::Account(account) => Ok(account.number()),
        }
    }

    /// None: there is no quota of this number.
    async fn quota(&self, tree: &Tree, number: u64) -> Result<Option<pb::Quota>, ClientError> {
        let quota = tree.quota(number).await?;
        let exists = match self {
            Whose::Dir(_) => tree.has_quota(number).await?,
            Whose::Account(_) => quota.limits.unwrap_or_default() != pb::QuotaLimits::default(),
        };
        Ok(exists.then_some(quota))
    }

    fn line(&self, quota: Option<pb::Quota>) -> String {
        format!("{}: {}", self.name(), quota.map_or_else(|| "no quota".to_owned(), |quota| in_words(&quota)))
    }
}

impl Subject {
    /// META, and whose quota is meant.
    fn parts(&self) -> Result<(Option<String>, Whose), ClientError> {
        let account = self.uid.map(Account::User).or(self.gid.map(Account::Group));
        match (account.map(Whose::Account).or_else(|| self.path.clone().map(Whose::Dir)), split(&self.words)) {
            (None, (meta, path)) => Ok((meta, Whose::Dir(path.to_owned()))),
            (Some(whose), (None, meta)) if !meta.starts_with('/') || mount_point::volume_at(meta).is_some() => {
                Ok((self.words.first().cloned(), whose))
            }
            (Some(_), _) => Err(ClientError::Usage("give only one of DIR, --path, --uid and --gid".to_owned())),
        }
    }
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    match args.what {
        What::Set { capacity: None, inodes: None, .. } => {
            return Err(ClientError::Usage("give --capacity, --inodes or both".to_owned()));
        }
        What::Set { subject, capacity, inodes, output } => change(&subject, output, |old| {
            let old = old.limits.unwrap_or_default();
            Some(pb::QuotaLimits {
                capacity_bytes: capacity.unwrap_or(old.capacity_bytes),
                inodes_max: inodes.unwrap_or(old.inodes_max),
            })
        })?,
        What::Remove { subject, output } => change(&subject, output, |_| None)?,
        What::Get { subject, json } => get(&subject, json)?,
        What::List { cluster, json } => list(&cluster, json)?,
        What::Mine(args) => crate::cli::mounted::quota::run(&args)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Replaces a quota by what `wanted` makes of it.
fn change(
    subject: &Subject,
    output: Output,
    wanted: impl Fn(pb::Quota) -> Option<pb::QuotaLimits>,
) -> Result<(), ClientError> {
    let (whose, (before, after)) = with_quota(subject, async |tree, whose, number| {
        let before = whose.quota(tree, number).await?;
        let limits = wanted(tree.quota(number).await?);
        let waiting = spinner("counting files");
        let progress = |count| waiting.set_message(format!("counting files: {count}"));
        let changed = match whose {
            Whose::Dir(_) => tree.set_quota(number, limits, progress).await,
            Whose::Account(account) => tree.set_account(*account, limits, progress).await,
        };
        waiting.finish_and_clear();
        changed?;
        Ok((before, whose.quota(tree, number).await?))
    })?;
    let has_changed = before.map(|quota| quota.limits) != after.map(|quota| quota.limits);
    let text = whose.line(after);
    output.change(has_changed, as_json(&after.unwrap_or_default(), whose), &text);
    Ok(())
}

fn get(subject: &Subject, json: bool) -> Result<(), ClientError> {
    let (whose, found) = with_quota(subject, async |tree, whose, number| whose.quota(tree, number).await)?;
    match json {
        true => print_json(&found.map_or(Value::Null, |quota| as_json(&quota, whose))),
        false => print_line(&whose.line(found)),
    }
    Ok(())
}

/// Calls `work` with the number of a quota.
fn with_quota<T>(
    subject: &Subject,
    work: impl AsyncFn(&Tree, &Whose, u64) -> Result<T, ClientError>,
) -> Result<(Whose, T), ClientError> {
    let (meta, whose) = subject.parts()?;
    let cluster = ClusterFlags { meta, tls: subject.tls.clone() };
    let (cluster, whose) = match whose {
        Whose::Dir(word) => directory::resolve(cluster, &word).map(|(cluster, path)| (cluster, Whose::Dir(path)))?,
        Whose::Account(account) => (cluster, Whose::Account(account)),
    };
    let (url, config) = cluster.load()?;
    let volume = url.volume()?;
    let result = block_on(async {
        let tree = Tree::open(config, volume, "quota").await?;
        let result = match whose.find(&tree).await {
            Ok(number) => work(&tree, &whose, number).await,
            Err(error) => Err(error),
        };
        tree.close().await;
        result.map_err(|error| explain(error, &whose.name()))
    })?;
    Ok((whose, result))
}

fn explain(error: ClientError, path: &str) -> ClientError {
    let why = match error {
        ClientError::Refused(FsErrno::Inval) => "the limits of a whole volume are set by `holdfast config`".to_owned(),
        ClientError::Refused(FsErrno::NoEnt) => "there is no such directory in the volume".to_owned(),
        ClientError::Refused(FsErrno::NoSpc) => format!("at most {ACCOUNTS_MAX} users and groups can have a quota"),
        ClientError::Refused(errno) => errno.to_string(),
        other => return other,
    };
    ClientError::Failed(format!("{path}: {why}"))
}

pub fn in_words(quota: &pb::Quota) -> String {
    let pb::QuotaLimits { capacity_bytes, inodes_max } = quota.limits.unwrap_or_default();
    let of = |limit: u64, shown: String| if limit == 0 { String::new() } else { format!(" of {shown}") };
    let bytes = format!("{}{}", size::show(quota.used_bytes), of(capacity_bytes, size::show(capacity_bytes)));
    let note = if quota.is_counting { " (still counting)" } else { "" };
    let inodes = match inodes_max {
        0 => files_and_directories(quota.used_inodes),
        _ => format!("{} of {}", quota.used_inodes, files_and_directories(inodes_max)),
    };
    format!("{bytes}, {inodes}{note}")
}

fn list(cluster: &ClusterFlags, json: bool) -> Result<(), ClientError> {
    let (url, config) = cluster.load()?;
    let volume = url.volume()?.to_owned();
    let (mut quotas, paths, has_trash) = block_on(async {
        let tree = Tree::open(config.clone(), &volume, "quota").await?;
        let quotas = tree.quotas().await;
        tree.close().await;
        let quotas = quotas?;
        let upkeep = holdfast_admin::upkeep(config, tree.settings.id);
        let dirs = quotas.iter().map(|quota| quota.ino).filter(|number| Account::of(*number).is_none());
        let paths = upkeep.paths(&dirs.collect::<Vec<_>>()).await?;
        Ok((quotas, paths, tree.settings.trash_days > 0))
    })?;
    // A removed directory keeps its quota, for the case that it comes back.
    let trash = format!("/{}/", String::from_utf8_lossy(trash::NAME));
    let is_removed = |ino| paths.iter().any(|found| found.ino == ino && found.path.starts_with(trash.as_bytes()));
    quotas.retain(|quota| !(has_trash && is_removed(quota.ino)));
    let path = |ino| {
        let found = paths.iter().find(|found| found.ino == ino);
        found.map_or_else(|| format!("#{ino}"), |found| String::from_utf8_lossy(&found.path).into_owned())
    };
    let whose = |number| Account::of(number).map_or_else(|| Whose::Dir(path(number)), Whose::Account);
    if json {
        print_json(&quotas.iter().map(|quota| as_json(quota, whose(quota.ino))).collect());
        return Ok(());
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    let has_accounts = quotas.iter().any(|quota| Account::of(quota.ino).is_some());
    table.set_header([if has_accounts { "DIRECTORY, USER OR GROUP" } else { "DIRECTORY" }, "USES"]);
    for quota in &quotas {
        table.add_row([whose(quota.ino).name(), in_words(quota)]);
    }
    match quotas.is_empty() {
        true => print_line("no directory has a quota, and no user or group"),
        false => print_line(&table.trim_fmt()),
    }
    Ok(())
}

fn as_json(quota: &pb::Quota, whose: Whose) -> Value {
    let (key, value) = match whose {
        Whose::Dir(path) => ("path", json!(path)),
        Whose::Account(Account::User(uid)) => ("uid", json!(uid)),
        Whose::Account(Account::Group(gid)) => ("gid", json!(gid)),
    };
    let limits = quota.limits.unwrap_or_default();
    json!({
        key: value, "capacity_bytes": limits.capacity_bytes, "inodes_max": limits.inodes_max,
        "used_bytes": quota.used_bytes, "used_inodes": quota.used_inodes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_told_with_the_limits_that_it_has() {
        let limits = |capacity_bytes, inodes_max| Some(pb::QuotaLimits { capacity_bytes, inodes_max });
        let quota =
            pb::Quota { ino: 2, limits: limits(10 << 30, 0), used_bytes: 5 << 20, used_inodes: 7, is_counting: false };
        assert_eq!(in_words(&quota), "5.0 MiB of 10.0 GiB, 7 files and directories");
        let quota = pb::Quota { limits: limits(0, 9), ..quota };
        assert_eq!(in_words(&quota), "5.0 MiB, 7 of 9 files and directories");
    }
}
