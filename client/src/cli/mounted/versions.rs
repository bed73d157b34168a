//! `holdfast versions`: the earlier versions of a path that its user can get back, from the backups, the snapshots and
//! the trash.

use super::undo::at::is_trusted;
use crate::cli::output::Output;
use crate::cli::owner::user_name;
use crate::cli::terminal::{Terminal, spinner};
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_admin::operator::Operator;
use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_common::schedule::DIRECTORY;
use holdfast_daemon::findings::quote_path;
use holdfast_daemon::printable::AsPrintable;
use holdfast_daemon::units::show_size;
use holdfast_fuse::control;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb::{self, FileKind};
use holdfast_trees::files::{failed, open_above};
use holdfast_trees::undo::past::{Past, State};
use holdfast_trees::undo::tree;
use holdfast_trees::untrash::batches;
use nix::unistd::{AccessFlags, eaccess};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

const EXAMPLES: &str = "\
The newest version comes first, with the time at which it was changed and the command that brings it back. Add
--to PATH to that command to keep the present file. For a directory, the list has its snapshots and its last removal.

Examples:
  holdfast versions thesis/main.tex
  holdfast versions thesis/main.tex --limit 100 --json

Exit codes: 0 done; 1 failed; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// A file or directory on a mount; it may be gone
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Most states of the backups to read
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    output: Output,
}

/// Tells the versions of a file apart. A program can set the mtime, so the ctime counts too. Snapshots keep it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Content {
    /// Seconds since 1970, and nanoseconds.
    ctime: (i64, i64),
    size: u64,
}

struct Version {
    /// When the file was changed, the snapshot was taken, or the name was removed. In seconds since 1970.
    time: i64,
    /// None: it is a directory, or is in the trash.
    content: Option<Content>,
    owner: Option<u32>,
    from: &'static str,
    command: String,
}

fn content_of(file: &Metadata) -> Option<Content> {
    (!file.is_dir()).then(|| Content { ctime: (file.ctime(), file.ctime_nsec()), size: file.size() })
}

/// # Errors
/// The path is on no mount.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let path = tree::dereference(&args.path).map_err(|error| failed(&args.path, &error))?;
    let present = fs::metadata(&path).ok();
    let is_dir = present.as_ref().is_some_and(Metadata::is_dir);
    let dir = File::open(if is_dir { &path } else { path.parent().unwrap_or(&path) });
    dir.and_then(|dir| control::call(&dir, pb::InfoRequest {})).map_err(|error| failed(&args.path, &error))?;

    let progress = spinner("looking for versions");
    // A snapshot comes before a backup with the same version, because it lasts longer.
    let mut versions = of_snapshots(&path);
    let remark = if is_dir { Ok(None) } else { of_backups(&path, args.limit, &mut versions) };
    versions.extend(of_trash(&path, present.is_some()));
    progress.finish_and_clear();

    let mut known: HashSet<Content> = present.as_ref().and_then(content_of).into_iter().collect();
    versions.retain(|version| version.content.is_none_or(|content| known.insert(content)));
    versions.sort_by_key(|version| Reverse((version.time, version.content)));
    let remark = remark.unwrap_or_else(|error| Some(format!("the list may lack versions of the backups: {error}")));
    let report = json!({ "versions": versions.iter().map(to_json).collect::<Value>(), "remark": remark });
    args.output.result(&report, &as_text(&versions, &args.path));
    remark.iter().for_each(|remark| Terminal.remark(remark));
    Ok(ExitCode::SUCCESS)
}

/// The snapshots of the path itself, and of each directory above it. The kernel checks the user's permissions.
fn of_snapshots(path: &Path) -> Vec<Version> {
    let mut versions = Vec::new();
    for dir in path.ancestors() {
        let below = path.strip_prefix(dir).unwrap_or(path);
        let snapshots = fs::read_dir(dir.join(DIRECTORY)).into_iter().flatten().flatten();
        let tops = snapshots.map(|snapshot| snapshot.path()).filter(|top| is_trusted(top));
        versions.extend(tops.filter_map(|top| of_snapshot(&top, below, path)));
    }
    // Of equal versions, the first one is listed.
    versions.sort_by(|one, other| other.command.cmp(&one.command));
    versions
}

fn of_snapshot(top: &Path, below: &Path, path: &Path) -> Option<Version> {
    let dir = File::open(top.join(".")).ok()?;
    control::call(&dir, pb::InfoRequest {}).ok().filter(|info| info.read_only)?;
    let copy = top.join(below);
    let about = fs::symlink_metadata(&copy).ok()?;
    eaccess(&copy, AccessFlags::R_OK).ok()?;
    Some(Version {
        time: if about.is_dir() { dir.metadata().ok()?.ctime() } else { about.ctime() },
        content: content_of(&about),
        owner: Some(about.uid()),
        from: "snapshot",
        command: format!("holdfast undo {} --at {}", quote_path(path), quote_path(top)),
    })
}

/// The ctime of each version says where to look for the one before it. Returns a remark if it has ended at the limit.
fn of_backups(path: &Path, limit: usize, versions: &mut Vec<Version>) -> io::Result<Option<String>> {
    let changed = fs::metadata(path).or_else(|_| fs::metadata(path.parent().unwrap_or(path)))?.ctime();
    let mut at = changed.min(time::now()) - 1;
    for _ in 0..limit {
        let past = match Past::open(path, &State::LastSaved(at)) {
            // Its directory did not exist, or was closed to the user.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => return Ok(None),
            past => past?,
        };
        versions.extend(of_backup(&past, path));
        at = past.opened.changed.min(past.opened.time) - 1;
    }
    Ok(Some(format!("the backups were read back to {}: raise --limit for older versions", time::show(at + 1))))
}

fn of_backup(past: &Past, path: &Path) -> Option<Version> {
    let attr = past.entry(past.opened.top.as_ref()?).ok()?.attr?;
    let ctime = attr.ctime.unwrap_or_default();
    Some(Version {
        time: ctime.sec,
        content: (attr.kind() != FileKind::Directory)
            .then_some(Content { ctime: (ctime.sec, ctime.nsec.into()), size: attr.size }),
        owner: Some(attr.uid),
        from: "backup",
        command: format!("holdfast undo {} --at {}", quote_path(path), rfc3339(past.opened.time)),
    })
}

/// The last removal of the path's name, which is the one that `untrash` takes back.
fn of_trash(path: &Path, is_taken: bool) -> Option<Version> {
    let (dir, name) = open_above(path).ok()?;
    let removed = batches::search(&Arc::new(dir), name).ok()?.last_top()?.time?.sec;
    let to = if is_taken { format!(" --to {}", quote_path(&path.with_added_extension("old"))) } else { String::new() };
    let command = format!("holdfast untrash {}{to}", quote_path(path));
    Some(Version { time: removed, content: None, owner: None, from: "trash", command })
}

fn to_json(version: &Version) -> Value {
    json!({
        "time": rfc3339(version.time),
        "size": version.content.map(|content| content.size),
        "uid": version.owner,
        "from": version.from,
        "command": version.command,
    })
}

fn as_text(versions: &[Version], path: &Path) -> String {
    if versions.is_empty() {
        return format!("{} has no earlier version that you can get", path.printable());
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["WHEN", "SIZE", "OWNER", "FROM", "GET IT WITH"]);
    for version in versions {
        let size = version.content.map(|content| show_size(content.size));
        let owner = version.owner.map(|uid| user_name(uid).unwrap_or_else(|| uid.to_string()));
        let [size, owner] = [size, owner].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        table.add_row([time::show(version.time), size, owner, version.from.to_owned(), version.command.clone()]);
    }
    table.trim_fmt()
}
