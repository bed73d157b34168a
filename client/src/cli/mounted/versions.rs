//! `holdfast versions`: the earlier versions of a path that its user can get back, from the backups, the snapshots and
//! the trash.

use super::failures::Failures;
use super::undo::at::{info, is_trusted};
use super::undo::unresolved;
use super::untrash::unsearched;
use super::version_list::{self, Content, Source, Version};
use crate::cli::output::Output;
use crate::cli::terminal::{Terminal, spinner};
use holdfast_admin::operator::Operator;
use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_common::schedule::DIRECTORY;
use holdfast_daemon::status::findings::quote_path;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb::{self, FileKind};
use holdfast_trees::files::failed;
use holdfast_trees::undo::past::{Past, State};
use holdfast_trees::undo::tree;
use holdfast_trees::untrash::{Request, Search};
use nix::unistd::{AccessFlags, eaccess};
use serde_json::json;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const EXAMPLES: &str = "\
The newest version comes first, with the time at which it was changed and the command that brings it back. Add
--to PATH to an undo to keep the present file. For a directory, the list has its snapshots and removals.

Examples:
  holdfast versions thesis/main.tex
  holdfast versions thesis/main.tex --limit 100 --json

Exit codes: 0 done; 1 failed, or the list may be incomplete; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// A file or directory on a mount; it may be gone
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Most states of the backups to read, and most removals to list
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    output: Output,
}

fn content_of(file: &Metadata) -> Option<Content> {
    (!file.is_dir()).then(|| Content { ctime: (file.ctime(), file.ctime_nsec()), size: file.size() })
}

/// None: there is no such file, or it is closed to the user.
fn unless_absent<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    use ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    match found {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => Ok(None),
        found => found.map(Some),
    }
}

/// # Errors
/// The path is on no mount, or a source of versions cannot be read. The versions of the others are printed then.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let path = tree::dereference(&args.path).map_err(|error| unresolved(&args.path, &error))?;
    let present = fs::metadata(&path).ok();
    let is_dir = present.as_ref().is_some_and(Metadata::is_dir);
    let dir = File::open(if is_dir { &path } else { path.parent().unwrap_or(&path) });
    dir.and_then(|dir| control::call(&dir, pb::InfoRequest {})).map_err(|error| failed(&args.path, &error))?;

    let progress = spinner("looking for versions");
    let mut versions = Vec::new();
    let mut failures = Failures::default();
    let mut lacks = |what: &str, why: &dyn std::error::Error| {
        failures.add(ClientError::Failed(format!("the list may lack versions from {what}: {why}")));
    };
    // A snapshot comes before a backup with the same version, because it lasts longer.
    if let Err(error) = of_snapshots(&path, &mut versions) {
        lacks("snapshots", &error);
    }
    let of_backups = if is_dir { Ok(None) } else { of_backups(&path, args.limit, &mut versions) };
    let of_backups = of_backups.inspect_err(|error| lacks("the backups", error));
    let of_trash = of_trash(&path, args.limit, &mut versions).inspect_err(|error| lacks("the trash", error));
    progress.finish_and_clear();

    let mut known: HashSet<Content> = present.as_ref().and_then(content_of).into_iter().collect();
    versions.retain(|version| version.content.is_none_or(|content| known.insert(content)));
    versions.sort_by_key(|version| Reverse((version.time, version.content)));
    let cut_at = of_backups.unwrap_or_default().max(of_trash.unwrap_or_default());
    let remark =
        cut_at.map(|time| format!("the list is complete back to {}: raise --limit for more", time::show(time)));
    let text = match (versions.is_empty(), failures.is_empty() && remark.is_none()) {
        (true, true) => format!("{} has no earlier version that you can get", args.path.printable()),
        (true, false) => String::new(),
        (false, _) => version_list::as_text(&versions),
    };
    args.output.result(&json!({ "versions": version_list::to_json(&versions), "remark": remark }), &text);
    remark.iter().for_each(|remark| Terminal.remark(remark));
    failures.end().map(|()| ExitCode::SUCCESS)
}

/// The snapshots of the path itself, and of each directory above it. The kernel checks the user's permissions.
fn of_snapshots(path: &Path, versions: &mut Vec<Version>) -> io::Result<()> {
    for dir in path.ancestors() {
        let below = path.strip_prefix(dir).unwrap_or(path);
        for snapshot in unless_absent(fs::read_dir(dir.join(DIRECTORY)))?.into_iter().flatten() {
            let top = snapshot?.path();
            if is_trusted(&top) && info(&top).is_some_and(|info| info.read_only) {
                versions.extend(unless_absent(of_snapshot(&top, below, path))?);
            }
        }
    }
    // Of equal versions, the first one is listed.
    versions.sort_by(|one, other| other.command.cmp(&one.command));
    Ok(())
}

fn of_snapshot(top: &Path, below: &Path, path: &Path) -> io::Result<Version> {
    let copy = top.join(below);
    let about = fs::symlink_metadata(&copy)?;
    eaccess(&copy, AccessFlags::R_OK)?;
    Ok(Version {
        time: if about.is_dir() { fs::metadata(top)?.ctime() } else { about.ctime() },
        content: content_of(&about),
        owner: Some(about.uid()),
        source: Source::Snapshot,
        command: format!("holdfast undo {} --at {}", quote_path(path), quote_path(top)),
    })
}

/// The ctime of each version says where to look for the one before it. Returns the second at which the limit has ended
/// the search.
fn of_backups(path: &Path, limit: usize, versions: &mut Vec<Version>) -> io::Result<Option<i64>> {
    let changed = fs::metadata(path).or_else(|_| fs::metadata(path.parent().unwrap_or(path)))?.ctime();
    let mut at = changed.min(time::now()) - 1;
    for _ in 0..limit {
        let Some(past) = unless_absent(Past::open(path, &State::LastSaved(at)))? else { return Ok(None) };
        versions.extend(of_backup(&past, path)?);
        at = past.opened.changed.min(past.opened.time) - 1;
    }
    Ok(Some(at + 1))
}

fn of_backup(past: &Past, path: &Path) -> io::Result<Option<Version>> {
    let entry = past.opened.top.as_ref().map(|top| past.any_entry(top)).transpose()?;
    let Some(attr) = entry.filter(|entry| entry.is_readable).and_then(|entry| entry.attr) else { return Ok(None) };
    let ctime = attr.ctime.unwrap_or_default();
    let content = Content { ctime: (ctime.sec, ctime.nsec.into()), size: attr.size };
    Ok(Some(Version {
        time: ctime.sec,
        content: (attr.kind() != FileKind::Directory).then_some(content),
        owner: Some(attr.uid),
        source: Source::Backup,
        command: format!("holdfast undo {} --at {}", quote_path(path), rfc3339(past.opened.time)),
    }))
}

/// The removals that `untrash` can take back. Returns the second of the newest one beyond the limit.
fn of_trash(path: &Path, limit: usize, versions: &mut Vec<Version>) -> Result<Option<i64>, ClientError> {
    let request = Request { path, to: None, since: None, reads_trash: false };
    let candidates = match Search::new(request) {
        Err(error) if error.raw_os_error() == Some(libc::ENODATA) => return Ok(None),
        search => search.map_err(|error| unsearched(path, &error))?.candidates(),
    };
    let mut removals = candidates.all.iter().filter(|removal| removal.is_top || !removal.is_transient);
    versions.extend(removals.by_ref().take(limit).map(|removal| Version::of_removal(removal, request)));
    Ok(removals.next().map(|removal| removal.time()))
}
