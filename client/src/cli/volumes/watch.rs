//! `holdfast watch`: prints the change log of a volume, and keeps its place in it.

mod deliver;

use crate::cli::stop::Stop;
use crate::cli::{ClusterFlags, block_on, directory, names};
use deliver::Delivered;
use holdfast_common::error::ClientError;
use holdfast_daemon::files::{atomic_file, text_file};
use holdfast_daemon::logging::journal;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_flags::mount_point;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::date::rfc3339;
use holdfast_volume::layers::{Purpose, Setup};
use holdfast_volume::{Change, Cursor, Error, Since, Volume};
use serde_json::{Map, Value};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant, UNIX_EPOCH};

const EXAMPLES: &str = "\
The volume needs a change log: holdfast config --keep-changes 1d
A change is created, written, finished (a writer has closed the file), attributes, renamed or removed. With `whole`,
a file or tree has come or gone with its content. After `unknown`, scan PATH.

Examples:
  holdfast watch data /segments
  holdfast watch data --json --cursor-file /var/lib/indexer/cursor --exec indexer
  holdfast watch data --since oldest --once

Exit codes: 0 done; 1 failed; 2 wrong usage; 3 changes behind the cursor are lost, so scan again.";
const SCAN_AGAIN: u8 = 3;
/// How often the file gets a cursor that has only passed changes of other paths.
const QUIET_SAVE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,

    /// Only this directory or file, of the volume or on a mount [default: all]
    #[arg(value_name = "PATH")]
    path: Option<PathBuf>,

    /// Where to begin: now, oldest, or the cursor of a change [default: now]
    #[arg(long, value_name = "CURSOR", value_parser = |text: &str| text.parse::<Since>().map_err(|error| error.to_string()))]
    since: Option<Since>,

    /// Keep the cursor behind the last delivered change in this file. If it exists, begin there
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,

    /// Run this shell command for each batch, with the lines as its input. The cursor moves only if it exits with 0
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,

    /// End when there are no further changes, instead of waiting for them
    #[arg(long)]
    once: bool,

    /// Print a JSON object for each change, one per line
    #[arg(long)]
    json: bool,
}

pub fn run(mut args: Args) -> Result<ExitCode, ClientError> {
    if args.path.is_none() {
        // Where the environment names the volume, a mount point is a PATH like any other.
        let has_volume = MetaUrl::from_arg_or_env(None).is_ok_and(|url| url.volume().is_ok());
        let is_path = |word: &mut String| match mount_point::volume_at(word) {
            Some(_) => has_volume && word.starts_with('/'),
            None => word.starts_with(['/', '.']),
        };
        args.path = args.cluster.meta.take_if(is_path).map(PathBuf::from);
    }
    let (cluster, path) = directory::resolve_path(args.cluster.clone(), args.path.as_deref())?;
    args.path = path;
    let (url, config) = cluster.load()?;
    let name = url.volume()?;
    let kept = args.cursor_file.as_deref().map(read_cursor).transpose()?.flatten();
    let since = kept.map(Since::After).or(args.since).unwrap_or(Since::Now);
    let mut setup = Setup::new(config, name, "holdfast watch", Purpose::Command);
    setup.vfs.read_only = true;
    block_on(async {
        let (stop, volume) = (Stop::listen()?, Volume::open(setup.into()).await?);
        let printed = print(&volume, since, &args, stop).await;
        volume.layers().abandon().await;
        match printed {
            Err(error @ Error::ScanAgain) => {
                let start = if kept.is_some() { "remove the cursor file" } else { "leave out --since" };
                journal::print_error(&format!("holdfast: {error}; {start} before the scan"));
                Ok(ExitCode::from(SCAN_AGAIN))
            }
            printed => Ok(printed.map(|()| ExitCode::SUCCESS)?),
        }
    })
}

/// At its end, the file has the cursor of all that is delivered.
async fn print(volume: &Volume, since: Since, args: &Args, mut stop: Stop) -> Result<(), Error> {
    let mut watch = tokio::select! {
        watch = volume.watch(args.path.as_deref().unwrap_or(Path::new("")), since) => watch?,
        _ = stop.told() => return Ok(()),
    };
    let save = |cursor| args.cursor_file.as_deref().map_or(Ok(()), |file| write_cursor(file, cursor));
    let mut saved = save(watch.cursor()).map(|()| Instant::now())?;
    while !(args.once && watch.is_at_end()) {
        let changes = tokio::select! {
            biased;
            _ = stop.told() => break,
            changes = watch.next_changes() => changes,
        };
        let changes = match changes {
            Err(Error::Unavailable(why)) if !args.once => {
                tracing::warn!(why, "still waiting for the cluster");
                continue;
            }
            changes => changes?,
        };
        let line = |change| if args.json { as_json(change) } else { as_text(change) } + "\n";
        let lines = changes.iter().map(line).collect();
        let delivered = match &args.exec {
            _ if changes.is_empty() => Delivered::All,
            Some(command) => deliver::exec(command, lines, &mut stop).await?,
            None => deliver::print(lines, &mut stop).await?,
        };
        if let Delivered::Last(count) = delivered {
            return changes[..count].last().map_or(Ok(()), |last| save(last.cursor));
        }
        if !changes.is_empty() || saved.elapsed() > QUIET_SAVE {
            saved = save(watch.cursor()).map(|()| Instant::now())?;
        }
    }
    save(watch.cursor())
}

/// None: there is no such file.
fn read_cursor(file: &Path) -> Result<Option<Cursor>, ClientError> {
    let failed = |why: &dyn std::fmt::Display| ClientError::Failed(format!("{}: {why}", file.printable()));
    match text_file::read(file) {
        Ok(text) => text.trim().parse().map(Some).map_err(|error| failed(&error)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(&error)),
    }
}

fn write_cursor(file: &Path, cursor: Cursor) -> Result<(), Error> {
    atomic_file::write(file, &format!("{cursor}\n"), 0o666)
        .map_err(|error| Error::Failed(format!("cannot keep the cursor in {}: {error}", file.printable())))
}

fn time_of(change: &Change) -> String {
    let since = change.time.duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("{}.{:03}Z", rfc3339(since.as_secs() as i64).trim_end_matches('Z'), since.subsec_millis())
}

fn as_text(change: &Change) -> String {
    let from = change.from.as_deref().map(|from| format!("{} -> ", from.printable())).unwrap_or_default();
    let whole = if change.whole { "  (whole)" } else { "" };
    format!("{}  {:<10}  {from}{}{whole}", time_of(change), change.kind.name(), change.path.printable())
}

fn as_json(change: &Change) -> String {
    let fields: [(&str, Value); 7] = [
        ("change", change.kind.name().into()),
        ("cursor", change.cursor.to_string().into()),
        ("inode", change.ino.into()),
        ("size", change.len.into()),
        ("time", time_of(change).into()),
        ("type", change.file_type.map(|file_type| file_type.name()).into()),
        ("whole", change.whole.into()),
    ];
    let mut line: Map<_, _> = fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    names::set(&mut line, "path", change.path.as_os_str().as_bytes());
    change.from.iter().for_each(|from| names::set(&mut line, "from", from.as_os_str().as_bytes()));
    Value::Object(line).to_string()
}
