//! `holdfast untrash`: brings back what was removed, also whole trees. The trash has each file and directory by itself,
//! and its name there begins with the inode number of its former directory (rules/src/apply/tree/trash.rs). These
//! numbers do not change, so a tree grows again from its top. Whatever cannot come back is named, and makes the command
//! fail.

mod hours;

use super::files::{failed, open_above};
use crate::cli::print_line;
use crate::cli::terminal::spinner;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_fuse::control;
use holdfast_proto::pb;
use holdfast_rules::apply::trash_notes::OTHERS;
use hours::{Hour, Kind, Length, Removed};
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const EXAMPLES: &str = "\
Works as root, on a mount of the whole volume. If the path is a directory that is still there, what was removed from it
comes back. What is there is never replaced. Of a tree, that comes back which was removed within the same hour, and in
the hours before without a gap. Hard links come back as hard links, and a directory with its quota.

Each path that cannot come back is printed with the reason. It stays in the trash: remove the cause, and run the command
for that path.

Examples:
  sudo holdfast untrash /mnt/data/photos
  sudo holdfast untrash /mnt/data/report.odt --to /home/ann/report.odt    # on the same mount

Exit codes: 0 done; 1 failed, something is missing, or nothing of that name is in the trash; 2 wrong usage.";

const NOTHING: &str = "the trash has nothing from it whose name is free";

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// The path that it had
    #[arg(value_name = "PATH")]
    pub path: PathBuf,
    /// Where it comes back [default: where it was]
    #[arg(long, value_name = "PATH")]
    pub to: Option<PathBuf>,
}

/// A directory that is there: its inode number and its path.
type Dir = (u64, PathBuf);

/// Opens a directory by its path and its inode number. Its owner may have put a link there, to have root move his
/// files into the directories of others.
fn open((ino, dir): &Dir) -> io::Result<File> {
    let opened = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(dir)?;
    if opened.metadata()?.ino() == *ino { Ok(opened) } else { Err(io::Error::other("it was replaced meanwhile")) }
}

/// # Errors
/// Failed, with the path.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let progress = spinner("searching the trash");
    let mut tell = |count| progress.set_message(format!("{count} files and directories are back"));
    let mut work = Work::new(&mut tell);
    let outcome = work.bring_back(args);
    progress.finish_and_clear();
    work.missing.iter().for_each(|line| print_line(line));
    outcome?;
    let back = format!("{} files and directories are back", work.count);
    let why = match &work.missing[..] {
        [] if work.count == 0 => NOTHING.to_owned(),
        [] => {
            print_line(&back);
            return Ok(ExitCode::SUCCESS);
        }
        [first, ..] if work.count == 0 => format!("{NOTHING} and that can come back: {first}"),
        all @ [first, ..] => format!("{back}, but {} paths are missing or incomplete, such as {first}", all.len()),
    };
    Err(ClientError::Failed(format!("{}: {why}", args.path.display())))
}

/// One run of the command.
struct Work<'a> {
    /// The directories of the trash, newest first.
    hours: Vec<PathBuf>,
    /// See `hours::entries`. Read when the first hard link needs it.
    entries: Option<HashMap<u64, (u64, OsString)>>,
    /// Names that are settled, each with its directory. Older files of such a name stay in the trash.
    settled: HashSet<(u64, OsString)>,
    /// Hard links come last, when their files are back.
    links: Vec<(Dir, Removed)>,
    count: u64,
    /// A line for each path that is not as it was.
    missing: Vec<String>,
    tell: &'a mut dyn FnMut(u64),
}

impl<'a> Work<'a> {
    fn new(tell: &'a mut dyn FnMut(u64)) -> Work<'a> {
        let (hours, settled, links, missing) = Default::default();
        Work { hours, entries: None, settled, links, count: 0, missing, tell }
    }

    fn bring_back(&mut self, args: &Args) -> Result<(), ClientError> {
        let (path, to) = (&args.path, args.to.as_ref().unwrap_or(&args.path));
        let refused = |why: &str| ClientError::Failed(format!("{}: {why}", path.display()));
        let taken = || refused("something of that name is there: choose another one with --to");
        let there = fs::symlink_metadata(to).ok();
        let is_left = args.to.is_none() && there.as_ref().is_some_and(fs::Metadata::is_dir);
        let above = path.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let above = if is_left { path } else { above };
        let above = above.canonicalize().map_err(|error| match error.kind() {
            ErrorKind::NotFound => refused("its directory is not there either: bring that back"),
            _ => failed(above, &error),
        })?;
        let parent = fs::metadata(&above).map_err(|error| failed(&above, &error))?;
        self.hours = hours::hours(&above, parent.dev())?;
        if is_left {
            return self.fill(0, (parent.ino(), to.clone()));
        }
        if there.is_some() {
            return Err(taken());
        }
        let name = path.file_name().ok_or_else(|| refused("this has no name"))?;
        let found = hours::find(&self.hours, parent.ino(), name)?;
        let (hour, top) = found.ok_or_else(|| refused("it is not in the trash"))?;
        let place = match &args.to {
            Some(to) => open_above(to).map(|(dir, name)| (dir, OsStr::from_bytes(name))),
            None => open(&(parent.ino(), above)).map(|dir| (dir, name)),
        };
        let (dir, name) = place.map_err(|error| failed(to, &error))?;
        if dir.metadata().map_err(|error| failed(to, &error))?.dev() != parent.dev() {
            return Err(refused("--to must be on the same mount"));
        }
        match self.put_back(&top, &dir, name) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(taken()),
            Err(error) => Err(failed(to, &error)),
            Ok(()) if top.kind == Kind::Dir => self.fill(hour, (top.ino, to.clone())),
            Ok(()) => Ok(()),
        }
    }

    /// Brings back what was in a directory, and in what comes back with it, from the hour with the number `first` on.
    /// Ends at an hour that has nothing of it.
    fn fill(&mut self, first: usize, top: Dir) -> Result<(), ClientError> {
        let mut dirs = vec![top];
        for (number, hour) in self.hours.clone().iter().skip(first).enumerate() {
            let before = self.found_count();
            self.fill_from(hours::read(hour).map_err(|error| failed(hour, &error))?, &mut dirs)?;
            let skipped = hours::skipped(hour).map_err(|error| failed(hour, &error))?;
            for (_, dir) in dirs.iter().filter(|(ino, _)| skipped.contains(ino)) {
                self.miss(dir, "it lacks what the trash did not keep: a snapshot, or files while room was short");
            }
            let has_nothing = self.found_count() == before;
            if skipped.contains(&OTHERS) && (!has_nothing || (number == 0 && self.count > 0)) {
                self.miss(&dirs[0].1, "it may lack files: the trash did not keep many, because room was short");
            }
            if has_nothing && before > 0 && number > 0 {
                break;
            }
        }
        for (dir, link) in std::mem::take(&mut self.links) {
            let opened = open(&dir).map_err(|error| failed(&dir.1, &error))?;
            self.try_back(&link, &opened, &dir.1);
        }
        Ok(())
    }

    fn found_count(&self) -> u64 {
        self.count + (self.links.len() + self.missing.len()) as u64
    }

    /// Brings back what one hour has of these directories, and adds those that come back. What was removed last comes
    /// first: it gets the name, and the room in a quota.
    fn fill_from(&mut self, mut hour: Hour, dirs: &mut Vec<Dir>) -> Result<(), ClientError> {
        // By time, directory, and place in the directory's list.
        let mut waiting = BTreeMap::new();
        let (mut listed, mut last) = (0, None);
        loop {
            for (at, (ino, _)) in dirs.iter().enumerate().skip(listed) {
                let removed = hour.remove(ino).unwrap_or_default().into_iter().enumerate();
                waiting.extend(removed.map(|(number, one)| ((one.time(), at, number), one)));
            }
            listed = dirs.len();
            let Some(((_, at, _), one)) = waiting.pop_last() else { return Ok(()) };
            let dir = dirs[at].clone();
            // Different names may have been cut to the same one.
            if !self.settled.insert((dir.0, one.name.clone())) && one.length != Length::MayBeCut {
                continue;
            }
            if one.kind == Kind::Link {
                self.links.push((dir, one));
                continue;
            }
            let opened = match last.take() {
                Some((known, opened)) if known == at => opened,
                _ => open(&dir).map_err(|error| failed(&dir.1, &error))?,
            };
            if self.try_back(&one, &opened, &dir.1) && one.kind == Kind::Dir {
                dirs.push((one.ino, dir.1.join(&one.name)));
            }
            last = Some((at, opened));
        }
    }

    /// False: it is not back. A file whose name is in use is not missed, because every program that saves a file leaves
    /// the old one in the trash.
    fn try_back(&mut self, removed: &Removed, dir: &File, path: &Path) -> bool {
        let (outcome, place) = (self.put_back(removed, dir, &removed.name), path.join(&removed.name));
        match &outcome {
            _ if removed.length == Length::MayBeCut && outcome.is_ok() => {
                self.miss(&place, "it is back, but the end of its name may be missing")
            }
            Ok(()) => {}
            Err(error) if error.kind() != ErrorKind::AlreadyExists => self.miss(&place, &error.to_string()),
            Err(_) if removed.kind == Kind::Dir || removed.length == Length::MayBeCut => {
                self.miss(&place, "something of that name is there: choose another one with --to")
            }
            Err(_) => {}
        }
        outcome.is_ok()
    }

    fn miss(&mut self, path: &Path, why: &str) {
        self.missing.push(format!("{}: {why}", path.display()));
    }

    /// EEXIST: there is something of that name.
    fn put_back(&mut self, removed: &Removed, dir: &File, name: &OsStr) -> io::Result<()> {
        match removed.kind {
            Kind::Link => self.relink(removed.ino, dir, name)?,
            _ => renameat2(AT_FDCWD, &removed.place, dir, name, RenameFlags::RENAME_NOREPLACE)?,
        }
        self.count += 1;
        (self.tell)(self.count);
        // A note that stays does no harm, and ends with its hour.
        let _ = match (removed.kind, &removed.length) {
            (Kind::Link, _) => fs::remove_file(&removed.place),
            (_, Length::Noted(note)) => fs::remove_file(note),
            _ => Ok(()),
        };
        Ok(())
    }

    /// Gives a file one more name. If all its names were removed, the file leaves the trash.
    fn relink(&mut self, ino: u64, dir: &File, name: &OsStr) -> io::Result<()> {
        let mut op = pb::RelinkOp { ino, new_name: Bytes::copy_from_slice(name.as_bytes()), ..Default::default() };
        let mut outcome = control::relink(dir, &op);
        if outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::CrossesDevices) {
            let entries = match &mut self.entries {
                Some(entries) => entries,
                unread => unread.insert(hours::entries(&self.hours)?),
            };
            if let Some((hour, entry)) = entries.remove(&ino) {
                (op.hour, op.entry) = (hour, Bytes::copy_from_slice(entry.as_bytes()));
                outcome = control::relink(dir, &op);
            }
        }
        outcome.map_err(|error| match error.raw_os_error().unwrap_or_default() {
            libc::ENOENT => io::Error::other("it was a hard link of a file that is gone for good"),
            _ => error,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_follows_a_link_that_takes_the_place_of_its_directory() {
        let root = tempfile::tempdir().expect("a directory");
        let [hour, top, foreign] = ["hour", "top", "foreign"].map(|name| root.path().join(name));
        let make = |dir: &Path| fs::create_dir(dir).and_then(|()| fs::metadata(dir)).expect("makes").ino();
        let [_, top_ino, _, ino] = [&hour, &top, &foreign, &hour.join("d")].map(|dir| make(dir));
        fs::rename(hour.join("d"), hour.join(format!("{top_ino}-{ino}-d"))).expect("renames");
        fs::write(hour.join(format!("{ino}-1-key")), "").expect("writes");
        let mut swap = |count| {
            if count == 1 {
                fs::rename(top.join("d"), top.join("aside")).expect("renames");
                std::os::unix::fs::symlink(&foreign, top.join("d")).expect("links");
            }
        };
        let filled = Work { hours: vec![hour], ..Work::new(&mut swap) }.fill(0, (top_ino, top.clone()));
        assert!(filled.is_err() && !foreign.join("key").exists());
    }
}
