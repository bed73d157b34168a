//! Compares a tree with its past, and decides what each path needs. Changes nothing.
//!
//! Invariant: a name is removed only if the past was listed to its end there. A failed listing never looks empty.

use super::attributes::{Attributes, User, mtime_of};
use super::past::{Past, unreadable};
use super::tree::{Pinned, Tree, in_parallel};
use crate::diff::names::Names;
use crate::diff::pairs::{Pair, Pairs, Side};
use crate::diff::{differences, share_content};
use crate::progress::Progress;
use holdfast_fuse::control;
use holdfast_proto::pb::{self, Digest, FileKind};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The paths below the top that are not as they were, each with the reason.
pub type Failures = BTreeMap<PathBuf, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// It is as it was. A directory may need its times again afterwards.
    Keep,
    /// It gets its attributes.
    Adjust,
    /// It is the inode of the past, and gets its data and attributes back.
    Rewrite,
    /// It is another name of an inode that an earlier item changes.
    Follow,
    /// A new inode takes the name.
    Write,
    /// It becomes another name of the item with this number.
    Link(usize),
    Remove,
    /// The past does not have it, but it is, has or lies in an inode that `is_older`.
    Stay,
}

pub struct Item {
    /// Below the top.
    pub path: PathBuf,
    pub past: Option<Digest>,
    pub live: Option<Digest>,
    /// What differs, if it has both.
    pub what: Vec<&'static str>,
    pub action: Action,
    /// The inode of the present existed outside of the tree, and has no name there now. It may be the only copy.
    pub is_older: bool,
}

impl Item {
    fn new(path: PathBuf, past: Option<Digest>, live: Option<Digest>, action: Action) -> Item {
        Item { path, past, live, what: Vec::new(), action, is_older: false }
    }

    /// What its inode should get. A user's snapshot does not know the owners, so it changes none.
    pub fn attributes(&self, past: &Past, tree: &Tree, user: &User) -> io::Result<Attributes> {
        let mut attributes = Attributes::read(past, self.past.as_ref().ok_or(ErrorKind::NotFound)?, user)?;
        if past.maker.is_some() && self.live.is_some() {
            attributes.keep_owner_of(&tree.pin(&self.path)?.metadata()?);
        }
        Ok(attributes)
    }

    pub fn is_top(&self) -> bool {
        self.path.as_os_str().is_empty()
    }

    /// Whether the inode of the present must leave the name, and no rename may replace it.
    pub fn is_in_the_way(&self) -> bool {
        let is_replaced = self.live.is_some() && matches!(self.action, Action::Write | Action::Link(_));
        is_replaced && (self.is_older || is_dir(&self.past) != is_dir(&self.live))
    }
}

/// All items come in the order of a walk, each directory before its entries.
pub struct Plan {
    pub items: Vec<Item>,
    pub failures: Failures,
}

pub fn is_dir(digest: &Option<Digest>) -> bool {
    digest.as_ref().is_some_and(|digest| digest.kind() == FileKind::Directory)
}

/// Whether two entries of one kind have the same data for sure. After a restore, a write may get the version of one
/// that the restore has taken back, but not its time.
fn have_same_content(past: &Digest, live: &Digest) -> bool {
    let version = |digest: &Digest| (digest.ino, digest.data_version, digest.mtime);
    // The files of a snapshot count their own versions.
    let is_same_version = past.snapshot_ino == 0 && version(past) == version(live);
    past.size == live.size && (is_same_version || share_content(past, live))
}

fn are_equal(past: &Digest, live: &Digest) -> bool {
    let has_same_content = past.kind == live.kind && have_same_content(past, live);
    has_same_content && past.mtime == live.mtime && differences(past, live, true).is_empty()
}

/// Equal directories, and files with several names, may still be needed.
fn are_equal_single_files(past: &Digest, live: &Digest) -> bool {
    past.kind() != FileKind::Directory && past.nlink == 1 && live.nlink == 1 && are_equal(past, live)
}

/// If a copy has taken the name of a file, the plan must know that the file itself was in the tree.
fn are_the_same_single_file(past: &Digest, live: &Digest) -> bool {
    past.ino == live.ino && are_equal_single_files(past, live)
}

/// The fields that a digest of the top needs.
fn digest_of(top: &Pinned) -> io::Result<Digest> {
    let about = &top.metadata()?;
    // A file that the user may not read does not get its past either.
    let info = about.is_file().then(|| control::call(&top.read().ok()?, pb::InfoRequest {}).ok()).flatten();
    let kind = match about.mode() & libc::S_IFMT {
        libc::S_IFDIR => FileKind::Directory,
        libc::S_IFLNK => FileKind::Symlink,
        libc::S_IFIFO => FileKind::Fifo,
        libc::S_IFSOCK => FileKind::Socket,
        libc::S_IFCHR => FileKind::Char,
        libc::S_IFBLK => FileKind::Block,
        _ => FileKind::Regular,
    };
    let mtime = Some(mtime_of(about));
    Ok(Digest {
        data_version: info.and_then(|info| info.layout).map_or(0, |layout| layout.data_version),
        kind: kind.into(),
        ino: about.ino(),
        nlink: about.nlink() as u32,
        size: about.len(),
        mtime,
        ..Default::default()
    })
}

pub struct Planner<'a> {
    pub past: &'a Past,
    pub tree: &'a Tree,
    pub user: &'a User,
    pub progress: &'a dyn Progress,
}

impl Planner<'_> {
    /// # Errors
    /// The past cannot be listed.
    pub fn plan(&self) -> io::Result<Plan> {
        let mut plan = self.scan()?;
        if self.past.is_snapshot {
            let identify = |item: &Item| item.past.as_ref().map(|past| self.past.identified(past)).transpose();
            let identified = in_parallel(&plan.items, &identify);
            for (item, past) in plan.items.iter_mut().zip(identified) {
                item.past = past?;
            }
        }
        self.progress.set_message(format!("looking at {} files and directories", plan.items.len()));
        let examined = in_parallel(&plan.items, &|item| self.examine(item));
        let mut skipped: Option<PathBuf> = None;
        for (mut item, examined) in std::mem::take(&mut plan.items).into_iter().zip(examined) {
            match examined {
                _ if skipped.as_ref().is_some_and(|skipped| item.path.starts_with(skipped)) => {}
                Ok((action, what)) => {
                    item.action = action;
                    item.what = what;
                    plan.items.push(item);
                }
                Err(error) => {
                    plan.failures.insert(item.path.clone(), error.to_string());
                    skipped = Some(item.path);
                }
            }
        }
        spare_new_links(&mut plan.items);
        group_links(&mut plan.items);
        if !self.past.is_snapshot {
            let older = self.past.existed(&foreign_inodes(&plan.items))?;
            keep_older(&mut plan.items, &older);
        }
        let changed = plan.items.iter().filter(|item| item.action != Action::Keep);
        let needed: HashSet<PathBuf> =
            changed.flat_map(|item| item.path.ancestors().skip(1)).map(Path::to_owned).collect();
        // The numbers of items must stay, so a directory that nothing needs only loses its digests.
        for item in plan.items.iter_mut().filter(|item| item.action == Action::Keep && is_dir(&item.past)) {
            if !needed.contains(&item.path) {
                item.past = None;
                item.live = None;
            }
        }
        Ok(plan)
    }

    /// The paths that may need something. Those that are equal for sure have the action `Keep`.
    fn scan(&self) -> io::Result<Plan> {
        let live = match self.tree.pin(Path::new("")) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            pinned => Some(digest_of(&pinned?)?),
        };
        let top = Item::new(PathBuf::new(), self.past.opened.top.clone(), live, Action::Adjust);
        let mut plan = Plan { items: Vec::new(), failures: Failures::new() };
        let failure = RefCell::new(None);
        let mut sides: [Side<'_>; 2] = [Box::new(std::iter::empty()), Box::new(std::iter::empty())];
        if let Some(dir) = top.past.as_ref().filter(|_| is_dir(&top.past)) {
            self.past.entry(dir)?;
            sides[0] = Box::new(self.past.names(dir, &failure)?.inspect(|_| self.progress.advance(1)));
        }
        match is_dir(&top.live).then(|| self.tree.read(Path::new(""))) {
            Some(Ok(dir)) => sides[1] = Box::new(Names::below(Arc::new(dir))),
            Some(Err(error)) => drop(plan.failures.insert(PathBuf::new(), error.to_string())),
            None => {}
        }
        plan.items.extend((top.past.is_some() || top.live.is_some()).then_some(top));
        if !plan.failures.is_empty() {
            return Ok(plan);
        }
        let are_of_no_concern = if self.past.is_snapshot { are_equal_single_files } else { are_the_same_single_file };
        for Pair { path, entries } in Pairs::new(sides, are_of_no_concern) {
            if let Some(error) = failure.take() {
                return Err(error);
            }
            match entries {
                Ok([past, live]) => {
                    let is_equal = past.as_ref().zip(live.as_ref()).is_some_and(|(past, live)| are_equal(past, live));
                    let action = if is_equal { Action::Keep } else { Action::Adjust };
                    plan.items.push(Item::new(path, past, live, action));
                }
                Err(error) => drop(plan.failures.insert(path, error.to_string())),
            }
        }
        failure.take().map_or(Ok(plan), Err)
    }

    fn examine(&self, item: &Item) -> io::Result<(Action, Vec<&'static str>)> {
        let (past, live) = match (&item.past, &item.live) {
            _ if item.action == Action::Keep => return Ok((Action::Keep, Vec::new())),
            (None, _) => return Ok((Action::Remove, Vec::new())),
            (Some(past), None) => return self.past.entry(past).map(|_| (Action::Write, Vec::new())),
            (Some(past), Some(live)) => (past, live),
        };
        let attributes = item.attributes(self.past, self.tree, self.user)?;
        if past.kind != live.kind {
            return Ok((Action::Write, vec!["type"]));
        }
        let pinned = self.tree.pin(&item.path)?;
        let mut what = attributes.differences(&pinned.path(), self.user)?;
        let is_own = self.user.owns(&pinned.metadata()?);
        // Whoever has opened the file since must not get the data of a time when it was closed to them.
        let may_have_been_opened = is_own && what.iter().any(|what| *what != "mtime");
        let may_rewrite = past.kind() == FileKind::Regular && past.ino == live.ino && !may_have_been_opened;
        let other_content = match past.kind() {
            FileKind::Directory => None,
            _ if have_same_content(past, live) => None,
            FileKind::Regular => (!self.has_same_bytes(&item.path, past, live, is_own)?).then_some("data"),
            FileKind::Symlink => {
                let (dir, name) = self.tree.place(&item.path)?;
                let target = fs::read_link(super::tree::path_of(&dir).join(name))?;
                (target.as_os_str().as_bytes() != attributes.target).then_some("target")
            }
            _ => (pinned.metadata()?.rdev() != u64::from(attributes.attr.rdev)).then_some("target"),
        };
        what.splice(..0, other_content);
        let action = match other_content {
            Some(_) if may_rewrite => Action::Rewrite,
            Some(_) => Action::Write,
            None if what.is_empty() => Action::Keep,
            None => Action::Adjust,
        };
        Ok((action, what))
    }

    /// A file with another mtime is not read, unless the user cannot give it its mtime back. Even with equal bytes, its
    /// holes may differ.
    fn has_same_bytes(&self, path: &Path, past: &Digest, live: &Digest, is_own: bool) -> io::Result<bool> {
        if past.size != live.size {
            return Ok(false);
        }
        match self.tree.read(path) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(false),
            file => self
                .past
                .has_same_bytes(past, &file?, is_own && past.mtime != live.mtime)
                .map_err(|error| if error.kind() == ErrorKind::PermissionDenied { unreadable() } else { error }),
        }
    }
}

/// A file that has got further names outside of the tree is replaced. Those names keep the present data: they may be a
/// copy by `cp -al`, or lie where others can read.
fn spare_new_links(items: &mut [Item]) {
    let count_in_tree = |side: fn(&Item) -> &Option<Digest>| {
        let mut counts: HashMap<u64, u32> = HashMap::new();
        items.iter().flat_map(side).for_each(|name| *counts.entry(name.ino).or_default() += 1);
        counts
    };
    let then = count_in_tree(|item| &item.past);
    let now = count_in_tree(|item| &item.live);
    for item in items.iter_mut().filter(|item| item.action == Action::Rewrite) {
        let outside = |name: &Option<Digest>, in_tree: &HashMap<u64, u32>| {
            name.as_ref().map(|name| name.nlink.saturating_sub(in_tree[&name.ino]))
        };
        if outside(&item.live, &now) > outside(&item.past, &then) {
            item.action = Action::Write;
        }
    }
}

/// Gives the names of each past inode one inode of the present, which no other name in the tree has.
fn group_links(items: &mut [Item]) {
    // By the past inode: the item whose inode all its names get.
    let mut keepers: HashMap<u64, usize> = HashMap::new();
    let mut kept = HashSet::new();
    for wants_same_inode in [true, false] {
        for (number, item) in items.iter().enumerate().filter(|(_, item)| !is_dir(&item.past)) {
            let Some((past, live)) = item.past.as_ref().zip(item.live.as_ref()) else { continue };
            // New attributes must not reach the other names of another inode.
            let may_stay = match item.action {
                Action::Keep | Action::Rewrite => true,
                Action::Adjust => past.ino == live.ino || live.nlink == 1,
                _ => false,
            };
            let is_due = may_stay && (past.ino == live.ino) == wants_same_inode;
            if is_due && !keepers.contains_key(&past.ino) && kept.insert(live.ino) {
                keepers.insert(past.ino, number);
            }
        }
    }
    let live_ino = |item: &Item| item.live.as_ref().map(|live| live.ino);
    for number in 0..items.len() {
        let Some(past) = items[number].past.as_ref().filter(|past| past.kind() != FileKind::Directory) else {
            continue;
        };
        let action = match keepers.get(&past.ino).copied() {
            Some(keeper) if keeper == number => continue,
            Some(keeper)
                if items[keeper].action != Action::Write && live_ino(&items[keeper]) == live_ino(&items[number]) =>
            {
                if items[number].action != Action::Keep {
                    items[number].action = Action::Follow;
                }
                continue;
            }
            Some(keeper) => Action::Link(keeper),
            None => {
                keepers.insert(past.ino, number);
                Action::Write
            }
        };
        let item = &mut items[number];
        if matches!(item.action, Action::Keep | Action::Adjust) {
            item.what.push("links");
        }
        item.action = action;
    }
}

/// The inodes that a plan would discard with all their names, and that the past does not have in the tree.
pub fn foreign_inodes(items: &[Item]) -> Vec<u64> {
    let of_past: HashSet<u64> = items.iter().filter_map(|item| Some(item.past.as_ref()?.ino)).collect();
    // How many names each inode would have left.
    let mut names_left: HashMap<u64, u32> = HashMap::new();
    for item in items.iter().filter(|item| matches!(item.action, Action::Write | Action::Link(_) | Action::Remove)) {
        let Some(live) = item.live.as_ref().filter(|live| !of_past.contains(&live.ino)) else { continue };
        let count = names_left.entry(live.ino).or_insert(if is_dir(&item.live) { 1 } else { live.nlink });
        *count = count.saturating_sub(1);
    }
    names_left.into_iter().filter(|(_, count)| *count == 0).map(|(ino, _)| ino).collect()
}

/// Keeps the inodes that were moved into the tree, with the directories above them and all that is in them.
fn keep_older(items: &mut [Item], older: &HashSet<u64>) {
    let mut tops = HashSet::new();
    for item in items.iter_mut().filter(|item| item.live.as_ref().is_some_and(|live| older.contains(&live.ino))) {
        if !item.path.ancestors().any(|above| tops.contains(above)) {
            item.is_older = true;
            tops.insert(item.path.clone());
        }
    }
    let above: HashSet<&Path> = tops.iter().flat_map(|top| top.ancestors()).collect();
    for item in items.iter_mut().filter(|item| item.action == Action::Remove) {
        if above.contains(&*item.path) || item.path.ancestors().any(|path| tops.contains(path)) {
            item.action = Action::Stay;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::pb::TimeSpec;

    #[test]
    fn a_version_that_comes_again_after_a_restore_proves_nothing() {
        let written = |sec, content| Digest {
            ino: 5,
            size: 9,
            data_version: 7,
            mtime: Some(TimeSpec { sec, nsec: 0 }),
            content,
            ..Digest::default()
        };
        assert!(!have_same_content(&written(1, 1), &written(2, 2)));
        assert!(have_same_content(&written(1, 1), &written(1, 2)), "a compaction");
        assert!(have_same_content(&written(1, 1), &written(2, 1)), "a touch");
    }
}
