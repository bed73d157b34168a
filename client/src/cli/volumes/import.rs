//! `holdfast import`: makes the objects of a bucket files of a volume, or later copies their bytes into the volume.

use super::stores;
use crate::cli::flags::store::BucketFlags;
use crate::cli::output::Output;
use crate::cli::owner::{self, Owner};
use crate::cli::stop::Stop;
use crate::cli::tls::TlsFlags;
use crate::cli::{ClusterFlags, block_on, directory, flags, size};
use holdfast_admin::boxed;
use holdfast_admin::import::keys::{Pattern, Patterns};
use holdfast_admin::import::{Forced, Options, Report, copy, moved, sources};
use holdfast_admin::storage::names;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_meta::config::MetaConfig;
use serde_json::json;
use std::process::ExitCode;

const EXAMPLES: &str = "\
The objects stay where they are, and Holdfast never changes or deletes them. What programs write goes to the volume's
own bucket. Run the command again to take new and changed objects, or to go on after an interruption. It never replaces
a file that was changed here, and lists each object that it leaves out.

Credentials come from the same places as for `holdfast format`, and need only list and read. The cluster keeps them.

Examples (with HOLDFAST_META):
  holdfast import data /datasets --storage s3 --bucket s3://my-bucket/datasets
  holdfast import data /datasets --storage s3 --bucket s3://my-bucket/datasets --delete --dry-run
  holdfast import data /old --storage file --bucket /srv/old --owner alice:staff --exclude '*.tmp'
  holdfast import data --update-credentials --storage s3 --bucket s3://my-bucket/datasets
  holdfast import data --moved-from /srv/old --storage file --bucket /mnt/archive/old
  holdfast import data /datasets --copy

Exit codes: 0 done; 1 failed, or objects were skipped or not copied; 2 wrong usage.";

/// What only a listing needs.
const OF_LISTINGS: [&str; 7] = ["metadata", "owner", "mode", "dir_mode", "include", "exclude", "delete"];

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("storage", |storage| storage.requires("bucket")))]
#[command(mut_arg("bucket", |bucket| {
    let help = "The source: s3://bucket/prefix, http(s)://endpoint/bucket, gs://bucket, az://container, /directory";
    bucket.required(false).required_unless_present("copy").help(help)
}))]
#[command(mut_arg("no_sync", |no_sync| no_sync.hide(true)))]
pub struct Args {
    /// Volume [default: $HOLDFAST_META], and the directory in it; or a directory on a mount
    #[arg(value_name = "[META] DIR", num_args = 1..=2)]
    #[arg(required_unless_present_any = ["update_credentials", "moved_from"])]
    words: Vec<String>,
    #[command(flatten)]
    tls: TlsFlags,
    #[command(flatten)]
    place: Option<BucketFlags>,
    /// Owner of new files and directories, as names or numbers [default: the source's, or else you]
    #[arg(long, value_name = "USER[:GROUP]", value_parser = owner::parse)]
    owner: Option<Owner>,
    /// Permissions of new files, in octal [default: the source's, or else 644]
    #[arg(long, value_name = "MODE", value_parser = owner::parse_mode)]
    mode: Option<u32>,
    /// Permissions of new directories, in octal [default: the source's, or else 755]
    #[arg(long, value_name = "MODE", value_parser = owner::parse_mode)]
    dir_mode: Option<u32>,
    /// Ask each object for the mode, owner, time and link that s3fs, rclone and gcsfuse store, even if the first ones
    /// have none. Then --owner and the modes count only for objects without them
    #[arg(long)]
    metadata: bool,
    /// Take only keys that match: a name such as '*.parquet', or a path such as 'logs/2026-*'; may be repeated
    #[arg(long, value_name = "PATTERN")]
    include: Vec<Pattern>,
    /// Leave out keys that match; may be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<Pattern>,
    /// Remove imported files whose objects are gone, unless they were changed here
    #[arg(long)]
    delete: bool,
    /// Change nothing, and show what would happen
    #[arg(long)]
    dry_run: bool,
    /// Copy the bytes of the imported files below DIR into the volume; with --bucket, only those of that source
    #[arg(long, conflicts_with_all = OF_LISTINGS)]
    copy: bool,
    /// Only replace the source's stored credentials and options, if the new ones work; takes no DIR
    #[arg(long, conflicts_with_all = OF_LISTINGS, conflicts_with_all = ["copy", "dry_run"])]
    update_credentials: bool,
    /// Only point the source that had this URL to --bucket, if its objects are there; takes no DIR
    #[arg(long, value_name = "URL", conflicts_with_all = OF_LISTINGS)]
    #[arg(conflicts_with_all = ["copy", "dry_run", "update_credentials"])]
    moved_from: Option<String>,
    /// With --moved-from: even if objects are missing there, or have other versions
    #[arg(long, requires = "moved_from")]
    incomplete: bool,
    #[command(flatten)]
    output: Output,
}

impl Args {
    fn forced(&self) -> Forced {
        if self.metadata {
            return Forced::default();
        }
        Forced { owner: self.owner.is_some(), file_mode: self.mode.is_some(), dir_mode: self.dir_mode.is_some() }
    }
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let (meta, word) = match (&args.words[..], args.update_credentials || args.moved_from.is_some()) {
        ([_, _], true) => {
            return Err(ClientError::Usage(format!(
                "{} takes no DIR",
                if args.update_credentials { "--update-credentials" } else { "--moved-from" }
            )));
        }
        (words, true) => (words.first().cloned(), ""),
        (words, false) => flags::split(words),
    };
    if word.contains("://") {
        return Err(ClientError::Usage("name the directory of the volume behind META, e.g. /datasets".to_owned()));
    }
    let forced = args.forced();
    let (cluster, directory) = directory::resolve(ClusterFlags { meta, tls: args.tls }, word)?;
    let (url, config) = cluster.load()?;
    let (name, dry_run, output) = (url.volume()?, args.dry_run, args.output);
    let bucket = args.place.as_ref().map(BucketFlags::options);
    if let Some(unclear) = bucket.as_ref().filter(|bucket| bucket.kind.is_empty()) {
        names::infer(&unclear.url).map_err(ClientError::Usage)?;
    }
    if args.copy {
        return copy_in(config, name, &copy::Options { directory, bucket, dry_run }, output);
    }
    let bucket = bucket.unwrap_or_default();
    if args.update_credentials {
        let work = sources::update_credentials(config.clone(), name, &bucket, &output);
        let (has_changed, url) = stores::changed_by(&config, name, work)?;
        output.change(has_changed, json!({ "source": url }), &format!("the cluster has the new credentials of {url}"));
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(from) = args.moved_from {
        let options = moved::Options { from, to: bucket, incomplete: args.incomplete };
        let work = boxed::move_source(config.clone(), name, &options, &output, Box::pin(interruption()));
        let (has_changed, url) = stores::changed_by(&config, name, work)?;
        let text = match has_changed {
            true => format!("the files of {} are read from {url} now", options.from),
            false => format!("the volume has the source {url} already"),
        };
        output.change(has_changed, json!({ "source": url }), &text);
        return Ok(ExitCode::SUCCESS);
    }
    let Owner { uid, gid } = args.owner.unwrap_or_else(Owner::of_this_process);
    let (file_mode, dir_mode, delete) = (args.mode.unwrap_or(0o644), args.dir_mode.unwrap_or(0o755), args.delete);
    let patterns = Patterns { include: args.include, exclude: args.exclude };
    let (owner, metadata) = ((uid, gid), args.metadata);
    let options =
        Options { directory, bucket, owner, file_mode, dir_mode, patterns, delete, dry_run, metadata, forced };
    let report = block_on(boxed::import(config, name, &options, &output, Box::pin(interruption())))?;
    conclude(&report, dry_run, output)
}

fn conclude(report: &Report, dry_run: bool, output: Output) -> Result<ExitCode, ClientError> {
    let Report { new, changed, unchanged, removed, kept, skipped, bytes } = *report;
    let object = json!({
        "changed": !dry_run && new + changed + removed > 0, "dry_run": dry_run, "new": new, "updated": changed,
        "unchanged": unchanged, "removed": removed, "kept": kept, "skipped": skipped, "bytes": bytes,
    });
    let text = format!(
        "{}{new} new, {changed} changed ({} together), {unchanged} unchanged, {removed} removed, {kept} kept, \
         {skipped} skipped",
        if dry_run { "dry run: " } else { "" },
        size::show(bytes)
    );
    output.result(&object, &text);
    match skipped {
        0 => Ok(ExitCode::SUCCESS),
        _ => Err(ClientError::Failed(format!(
            "{} listed above: change them in the source, or --exclude them",
            counted(skipped, "object cannot be a file, and is", "objects cannot be files, and are")
        ))),
    }
}

fn copy_in(config: MetaConfig, name: &str, options: &copy::Options, output: Output) -> Result<ExitCode, ClientError> {
    let report = block_on(boxed::copy_imported(config, name, options, &output, Box::pin(interruption())))?;
    let did = if options.dry_run { "dry run: would copy" } else { "copied" };
    let mut lines = vec![format!("{did} {}", size::show(report.copied_bytes))];
    for url in &report.forgotten {
        lines.push(format!("no file depends on {url} any more; older backups still do"));
    }
    for source in &report.sources {
        lines.push(match source.shown_bytes {
            0 => format!("a clone under way may still depend on {}: run this again", source.url),
            bytes => format!("{} of files still depend on {}", size::show(bytes), source.url),
        });
    }
    let object = json!({
        "changed": !options.dry_run && (report.copied_bytes > 0 || !report.forgotten.is_empty()),
        "dry_run": options.dry_run,
        "copied_bytes": report.copied_bytes,
        "left_bytes": report.left_bytes,
        "forgotten": report.forgotten,
        "sources": report.sources.iter().map(|source| &source.url).collect::<Vec<_>>(),
    });
    output.result(&object, &lines.join("\n"));
    match report.left_bytes {
        0 => Ok(ExitCode::SUCCESS),
        bytes => Err(ClientError::Failed(format!("{} were not copied: see `holdfast fsck --deep`", size::show(bytes)))),
    }
}

async fn interruption() -> ClientError {
    match Stop::listen() {
        Ok(mut stop) => ClientError::Failed(format!("{}: run the command again to go on", stop.told().await)),
        Err(error) => error,
    }
}
