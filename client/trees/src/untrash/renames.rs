//! Brings back entries that have no record of their removal: those from before feature level 8, and those of a restored
//! or loaded volume. Root reads `.trash`, and renames each one. A name there begins with the inode number of the former
//! directory (rules/src/apply/tree/trash.rs), so a tree grows again from its top.

use super::batches::Target;
use super::found::Found;
use super::hours::{self, Kind, Length, Removed};
use super::plan::{Plan, Step};
use super::tally::Tally;
use crate::files::{failed, open_dir};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_fuse::control;
use holdfast_proto::pb::{self, FileKind};
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

#[derive(Default)]
pub struct Renames {
    /// The directories of the trash, newest first.
    hours: Vec<PathBuf>,
    /// In the order of `Found::removals`.
    removed: Vec<Removed>,
    /// See `hours::entries`. Read when the first hard link needs it.
    entries: Option<HashMap<u64, (u64, OsString)>>,
}

/// Opens a directory by its path and its inode number. Its owner may have put a link there, to have root move his
/// files into the directories of others.
fn open(dir: &Path, ino: u64) -> io::Result<File> {
    let opened = open_dir(dir)?;
    if opened.metadata()?.ino() == ino {
        Ok(opened)
    } else {
        Err(io::Error::other("its directory was replaced meanwhile"))
    }
}

/// As much of a record as the entry itself tells.
fn describe(removed: &Removed, dir: u64, hour: usize) -> pb::Removal {
    let is_link = removed.kind == Kind::Link;
    let about = fs::symlink_metadata(&removed.place).ok();
    let born = about.as_ref().filter(|_| !is_link).and_then(|it| it.created().ok()?.duration_since(UNIX_EPOCH).ok());
    pb::Removal {
        dir,
        id: if is_link { about.as_ref().map_or(0, MetadataExt::ino) } else { removed.ino },
        ino: removed.ino,
        name: Bytes::copy_from_slice(removed.name.as_bytes()),
        kind: if removed.kind == Kind::Dir { FileKind::Directory } else { FileKind::Regular }.into(),
        time: about.map(|about| pb::TimeSpec { sec: about.ctime(), nsec: about.ctime_nsec() as u32 }),
        born: born.map(|born| pb::TimeSpec { sec: born.as_secs().cast_signed(), nsec: born.subsec_nanos() }),
        hour: hour as u64,
        ..Default::default()
    }
}

impl Renames {
    /// As `batches::search`, but not in the subdirectories that are still there.
    pub fn search(dir: &Path, name: &[u8]) -> Result<(Renames, Found), ClientError> {
        let dir = dir.canonicalize().map_err(|error| failed(dir, &error))?;
        let about = fs::metadata(&dir).map_err(|error| failed(&dir, &error))?;
        let mut renames = Renames { hours: hours::hours(&dir, about.dev())?, ..Renames::default() };
        let mut found = Found::default();
        if name.is_empty() {
            found.dir_paths.insert(about.ino(), PathBuf::new());
            renames.collect(0, about.ino(), &mut found)?;
            return Ok((renames, found));
        }
        for (hour, top) in hours::find(&renames.hours, about.ino(), OsStr::from_bytes(name))? {
            let below = (top.kind == Kind::Dir).then_some(top.ino);
            found.removals.push(describe(&top, about.ino(), hour));
            renames.removed.push(top);
            below.map_or(Ok(()), |top| renames.collect(hour, top, &mut found))?;
        }
        Ok((renames, found))
    }

    /// Adds what was below a directory, from the hour with the number `first` on. Ends at an hour that has nothing.
    fn collect(&mut self, first: usize, top: u64, found: &mut Found) -> Result<(), ClientError> {
        let mut dirs = vec![top];
        for (number, path) in self.hours.iter().enumerate().skip(first) {
            let mut hour = hours::read(path).map_err(|error| failed(path, &error))?;
            let count_before = self.removed.len();
            let mut next = 0;
            while let Some(&dir) = dirs.get(next) {
                for removed in hour.remove(&dir).unwrap_or_default() {
                    dirs.extend((removed.kind == Kind::Dir).then_some(removed.ino));
                    found.removals.push(describe(&removed, dir, number));
                    self.removed.push(removed);
                }
                next += 1;
            }
            let dirs = hours::skipped(path).map_err(|error| failed(path, &error))?;
            found.skipped.push(pb::Skipped { hour: number as u64, dirs });
            if self.removed.len() == count_before && count_before > 0 && number > first {
                break;
            }
        }
        Ok(())
    }

    /// `top`: the path that the top has, or gets.
    pub fn run(&mut self, found: &Found, plan: &Plan, target: &Target<'_>, top: &Path, tally: &mut Tally<'_>) {
        for step in &plan.steps {
            let removal = &found.removals[step.at];
            let outcome = match (step.path.parent(), target.top) {
                _ if tally.lacks_dir_of(removal) => Err(ErrorKind::NotFound.into()),
                (None, Some((_, name))) => self.put_back(step, target.dir, OsStr::from_bytes(name)),
                (above, _) => open(&top.join(above.unwrap_or(Path::new(""))), removal.dir)
                    .and_then(|dir| self.put_back(step, &dir, OsStr::from_bytes(&removal.name))),
            };
            if outcome.is_ok() && step.path.parent().is_some() && self.removed[step.at].length == Length::MayBeCut {
                tally
                    .missing
                    .push((step.path.clone(), "it is back, but the end of its name may be missing".to_owned()));
            }
            tally.note(step, removal, outcome);
        }
    }

    /// EEXIST: there is something of that name.
    fn put_back(&mut self, step: &Step, dir: &File, name: &OsStr) -> io::Result<()> {
        match &self.removed[step.at] {
            &Removed { kind: Kind::Link, ino, .. } => self.relink(ino, dir, name)?,
            removed => renameat2(AT_FDCWD, &removed.place, dir, name, RenameFlags::RENAME_NOREPLACE)?,
        }
        let removed = &self.removed[step.at];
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
        let outcome = control::call(dir, op.clone()).map(drop);
        if !outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::CrossesDevices) {
            return outcome;
        }
        let entries = match &mut self.entries {
            Some(entries) => entries,
            unread => unread.insert(hours::entries(&self.hours)?),
        };
        let Some((hour, entry)) = entries.remove(&ino) else { return outcome };
        op.hour = hour;
        op.entry = Bytes::copy_from_slice(entry.as_bytes());
        control::call(dir, op).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::Unwatched;
    use crate::untrash::candidates::inside;

    #[test]
    fn nothing_follows_a_link_that_takes_the_place_of_its_directory() {
        let root = tempfile::tempdir().expect("a directory");
        let [hour, top, foreign] = ["hour", "top", "foreign"].map(|name| root.path().join(name));
        let make = |dir: &Path| fs::create_dir(dir).and_then(|()| fs::metadata(dir)).expect("makes").ino();
        let [_, top_ino, _, ino] = [&hour, &top, &foreign, &hour.join("d")].map(|dir| make(dir));
        fs::rename(hour.join("d"), hour.join(format!("{top_ino}-{ino}-d"))).expect("renames");
        fs::write(hour.join(format!("{ino}-1-key")), "").expect("writes");
        let mut renames = Renames { hours: vec![hour], ..Renames::default() };
        let mut found = Found { dir_paths: [(top_ino, PathBuf::new())].into(), ..Found::default() };
        renames.collect(0, top_ino, &mut found).expect("reads");
        let number = inside::candidates(&found, top_ino, Some(0))[0].number;
        let mut first = inside::plan(&found, top_ino, number, Some(0));
        let second = Plan { steps: first.steps.split_off(1), ..Plan::default() };
        let target = Target { dir: &File::open(&top).expect("opens"), top: None, ino: top_ino };
        let mut tally = Tally::new(false, &Unwatched);
        renames.run(&found, &first, &target, &top, &mut tally);
        fs::rename(top.join("d"), top.join("aside")).expect("renames");
        std::os::unix::fs::symlink(&foreign, top.join("d")).expect("links");
        renames.run(&found, &second, &target, &top, &mut tally);
        assert!(tally.missing.len() == 1 && !foreign.join("key").exists());
    }
}
