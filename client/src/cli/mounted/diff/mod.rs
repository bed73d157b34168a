//! `holdfast diff`: lists how two trees on a mount differ. Both directories of a pair are listed in the same order, so
//! it holds one page of each for every level. The cluster gives a hash of each file's pieces, and only files whose
//! hashes differ are looked at (data.rs).

mod data;

use super::files::{Failures, failed};
use crate::cli::names;
use holdfast_common::error::{ClientError, Failed};
use holdfast_common::schedule::DIRECTORY;
use holdfast_fuse::control;
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{Digest, FileKind};
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use serde_json::{Map, Value};
use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const EXAMPLES: &str = "\
A line begins with + (only in NEW), - (only in OLD) or M, and then says what differs: data, target, mode, owner, mtime,
xattrs. A renamed file is removed and added. The mtime of directories does not count, and .snapshots and other
snapshots inside of OLD and NEW are left out. Data that both files share is not read.

Examples:
  holdfast diff /mnt/data/.snapshots/auto-2026-12-24T000000Z /mnt/data/.snapshots/auto-2026-12-25T000000Z
  holdfast diff --json /mnt/data/db-before-upgrade /mnt/data/db

Exit codes: 0 done, with or without differences; 1 something was not compared; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// A snapshot or another directory on a mount
    #[arg(value_name = "OLD")]
    old: PathBuf,

    /// Another one on the same mount
    #[arg(value_name = "NEW")]
    new: PathBuf,

    /// Print a JSON object for each difference, one per line
    #[arg(long)]
    json: bool,
}

/// A directory that is being listed.
struct Listing {
    dir: File,
    page: VecDeque<Digest>,
    /// None: there is no further page.
    after: Option<u64>,
}

impl Listing {
    fn of(dir: File) -> Listing {
        Listing { dir, page: VecDeque::new(), after: Some(0) }
    }

    /// The place of the next entry in the order of listings.
    fn peek(&mut self) -> io::Result<Option<(u64, &[u8])>> {
        while let Some(after) = self.after.filter(|_| self.page.is_empty()) {
            let page = control::digests(&self.dir, after)?;
            self.after = page.entries.last().map(|last| cookie(&last.name)).filter(|_| !page.end);
            self.page.extend(page.entries.into_iter().filter(|entry| !entry.is_snapshot && entry.name != DIRECTORY));
        }
        Ok(self.page.front().map(|next| (cookie(&next.name), &next.name[..])))
    }

    fn open(&self, name: &[u8], flags: OFlag) -> io::Result<File> {
        let flags = flags | OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        Ok(openat(&self.dir, name, flags, Mode::empty())?.into())
    }
}

/// The directories of one path in OLD and NEW.
struct Pair {
    path: PathBuf,
    sides: [Option<Listing>; 2],
}

impl Pair {
    /// The next name, as each side has it.
    fn next(&mut self) -> io::Result<[Option<Digest>; 2]> {
        let [old, new] = self.sides.each_mut().map(|side| side.as_mut().map_or(Ok(None), Listing::peek));
        let (old, new) = (old?, new?);
        let first = old.into_iter().chain(new).min();
        let is_first = [old == first, new == first];
        Ok([0, 1].map(|at| self.sides[at].as_mut().filter(|_| is_first[at])?.page.pop_front()))
    }

    fn open(&self, at: usize, name: &[u8], flags: OFlag) -> io::Result<File> {
        self.sides[at].as_ref().ok_or(io::ErrorKind::NotFound)?.open(name, flags)
    }

    /// What differs between two entries of one kind.
    fn differences(&self, old: &Digest, new: &Digest) -> io::Result<Vec<&'static str>> {
        let (is_file, is_shared) = (old.kind() == FileKind::Regular, old.content == new.content && old.content != 0);
        let open = |at| self.open(at, &old.name, OFlag::empty());
        let has_other_data =
            is_file && (old.size != new.size || (!is_shared && !data::are_equal([open(0)?, open(1)?], old.size)?));
        let all = [
            ("data", has_other_data),
            ("target", !is_file && !is_shared),
            ("mode", old.mode != new.mode),
            ("owner", (old.uid, old.gid) != (new.uid, new.gid)),
            ("mtime", old.mtime != new.mtime && old.kind() != FileKind::Directory),
            ("xattrs", old.xattrs != new.xattrs),
        ];
        Ok(all.into_iter().filter(|(_, differs)| *differs).map(|(what, _)| what).collect())
    }

    /// The lines about one name, and the directories below it.
    fn compare(&self, entries: &[Option<Digest>; 2], json: bool, lines: &mut String) -> io::Result<Option<Pair>> {
        let name = entries.iter().flatten().next().map(|entry| entry.name.clone()).unwrap_or_default();
        let path = self.path.join(OsStr::from_bytes(&name));
        match entries {
            [Some(old), Some(new)] if old.kind == new.kind => {
                let what = self.differences(old, new)?;
                lines.extend((!what.is_empty()).then(|| line("changed", 'M', &path, new, &what, json)));
            }
            [old, new] => {
                lines.extend(old.iter().map(|old| line("removed", '-', &path, old, &[], json)));
                lines.extend(new.iter().map(|new| line("added", '+', &path, new, &[], json)));
            }
        }
        let below = |at: usize| {
            let is_dir = entries[at].as_ref().is_some_and(|entry| entry.kind() == FileKind::Directory);
            is_dir.then(|| self.open(at, &name, OFlag::O_DIRECTORY).map(Listing::of)).transpose()
        };
        let sides = [below(0)?, below(1)?];
        Ok(sides.iter().any(Option::is_some).then_some(Pair { path, sides }))
    }
}

fn line(change: &str, sign: char, path: &Path, entry: &Digest, what: &[&str], json: bool) -> String {
    let (path, file_type) = (path.as_os_str().as_bytes(), holdfast_volume::FileType::of(entry.kind()));
    if !json {
        let slash = if entry.kind() == FileKind::Directory { "/" } else { "" };
        let what = if what.is_empty() { String::new() } else { format!("  ({})", what.join(", ")) };
        return format!("{sign} {}{slash}{what}\n", names::for_people(path));
    }
    let fields: [(&str, Value); 4] = [
        ("change", change.into()),
        ("size", entry.size.into()),
        ("type", file_type.name().into()),
        ("what", what.into()),
    ];
    let mut line: Map<_, _> = fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    names::set(&mut line, "path", path);
    format!("{}\n", Value::Object(line))
}

/// Opens a top, and returns its device too.
fn open_top(path: &Path) -> Result<(Listing, u64), ClientError> {
    let open = || {
        let dir = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(path)?;
        let (device, mut listing) = (dir.metadata()?.dev(), Listing::of(dir));
        listing.peek()?;
        Ok((listing, device))
    };
    open().map_err(|error: io::Error| failed(path, &error))
}

/// # Errors
/// Failed, with the last path that was not compared.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let ((old, device), (new, other_device)) = (open_top(&args.old)?, open_top(&args.new)?);
    if device != other_device {
        return Err(ClientError::Failed("both must be on the same holdfast mount".to_owned()));
    }
    // Each level has two directories open.
    holdfast_daemon::resources::allow_all_descriptors();
    let mut pairs = vec![Pair { path: PathBuf::new(), sides: [Some(old), Some(new)] }];
    let (mut failures, mut out) = (Failures::default(), BufWriter::new(io::stdout().lock()));
    let mut written = Ok(());
    while let Some(pair) = pairs.last_mut().filter(|_| written.is_ok()) {
        let entries = pair.next().unwrap_or_else(|error| {
            failures.add(failed(&Path::new(".").join(&pair.path), &error));
            [None, None]
        });
        let Some(entry) = entries.iter().flatten().next() else {
            pairs.pop();
            continue;
        };
        let mut lines = String::new();
        match pair.compare(&entries, args.json, &mut lines) {
            Ok(below) => pairs.extend(below),
            Err(error) => failures.add(failed(&pair.path.join(OsStr::from_bytes(&entry.name)), &error)),
        }
        written = out.write_all(lines.as_bytes());
    }
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failed::new("cannot print", error).into()),
        _ => failures.end().map(|()| ExitCode::SUCCESS),
    }
}
