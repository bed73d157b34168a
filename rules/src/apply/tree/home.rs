//! Homes: the directories in which an inode has names. access.rs needs them to tell whether an inode is below a
//! directory.
//!
//! - A directory has one home: its `..`.
//! - A file with all names in one directory has that directory in `Inode.parent`.
//! - A file with names in several directories has `parent` 0, and HOME keys count its names in each.
//! - A removed inode keeps its last home. For a file in the trash `Inode.entries` has it, for clients that still have
//!   the file open. For a directory in the trash `Inode.size` has it, from feature level 3 on.

use super::trash;
use crate::apply::budget::Budget;
use crate::store::inode_record::Inode;
use crate::store::records::HomeNames;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::{ROOT_INO, limits};
use std::collections::btree_map::{BTreeMap, Entry};

/// Homes beyond this many are not looked at.
const HOMES_MAX: usize = 64;

/// Records one more name of a file, in `dir`. Call it before `nlink` is raised.
pub fn gain(txn: &mut Txn<'_>, volume: u32, file: &mut Inode, dir: u64) -> Result<(), StoreError> {
    if file.parent == dir {
        return Ok(());
    }
    if file.parent != 0 {
        txn.put(&keys::home(volume, file.ino, file.parent), &HomeNames(file.nlink));
        (file.parent, file.entries) = (0, 0);
    }
    let key = keys::home(volume, file.ino, dir);
    let names = read::home_names(txn, &key)?;
    txn.put(&key, &HomeNames(names + 1));
    Ok(())
}

/// Records that a file lost one of several names, the one in `dir`.
pub fn lose(txn: &mut Txn<'_>, volume: u32, file: &mut Inode, dir: u64) -> Result<(), StoreError> {
    if file.parent != 0 {
        return Ok(());
    }
    let key = keys::home(volume, file.ino, dir);
    match read::home_names(txn, &key)? {
        0 | 1 => txn.delete(&key),
        names => txn.put(&key, &HomeNames(names - 1)),
    }
    if let [(only, _)] = read::homes(txn, volume, file.ino, 2)?[..] {
        txn.delete(&keys::home(volume, file.ino, only));
        file.parent = only;
    }
    Ok(())
}

/// Records that a name moved from one directory to another.
pub fn change(txn: &mut Txn<'_>, volume: u32, inode: &mut Inode, from: u64, to: u64) -> Result<(), StoreError> {
    if inode.is_dir() {
        (inode.parent, inode.size) = (to, 0);
        return Ok(());
    }
    if inode.nlink <= 1 {
        (inode.parent, inode.entries) = (to, 0);
        return Ok(());
    }
    if from == to {
        return Ok(());
    }
    gain(txn, volume, inode, to)?;
    lose(txn, volume, inode, from)
}

/// Whether an inode is `dir`, or has a name somewhere below it.
pub fn is_below(view: &dyn KvRead, volume: u32, ino: u64, dir: u64) -> Result<bool, StoreError> {
    let mut budget = Budget::UNLIMITED;
    Ok(Subtree::new(volume, dir).has(view, ino, &mut budget)? == Some(true))
}

/// `Inode.parent`, or what it was before the inode went to the trash.
pub(crate) fn last(inode: &Inode) -> u64 {
    match inode.is_dir() {
        false if trash::is_own(inode.parent) => inode.entries,
        true if trash::is_hour(inode.parent) && inode.size != 0 => inode.size,
        _ => inode.parent,
    }
}

/// What lies below one directory. It remembers the directories that it has passed, so it is for one state.
pub struct Subtree {
    volume: u32,
    top: u64,
    /// How far each is below `top`. None: it is outside.
    depths: BTreeMap<u64, Option<usize>>,
}

impl Subtree {
    pub fn new(volume: u32, top: u64) -> Subtree {
        Subtree { volume, top, depths: BTreeMap::new() }
    }

    /// As `is_below`. None: the budget is spent.
    pub fn has(&mut self, view: &dyn KvRead, ino: u64, budget: &mut Budget) -> Result<Option<bool>, StoreError> {
        if ino == self.top {
            return Ok(Some(true));
        }
        let Some(inode) = read::inode(view, self.volume, ino)? else { return Ok(Some(false)) };
        if inode.parent != 0 {
            return self.has_dir(view, last(&inode), budget);
        }
        let homes = read::homes(view, self.volume, ino, HOMES_MAX)?;
        budget.spend(homes.len());
        for (home, _) in homes {
            let found = self.has_dir(view, home, budget)?;
            if found != Some(false) {
                return Ok(found);
            }
        }
        Ok(Some(false))
    }

    fn has_dir(&mut self, view: &dyn KvRead, mut at: u64, budget: &mut Budget) -> Result<Option<bool>, StoreError> {
        let mut passed = Vec::new();
        let depth = loop {
            if passed.len() == limits::MOVE_DEPTH_MAX {
                return Ok(Some(false));
            }
            if at == self.top {
                break Some(0);
            }
            if budget.is_spent() {
                return Ok(None);
            }
            if at == ROOT_INO {
                break None;
            }
            if let Some(depth) = self.depths.get(&at) {
                break *depth;
            }
            budget.spend(1);
            // Without it the state is damaged; fsck repairs this.
            let Some(dir) = read::inode(view, self.volume, at)? else { break None };
            passed.push(at);
            at = last(&dir);
        };
        let depths = passed.iter().rev().zip(1..).map(|(dir, below)| (*dir, depth.map(|depth| depth + below)));
        self.depths.extend(depths);
        Ok(Some(depth.is_some_and(|depth| depth + passed.len() < limits::MOVE_DEPTH_MAX)))
    }
}

/// The last homes of removed inodes, and the directories above them. It reads each directory once.
#[derive(Default)]
pub struct Ancestors(BTreeMap<u64, u64>);

impl Ancestors {
    /// The inode itself, and all above it but the root.
    pub fn of(&mut self, view: &dyn KvRead, volume: u32, mut at: u64) -> Result<Vec<u64>, StoreError> {
        let mut found = Vec::new();
        while at > ROOT_INO && found.len() <= limits::MOVE_DEPTH_MAX {
            found.push(at);
            at = match self.0.entry(at) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => *new.insert(read::inode(view, volume, at)?.map_or(0, |inode| last(&inode))),
            };
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::{TestFs, VOLUME};
    use crate::store::KvCommit;

    fn homes(fs: &TestFs, ino: u64) -> Vec<(u64, u32)> {
        fs.store().view(|view| match read::named_inode(view, VOLUME, ino).expect("reads").parent {
            0 => read::homes(view, VOLUME, ino, 9).expect("reads"),
            only => vec![(only, 0)],
        })
    }

    #[test]
    fn names_in_several_directories_are_counted_and_those_in_one_are_not() {
        let mut fs = TestFs::new();
        let [a, b] = ["a", "b"].map(|name| fs.mkdir(name, 0o700).expect("makes").ino);
        let file = fs.create_at(a, "f", 0o600, true).expect("creates").attr.expect("attr").ino;
        fs.link(file, a, "g").expect("links");
        assert_eq!(homes(&fs, file), [(a, 0)]);
        fs.link(file, b, "f").expect("links");
        assert_eq!(homes(&fs, file), [(a, 2), (b, 1)]);
        fs.check();
        fs.rename(a, "g", b, "g", 0).expect("renames");
        assert_eq!(homes(&fs, file), [(a, 1), (b, 2)]);
        fs.check();
        fs.unlink_at(a, "f").expect("removes");
        assert_eq!(homes(&fs, file), [(b, 0)]);
        fs.check();
        fs.rename(b, "g", ROOT_INO, "g", 0).expect("renames");
        assert_eq!(homes(&fs, file), [(ROOT_INO, 1), (b, 1)]);
        // A rename onto another name of the same file does nothing.
        fs.rename(b, "f", ROOT_INO, "g", 0).expect("renames");
        fs.create("other", 0o600).expect("creates");
        fs.rename(ROOT_INO, "other", b, "f", 0).expect("replaces");
        assert_eq!(homes(&fs, file), [(ROOT_INO, 0)]);
        fs.check();
    }

    #[test]
    fn a_file_is_below_each_directory_that_leads_to_one_of_its_names() {
        let mut fs = TestFs::new();
        let [a, b] = ["a", "b"].map(|name| fs.mkdir(name, 0o700).expect("makes").ino);
        let deep = fs.mkdir_at(a, "deep", 0o700).expect("makes").ino;
        let file = fs.create_at(deep, "f", 0o600, true).expect("creates").attr.expect("attr").ino;
        let below = |fs: &TestFs, ino| {
            [ROOT_INO, a, b, deep].map(|dir| fs.store().view(|view| is_below(view, VOLUME, ino, dir)).expect("reads"))
        };
        assert_eq!(below(&fs, file), [true, true, false, true]);
        fs.link(file, b, "f").expect("links");
        assert_eq!(below(&fs, file), [true, true, true, true]);
        fs.rename(a, "deep", b, "deep", 0).expect("renames");
        assert_eq!(below(&fs, deep), [true, false, true, true]);
        assert_eq!(below(&fs, 999), [false; 4]);
        fs.unlink_at(b, "f").expect("removes");
        fs.unlink_at(deep, "f").expect("removes");
        // A client that has it open may still use it.
        assert_eq!(below(&fs, file), [true, false, true, true]);
    }
}
