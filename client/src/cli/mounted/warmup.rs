//! `holdfast warmup`: reads files into the cache of a mount, before somebody waits for them.

use super::failures::Failures;
use crate::cli::terminal::Shown;
use crate::cli::{print_json, print_line, size};
use holdfast_common::error::ClientError;
use holdfast_daemon::files::text_file;
use holdfast_daemon::text::counted::counted;
use holdfast_proto::pb::CacheAim;
use holdfast_trees::files::failed;
use holdfast_trees::warmup::{Pass, Totals};
use parking_lot::Mutex;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};

const EXAMPLES: &str = "\
With --cache-dir, the mount keeps what it has read across restarts. Without, it has only its memory.
With --cache-group, the cache is that of the group, and each member fetches its own share.
Symbolic links are followed if they lead to a holdfast mount. The result says what is in the cache at the end.

Examples:
  holdfast warmup /mnt/data/train
  holdfast warmup --check /mnt/data/train       # how much of it is in the cache
  holdfast warmup --evict /mnt/data/last-month

Exit codes: 0 done; 1 a path failed, or the cache has not kept (--evict: dropped) everything; 2 wrong usage.";

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Files on a mount, or directories with such files
    #[arg(value_name = "PATH", required_unless_present = "file")]
    pub paths: Vec<PathBuf>,
    /// Also take paths from this file, one a line
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Files that are read at the same time
    #[arg(short = 'p', long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub threads: u16,
    /// Only say how much is in the cache
    #[arg(long, conflicts_with = "evict")]
    pub check: bool,
    /// Drop the files from the cache
    #[arg(long)]
    pub evict: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
}

/// The paths in the lines of a file.
fn read_list(list: &Path) -> io::Result<Vec<PathBuf>> {
    let text = text_file::decode(&fs::read(list)?)?;
    (1..).zip(text.lines()).try_for_each(|(number, line)| text_file::check_value(number, line))?;
    Ok(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(PathBuf::from).collect())
}

/// # Errors
/// Failed: a path does not exist, is not readable, or is not on a Holdfast mount. Or the files do not fit.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let mut paths = args.paths.clone();
    if let Some(list) = &args.file {
        paths.extend(read_list(list).map_err(|error| failed(list, &error))?);
    }
    let aim = match (args.check, args.evict) {
        (true, _) => CacheAim::Check,
        (_, true) => CacheAim::Evict,
        _ => CacheAim::Complete,
    };
    let mut failures = Failures::default();
    let pass = Pass { paths: &paths, threads: args.threads, aim };
    let mut totals = run_pass(pass, Some(&mut failures))?;
    if aim != CacheAim::Check {
        // Later files may have evicted earlier ones, and a busy disk drops work. The first pass has named the paths
        // that fail.
        let now = run_pass(Pass { aim: CacheAim::Check, ..pass }, failures.is_empty().then_some(&mut failures))?;
        if let Some(left) = left_undone(aim, now) {
            failures.add(ClientError::Failed(left));
        }
        totals = if aim == CacheAim::Complete { now } else { totals };
    }
    print(args, totals);
    failures.end().map(|()| ExitCode::SUCCESS)
}

/// Without `failures`, the paths that fail are not reported.
fn run_pass(pass: Pass<'_>, failures: Option<&mut Failures>) -> Result<Totals, ClientError> {
    let progress = Shown::spinner(if pass.aim == CacheAim::Complete { "warming up" } else { "looking into the cache" });
    let failures = Mutex::new(failures);
    let fail = |error| {
        if let Some(failures) = failures.lock().as_mut() {
            progress.bar().suspend(|| failures.add(error));
        }
    };
    pass.run(&progress, &fail)
}

/// What the cache shows to be undone at the end.
fn left_undone(aim: CacheAim, Totals { near, total, .. }: Totals) -> Option<String> {
    match aim {
        CacheAim::Complete if near < total => Some(format!(
            "the cache has not kept {}: see --cache-size, --free-space-ratio and --cache-partial-only of the mount or of \
             the members of its group, and their logs",
            size::show(total - near)
        )),
        CacheAim::Evict if near > 0 => {
            Some(format!("the cache still has {}: a program may be reading the files; try again", size::show(near)))
        }
        _ => None,
    }
}

fn print(args: &Args, Totals { files, near, total, links_skipped }: Totals) {
    if args.json {
        let told = json!({ "files": files, "cached_bytes": near, "bytes": total, "skipped_links": links_skipped });
        return print_json(&told);
    }
    let verb = if args.evict { "were" } else { "are" };
    print_line(&format!(
        "{}: {} of {} {verb} in the cache",
        counted(files, "file", "files"),
        size::show(near),
        size::show(total)
    ));
    if links_skipped > 0 {
        print_line(&format!(
            "{links_skipped} symbolic links were skipped: they lead nowhere, to a directory above them, or out of \
             holdfast"
        ));
    }
}
