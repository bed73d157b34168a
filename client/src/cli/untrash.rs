//! `holdfast untrash`: brings back what was removed, also whole trees. The trash has each file and directory by itself,
//! and its name there begins with the inode number of its former directory (rules/src/apply/trash.rs). These numbers do
//! not change, so a tree grows again from its top.

use super::files::failed;
use super::print_line;
use super::volume::spinner;
use crate::error::ClientError;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const EXAMPLES: &str = "\
Works as root, on a mount of the whole volume. If the path is a directory that is still there, what was removed from it
comes back. What is there is never replaced. Of a tree, that comes back which was removed within the same hour, and in
the hours before without a gap.

Examples:
  sudo holdfast untrash /mnt/data/photos
  sudo holdfast untrash /mnt/data/report.odt --to /home/ann/report.odt    # on the same mount

Exit codes: 0 done; 1 failed, or nothing of that name is in the trash; 2 wrong usage.";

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

/// Something in the trash.
struct Removed {
    name: OsString,
    ino: u64,
    place: PathBuf,
    is_dir: bool,
}

/// What an hour of the trash has, by the inode number of the former directory.
type Hour = HashMap<u64, Vec<Removed>>;

/// Former directory, inode number, and name.
fn parse(entry: &OsStr) -> Option<(u64, u64, &OsStr)> {
    let mut parts = entry.as_bytes().splitn(3, |byte| *byte == b'-');
    let mut number = || std::str::from_utf8(parts.next()?).ok()?.parse().ok();
    let (parent, ino) = (number()?, number()?);
    Some((parent, ino, OsStr::from_bytes(parts.next()?)))
}

fn read(hour: &Path) -> io::Result<Hour> {
    let mut found = Hour::new();
    for entry in fs::read_dir(hour)? {
        let entry = entry?;
        let stored_name = entry.file_name();
        let Some((parent, ino, name)) = parse(&stored_name) else { continue };
        let removed = Removed { name: name.to_owned(), ino, place: entry.path(), is_dir: entry.file_type()?.is_dir() };
        found.entry(parent).or_default().push(removed);
    }
    Ok(found)
}

/// The newest first. A file that was replaced often is there often.
fn sort(found: &mut [Removed]) {
    if found.len() > 1 {
        let time =
            |removed: &Removed| fs::symlink_metadata(&removed.place).map(|about| (about.ctime(), about.ctime_nsec()));
        found.sort_by_cached_key(|removed| std::cmp::Reverse(time(removed).unwrap_or_default()));
    }
}

/// Opens a directory by its path and its inode number. Its owner may have put a link there, to have root move his
/// files into the directories of others.
fn open(dir: &Path, ino: u64) -> io::Result<File> {
    let opened = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(dir)?;
    if opened.metadata()?.ino() == ino { Ok(opened) } else { Err(io::Error::other("it was replaced meanwhile")) }
}

/// False: there is something of that name.
fn put_back(removed: &Removed, dir: impl AsFd, to: &OsStr) -> io::Result<bool> {
    match renameat2(AT_FDCWD, &removed.place, dir, to, RenameFlags::RENAME_NOREPLACE) {
        Ok(()) => Ok(true),
        Err(nix::errno::Errno::EEXIST) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// # Errors
/// Failed, with the path.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let progress = spinner("searching the trash");
    let back = bring_back(args, &mut |count| progress.set_message(format!("{count} files and directories are back")));
    progress.finish_and_clear();
    print_line(&format!("{} files and directories are back", back?));
    Ok(ExitCode::SUCCESS)
}

fn bring_back(args: &Args, tell: &mut impl FnMut(u64)) -> Result<u64, ClientError> {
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
    let hours = hours(&above, parent.dev())?;

    let (mut first, mut count, mut dirs) = (0, 0, Vec::new());
    if is_left {
        dirs.push((parent.ino(), to.clone()));
    } else {
        if there.is_some() {
            return Err(taken());
        }
        let name = path.file_name().ok_or_else(|| refused("this has no name"))?;
        let (hour, top) = find(&hours, parent.ino(), name)?.ok_or_else(|| refused("it is not in the trash"))?;
        let is_back = match &args.to {
            Some(to) => put_back(&top, AT_FDCWD, to.as_os_str()),
            None => open(&above, parent.ino()).and_then(|dir| put_back(&top, dir, name)),
        };
        if !is_back.map_err(|error| failed(to, &error))? {
            return Err(taken());
        }
        (first, count) = (hour, 1);
        dirs.extend(top.is_dir.then(|| (top.ino, to.clone())));
    }
    if !dirs.is_empty() {
        fill(&hours[first..], dirs, &mut count, tell)?;
    }
    if count == 0 { Err(refused("the trash has nothing from it whose name is free")) } else { Ok(count) }
}

/// Brings back what was in these directories, and in what comes back with them. Ends at an hour that has nothing of it.
fn fill(
    hours: &[PathBuf],
    mut dirs: Vec<(u64, PathBuf)>,
    count: &mut u64,
    tell: &mut impl FnMut(u64),
) -> Result<(), ClientError> {
    for (number, hour) in hours.iter().enumerate() {
        let before = *count;
        let mut found = read(hour).map_err(|error| failed(hour, &error))?;
        let mut at = 0;
        while let Some((ino, dir)) = dirs.get(at).cloned() {
            at += 1;
            let Some(mut removed) = found.remove(&ino) else { continue };
            let opened = open(&dir, ino).map_err(|error| failed(&dir, &error))?;
            sort(&mut removed);
            for one in removed {
                let place = dir.join(&one.name);
                if put_back(&one, &opened, &one.name).map_err(|error| failed(&place, &error))? {
                    *count += 1;
                    tell(*count);
                    dirs.extend(one.is_dir.then_some((one.ino, place)));
                }
            }
        }
        if *count == before && before > 0 && number > 0 {
            break;
        }
    }
    Ok(())
}

/// The directories of the trash, newest first.
fn hours(dir: &Path, device: u64) -> Result<Vec<PathBuf>, ClientError> {
    let is_here = |dir: &&Path| fs::metadata(dir).is_ok_and(|about| about.dev() == device);
    let trash = dir.ancestors().take_while(is_here).last().unwrap_or(dir).join(".trash");
    let listed = fs::read_dir(&trash).map_err(|error| match error.kind() {
        ErrorKind::NotFound => ClientError::Failed(format!("{}: there is no trash", trash.display())),
        ErrorKind::PermissionDenied => ClientError::Failed("only root can bring files back".to_owned()),
        _ => failed(&trash, &error),
    })?;
    let mut hours: Vec<PathBuf> =
        listed.map(|hour| Ok(hour?.path())).collect::<io::Result<_>>().map_err(|error| failed(&trash, &error))?;
    hours.sort_unstable_by(|a, b| b.cmp(a));
    Ok(hours)
}

/// What was removed last of this name, and the number of its hour.
fn find(hours: &[PathBuf], parent: u64, name: &OsStr) -> Result<Option<(usize, Removed)>, ClientError> {
    for (number, hour) in hours.iter().enumerate() {
        let mut found = read(hour).map_err(|error| failed(hour, &error))?.remove(&parent).unwrap_or_default();
        found.retain(|removed| removed.name == name);
        sort(&mut found);
        if let Some(newest) = found.into_iter().next() {
            return Ok(Some((number, newest)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStringExt;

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
        let filled = fill(&[hour], vec![(top_ino, top.clone())], &mut 0, &mut swap);
        assert!(filled.is_err() && !foreign.join("key").exists());
    }

    #[test]
    fn a_name_in_the_trash_has_three_parts() {
        let found = parse(OsStr::new("4711-4812-a-b.odt"));
        assert_eq!(found, Some((4711, 4812, OsStr::new("a-b.odt"))));
        assert_eq!(parse(&OsString::from_vec(b"1-2-\xff".to_vec())).map(|(.., name)| name.len()), Some(1));
        assert_eq!(["a", "1-2", "1-b-c", "-1-2-c"].map(|name| parse(OsStr::new(name)).is_some()), [false; 4]);
    }
}
