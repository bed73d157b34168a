//! `holdfast export`: writes a tree as it is at one moment to a bucket, as plain objects.

use crate::cli::flags::split;
use crate::cli::flags::store::BucketFlags;
use crate::cli::stop::Stop;
use crate::cli::terminal::{Terminal, spinner};
use crate::cli::tls::TlsFlags;
use crate::cli::{ClusterFlags, directory, print_line, size};
use holdfast_admin::Operator;
use holdfast_admin::boxed;
use holdfast_admin::export::{Event, Report, Request, Run};
use holdfast_admin::import::keys::{Pattern, Patterns};
use holdfast_admin::storage::names;
use holdfast_blocks::codec::base64;
use holdfast_blocks::codec::key::{KEY_VARIABLE, KeyFile};
use holdfast_blocks::object::export::PART_BYTES;
use holdfast_blocks::object::options::Purpose;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::printable::{AsPrintable, Printable};
use holdfast_flags::mount_point;
use holdfast_flags::past::{HEADING, MomentFlags, PastFlags};
use indicatif::ProgressBar;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

const EXAMPLES: &str = "\
Each file below DIR becomes an object whose key is its path. Run again, the command writes only what has changed, so it
also goes on after an interruption. It reads a snapshot, which it removes at its end. Symbolic links, devices and names
that cannot be keys are listed on stderr. Owners and modes are kept, except on WebDAV, but times are not. The objects
are not encrypted.

The target's credentials are given as for `holdfast format`. The cluster never sees them.

Examples (with HOLDFAST_META):
  holdfast export data /models --storage s3 --bucket s3://my-bucket/models --credentials-file keys.env
  holdfast export data /models --storage s3 --bucket s3://my-bucket/models --delete --dry-run
  holdfast export data /hub/models--a--b/snapshots/1f3c --storage s3 --bucket s3://my-bucket/b --follow-links
  holdfast export data / --storage file --bucket /srv/copy
  holdfast export data / --storage file --bucket /srv/copy --at latest --from-storage s3 --from-bucket s3://far-bucket

Exit codes: 0 all is exported; 1 something was skipped or has failed; 2 wrong usage.";

const SHOW_EVERY: Duration = Duration::from_millis(200);
const BUFFER_BYTES_MAX: u64 = 2 << 30;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// META [default: $HOLDFAST_META], and the directory in the volume; or a directory on a mount
    #[arg(value_name = "META> <DIR", num_args = 1..=2, required = true)]
    words: Vec<String>,
    #[command(flatten)]
    place: BucketFlags,
    /// Take only paths that match: a name such as '*.parquet', or a path such as 'logs/2026-*'; may be repeated
    #[arg(long, value_name = "PATTERN")]
    include: Vec<Pattern>,
    /// Leave out paths that match; may be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<Pattern>,
    /// Export what relative symbolic links lead to, also elsewhere in the volume
    #[arg(long)]
    follow_links: bool,
    /// Delete objects whose files are gone, if an export of this volume has written them
    #[arg(long)]
    delete: bool,
    /// Print what would be written and deleted, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Take no snapshot, and read each file as it is then: for a read-only grant or a full quota
    #[arg(long)]
    live: bool,
    /// Files that are exported at the same time
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=512))]
    transfers: u16,
    /// Memory for data that waits for its upload; as much again is read ahead
    #[arg(long, value_name = "SIZE", value_parser = buffer_size, default_value = "256MiB")]
    buffer_size: u64,
    /// File with the key of an encrypted volume
    #[arg(long, value_name = "FILE", env = KEY_VARIABLE)]
    encrypt_key: Option<PathBuf>,
    /// Print a line of JSON for each change and each problem, and one with the totals
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    tls: TlsFlags,
    #[command(flatten)]
    moment: MomentFlags,
    /// With --at and --from-bucket: the kind of its object store
    #[arg(long, value_name = "KIND", value_parser = names::parse, requires = "at", help_heading = HEADING)]
    from_storage: Option<String>,
    /// With --at: read the volume from this bucket or replica, and ask no cluster
    #[arg(long, value_name = "URL", requires = "at", help_heading = HEADING)]
    from_bucket: Option<String>,
    /// File with the credentials of that bucket [default: the environment]
    #[arg(long, value_name = "FILE", requires = "from_bucket", help_heading = HEADING)]
    from_credentials_file: Option<PathBuf>,
    /// Option of that store, e.g. region=eu-west-1; may be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "from_bucket", help_heading = HEADING)]
    from_option: Vec<String>,
}

fn buffer_size(text: &str) -> Result<u64, String> {
    let wrong = || format!("it must be from {} to {}", size::show(PART_BYTES), size::show(BUFFER_BYTES_MAX));
    Some(size::parse(text)?).filter(|bytes| (PART_BYTES..=BUFFER_BYTES_MAX).contains(bytes)).ok_or_else(wrong)
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let (meta, word) = split(&args.words);
    if meta.is_none() && word.starts_with("holdfast://") {
        return Err(ClientError::Usage("name the directory behind META; / is the whole volume".to_owned()));
    }
    let past = PastFlags {
        moment: args.moment,
        storage: args.from_storage,
        bucket: args.from_bucket,
        credentials_file: args.from_credentials_file,
        store_options: args.from_option,
        ..PastFlags::default()
    };
    let (cluster, directory) = place(ClusterFlags { meta, tls: args.tls }, word, &past)?;
    let (url, config) = past.cluster(&cluster)?;
    let Args { dry_run, json, .. } = args;
    let target = args.place.options().storage_for(Purpose::Export, &Terminal)?;
    let mut request = Request {
        directory,
        target,
        key: KeyFile::or_variable(args.encrypt_key.as_deref()),
        delete: args.delete,
        dry_run,
        live: args.live,
        transfers: args.transfers.into(),
        buffer_bytes: args.buffer_size,
        patterns: Patterns { include: args.include, exclude: args.exclude },
        follow_links: args.follow_links,
        past: past.setup()?,
    };
    // With --json, the log gets the time of the state, so that stdout has only JSON.
    if let Some(past) = request.past.as_mut().filter(|_| !json) {
        past.operator = &Terminal;
    }
    let (volume, progress) = (url.volume()?, spinner("preparing"));
    let shown = progress.clone();
    let run = Arc::new(Run::new(move |event| print(event, json, dry_run, &shown)));
    let runtime = tokio::runtime::Runtime::new();
    let runtime = runtime.context("cannot start the runtime")?;
    let done = runtime.block_on(async {
        tokio::select! {
            done = boxed::export(config, volume, request, &run, &Terminal) => done,
            error = watch(&run, &progress) => Err(error),
        }
    });
    runtime.shutdown_background();
    progress.finish_and_clear();
    let report = run.report();
    let is_complete = done.is_ok() && report.is_complete();
    if done.is_ok() || report != Report::default() {
        print_line(&if json { totals(&report, dry_run, is_complete).to_string() } else { summary(&report, dry_run) });
    }
    done.map(|()| if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The volume, and the directory in it. Only the cluster knows where a directory on a mount is.
fn place(cluster: ClusterFlags, word: &str, past: &PastFlags) -> Result<(ClusterFlags, String), ClientError> {
    if past.bucket.is_none() {
        return directory::resolve(cluster, word);
    }
    mount_point::warn_if_on_mount(word.as_ref());
    Ok((cluster, word.to_owned()))
}

/// Shows the progress, and passes a signal on. Ends only at a second signal.
async fn watch(run: &Run, progress: &ProgressBar) -> ClientError {
    let (mut signals, mut is_stopping) = match Stop::listen() {
        Ok(signals) => (signals, false),
        Err(error) => return error,
    };
    loop {
        let Ok(signal) = tokio::time::timeout(SHOW_EVERY, signals.told()).await else {
            let Report { written, unchanged, deleted, read_bytes, .. } = run.report();
            let counts = format!("{written} written, {unchanged} unchanged, {deleted} deleted");
            progress.set_message(format!("{}: {counts}, {} read", run.stage(), size::show(read_bytes)));
            continue;
        };
        let error = ClientError::Failed(format!("stopped by {signal}: the same command goes on from here"));
        if std::mem::replace(&mut is_stopping, true) {
            return error;
        }
        run.stop(error);
    }
}

fn print(event: &Event, json: bool, dry_run: bool, progress: &ProgressBar) {
    let (what, path, reason) = match event {
        Event::Written { path, .. } => ("write", path.as_bytes(), None),
        Event::Deleted { path } => ("delete", path.as_bytes(), None),
        Event::Skipped { path, reason } => ("skipped", &path[..], Some(reason.as_str())),
        Event::Snapshot { path } => ("snapshot", &path[..], Some("it is left out; export it by itself")),
        Event::Failed { path, reason } => ("failed", path.as_bytes(), Some(reason.as_str())),
    };
    let quoted = format!("\"{}\"", path.printable());
    match reason {
        _ if json => {
            let mut line = json!({ "event": what });
            match std::str::from_utf8(path) {
                Ok(text) => line["path"] = text.into(),
                Err(_) => line["path_base64"] = base64::encode(path).into(),
            }
            match (event, reason) {
                (Event::Written { bytes, .. }, _) => line["bytes"] = (*bytes).into(),
                (_, Some(reason)) => line["reason"] = reason.into(),
                _ => {}
            }
            progress.suspend(|| print_line(&line.to_string()));
        }
        Some(reason) => {
            let reason = Printable::message(reason);
            progress.suspend(|| Terminal.remark(&format!("{what} {quoted}: {reason}")));
        }
        None if dry_run => progress.suspend(|| print_line(&format!("{what} {quoted}"))),
        None => {}
    }
}

fn summary(report: &Report, dry_run: bool) -> String {
    let Report { written, unchanged, empty_directories, deleted, kept, skipped, failed, .. } = *report;
    let mut parts =
        vec![format!("{} written ({})", counted(written, "file", "files"), size::show(report.written_bytes))];
    let others = [
        (unchanged, "unchanged", "unchanged"),
        (empty_directories, "empty directory", "empty directories"),
        (deleted, "object deleted", "objects deleted"),
        (kept, "object without a file kept", "objects without a file kept"),
        (skipped, "skipped", "skipped"),
        (failed, "failed", "failed"),
    ];
    let present = others.into_iter().filter(|(count, ..)| *count > 0);
    parts.extend(present.map(|(count, one, many)| counted(count, one, many)));
    format!("{}{}", if dry_run { "dry run, nothing was changed: " } else { "" }, parts.join(", "))
}

fn totals(report: &Report, dry_run: bool, is_complete: bool) -> Value {
    json!({
        "event": "end",
        "complete": is_complete,
        "changed": !dry_run && report.written + report.deleted > 0,
        "dry_run": dry_run,
        "written": report.written,
        "written_bytes": report.written_bytes,
        "read_bytes": report.read_bytes,
        "unchanged": report.unchanged,
        "empty_directories": report.empty_directories,
        "deleted": report.deleted,
        "kept": report.kept,
        "skipped": report.skipped,
        "failed": report.failed,
    })
}
