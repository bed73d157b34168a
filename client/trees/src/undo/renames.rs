//! Gives the inodes of the past their names back, if they are still in the tree.
//!
//! Invariant: nothing is removed or replaced. Whatever is in the way gets another name, and is removed at the end of
//! the run like any newer file. A rename that fails is no failure, because the next plan copies the file.

use super::job::Job;
use super::plan::{Action, Item, is_dir};
use super::tree::{Pinned, replaced};
use nix::fcntl::{RenameFlags, renameat2};
use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Stands for the inode of the top, whose number stat(2) may not show.
const TOP: u64 = 0;
/// So much of a name stays in `aside_name`, which must not be longer than 255 bytes.
const KEPT_NAME_BYTES: usize = 200;

/// The name of an inode while another one needs its own.
pub fn aside_name(name: &OsStr, ino: u64) -> OsString {
    let name = name.as_bytes();
    let mut aside = OsStr::from_bytes(&name[..name.len().min(KEPT_NAME_BYTES)]).to_owned();
    aside.push(format!(".before-undo-{ino}"));
    aside
}

/// A name in a directory. It stays valid when that directory is renamed.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Link {
    dir: u64,
    name: OsString,
}

pub struct Renamer<'a> {
    job: Job<'a>,
    items: &'a [Item],
    by_path: HashMap<&'a Path, &'a Item>,
    /// The name that each directory has now.
    dirs: HashMap<u64, Link>,
    /// By inode: its names that the past does not have.
    spare: HashMap<u64, Vec<Link>>,
    /// The directories of the past.
    past_dirs: HashSet<u64>,
    count: usize,
}

/// None: the name is free.
fn occupant(dir: &File, name: &OsStr) -> io::Result<Option<Pinned>> {
    match Pinned::of(dir, name) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        pinned => pinned.map(Some),
    }
}

impl<'a> Renamer<'a> {
    pub fn new(job: Job<'a>, items: &'a [Item]) -> Renamer<'a> {
        let by_path: HashMap<_, _> = items.iter().map(|item| (&*item.path, item)).collect();
        let link_of = |item: &Item, ino_of: fn(&Item) -> Option<u64>| {
            let above = by_path.get(item.path.parent()?)?;
            let dir = if above.is_top() { TOP } else { ino_of(above)? };
            Some((ino_of(item)?, Link { dir, name: item.path.file_name()?.to_owned() }))
        };
        let of_past: HashSet<_> = items.iter().filter_map(|item| link_of(item, past_ino)).collect();
        let mut dirs = HashMap::new();
        let mut spare: HashMap<u64, Vec<Link>> = HashMap::new();
        for item in items {
            let Some(named) = link_of(item, live_ino) else { continue };
            if is_dir(&item.live) {
                dirs.insert(named.0, named.1.clone());
            }
            if may_move(item) && !of_past.contains(&named) {
                spare.entry(named.0).or_default().push(named.1);
            }
        }
        let past_dirs = items.iter().filter(|item| is_dir(&item.past)).filter_map(past_ino).collect();
        Renamer { job, items, by_path, dirs, spare, past_dirs, count: 0 }
    }

    /// Returns whether it has changed a name. The plan is then out of date.
    pub fn run(mut self) -> bool {
        for item in self.items.iter().filter(|item| !item.is_top() && may_move(item)) {
            let _ = self.bring_back(item);
        }
        if self.count == 0 {
            for item in self.items.iter().filter(|item| !item.is_top() && item.is_in_the_way()) {
                let _ = self.clear(item);
            }
        }
        self.count > 0
    }

    fn rename(&self, from_dir: &File, from: &OsStr, to_dir: &File, to: &OsStr) -> io::Result<()> {
        let rename = || Ok(renameat2(from_dir, from, to_dir, to, RenameFlags::RENAME_NOREPLACE)?);
        self.job.present.change(&[&Pinned::of(from_dir, from)?], rename)
    }

    fn bring_back(&mut self, item: &Item) -> io::Result<()> {
        let Some(ino) = past_ino(item).filter(|ino| self.spare.get(ino).is_some_and(|links| !links.is_empty())) else {
            return Ok(());
        };
        self.make_dirs_above(&item.path)?;
        let (dir, link) = self.place(&item.path)?;
        let other = occupant(&dir, &link.name)?;
        if other.as_ref().map(Pinned::metadata).transpose()?.is_some_and(|other| other.ino() == ino) {
            self.spare.entry(ino).or_default().retain(|spare| *spare != link);
            return Ok(());
        }
        let aside = other.map(|other| self.put_aside(&dir, &link, &other)).transpose()?;
        let moved = self.move_to(ino, &dir, &link);
        if let (Err(_), Some((other, aside))) = (&moved, aside) {
            self.rename(&dir, &aside.name, &dir, &link.name)?;
            self.note_rename(other, &aside, link);
            self.count -= 1;
        }
        moved
    }

    fn move_to(&mut self, ino: u64, dir: &File, link: &Link) -> io::Result<()> {
        let from = self.spare.get_mut(&ino).and_then(Vec::pop).ok_or(ErrorKind::NotFound)?;
        let path = self.path_of(&from).ok_or_else(replaced)?;
        let (from_dir, from_name) = self.job.tree.place(&path)?;
        Pinned::of(&from_dir, from_name)?.expect(ino)?;
        self.rename(&from_dir, from_name, dir, &link.name)?;
        self.note_rename(ino, &from, link.clone());
        self.count += 1;
        self.job.progress.advance(1);
        Ok(())
    }

    /// Frees the name of an item.
    fn clear(&mut self, item: &Item) -> io::Result<()> {
        let (dir, link) = self.place(&item.path)?;
        let other = Pinned::of(&dir, &link.name)?.expect(live_ino(item).unwrap_or_default())?;
        self.put_aside(&dir, &link, &other).map(drop)
    }

    /// Returns the inode, with its new name.
    fn put_aside(&mut self, dir: &File, link: &Link, inode: &Pinned) -> io::Result<(u64, Link)> {
        self.job.check_may_discard(inode)?;
        let ino = inode.metadata()?.ino();
        let aside = Link { dir: link.dir, name: aside_name(&link.name, ino) };
        self.rename(dir, &link.name, dir, &aside.name)?;
        self.note_rename(ino, link, aside.clone());
        self.count += 1;
        Ok((ino, aside))
    }

    fn note_rename(&mut self, ino: u64, from: &Link, to: Link) {
        let spare = self.spare.get_mut(&ino).into_iter().flatten();
        spare.chain(self.dirs.get_mut(&ino)).filter(|link| *link == from).for_each(|link| *link = to.clone());
    }

    /// The directory of a path, and the path's name in it.
    fn place(&self, path: &Path) -> io::Result<(File, Link)> {
        let (dir, name) = self.job.tree.place(path)?;
        let is_in_top = path.parent().is_some_and(|above| above.as_os_str().is_empty());
        let ino = if is_in_top { TOP } else { dir.metadata()?.ino() };
        Ok((dir, Link { dir: ino, name: name.to_owned() }))
    }

    /// Makes the directories of a path that are gone, or whose names other directories of the past have taken.
    fn make_dirs_above(&mut self, path: &Path) -> io::Result<()> {
        let Some(above) = path.parent().filter(|above| !above.as_os_str().is_empty()) else { return Ok(()) };
        self.make_dirs_above(above)?;
        let wanted = self.by_path.get(above).and_then(|item| past_ino(item));
        let belongs_elsewhere = |ino| Some(ino) != wanted && self.past_dirs.contains(&ino);
        let there = self.job.tree.pin(above).and_then(|dir| dir.metadata());
        if there.is_ok_and(|dir| dir.is_dir() && !belongs_elsewhere(dir.ino())) {
            return Ok(());
        }
        let (dir, link) = self.place(above)?;
        if let Some(other) = occupant(&dir, &link.name)? {
            self.put_aside(&dir, &link, &other)?;
        }
        let ino = self.job.make_dir(self.by_path.get(above).ok_or(ErrorKind::NotFound)?, &dir, &link.name)?;
        self.dirs.insert(ino, link);
        self.count += 1;
        Ok(())
    }

    /// None: it is in a directory that this plan does not know.
    fn path_of(&self, link: &Link) -> Option<PathBuf> {
        let above = |link: &&Link| self.dirs.get(&link.dir);
        let links: Vec<&Link> = std::iter::successors(Some(link), above).take(self.dirs.len() + 1).collect();
        (links.last()?.dir == TOP).then(|| links.iter().rev().map(|link| &link.name).collect())
    }
}

fn past_ino(item: &Item) -> Option<u64> {
    item.past.as_ref().map(|past| past.ino)
}

fn live_ino(item: &Item) -> Option<u64> {
    item.live.as_ref().map(|live| live.ino)
}

/// A file that is equal to that of the past stays, whichever inode it is.
fn may_move(item: &Item) -> bool {
    item.action != Action::Keep || is_dir(&item.live)
}
