//! Checks the directory entries: none dangles, and ".." agrees with them. They are stored by directory, so they are
//! sorted by the inode that they name.

use super::problem::{HomesOfFile, What};
use super::sorter::{Item, Scratch, Sorted, Sorter};
use super::tally::Tally;
use super::{Volume, each};
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::keys::DentryKey;
use crate::store::records::Dentry;
use crate::store::{StoreError, keys};
use bytes::Bytes;
use holdfast_proto::pb::FileKind;

/// An entry is sorted as [inode, directory, hash, kind], and a directory as [inode, entries, subdirectories, this].
const CONTENTS: u64 = u64::MAX;

/// What the entries say about one inode.
#[derive(Default)]
pub struct Named {
    /// Entries that name it.
    pub names: u32,
    pub homes: HomesOfFile,
    /// Entries in it, and how many of these are directories.
    pub entries: u64,
    pub subdirs: u32,
}

pub struct Names<'a> {
    volume: &'a Volume<'a>,
    sorted: Sorted<&'a dyn Scratch>,
}

impl<'a> Names<'a> {
    /// Reads all entries, and checks that each is in a directory and under its hash.
    pub fn sort(volume: &'a Volume<'a>, found: &mut Tally) -> Result<Names<'a>, StoreError> {
        let mut sorter = Sorter::new(volume.scratch);
        let (mut contents, mut is_dir): (Option<Item>, bool) = (None, false);
        each(volume.view, &keys::all_dentries(volume.id), |key, value| {
            let DentryKey { parent, hash, name } = keys::parse_dentry(key)?;
            let Dentry { ino, kind } = Dentry::decode(value)?;
            if let Some(whole) = contents.take_if(|[dir, ..]| *dir != parent) {
                sorter.push(whole)?;
            }
            if contents.is_none() {
                is_dir = volume.inode(parent)?.is_some_and(|inode| inode.is_dir());
            }
            let [_, entries, subdirs, _] = contents.get_or_insert([parent, 0, 0, CONTENTS]);
            *entries += 1;
            *subdirs += u64::from(kind == FileKind::Directory);
            let is_hashed = *keys::dentry(volume.id, parent, name) == *key;
            found.expect(is_hashed, || What::EntryHash { parent, key: Bytes::copy_from_slice(key) });
            found.expect(is_dir, || What::EntryParent { parent, name: Bytes::copy_from_slice(name) });
            sorter.push([ino, parent, hash, kind as u64])
        })?;
        contents.into_iter().try_for_each(|last| sorter.push(last))?;
        Ok(Names { volume, sorted: sorter.sorted()? })
    }

    pub fn next_ino(&self) -> Option<u64> {
        self.sorted.number()
    }

    /// Takes and checks the entries that name an inode.
    pub fn check(&mut self, ino: u64, inode: Option<&Inode>, found: &mut Tally) -> Result<Named, StoreError> {
        let (mut named, mut dangling, mut of_dir) = (Named::default(), Vec::new(), Vec::new());
        let dir = inode.filter(|inode| inode.is_dir());
        while let Some(item) = self.sorted.take(ino)? {
            if let [_, entries, subdirs, CONTENTS] = item {
                (named.entries, named.subdirs) = (entries, subdirs as u32);
                continue;
            }
            let [_, parent, _, kind] = item;
            named.names += 1;
            match named.homes.last_mut() {
                _ if kind == FileKind::Directory as u64 => {}
                Some((home, count)) if *home == parent => *count += 1,
                _ => named.homes.push((parent, 1)),
            }
            if inode.is_none_or(|inode| inode.kind as u64 != kind) {
                dangling.push(item);
            }
            of_dir.extend(dir.map(|_| item));
        }
        for (parent, name) in self.look_up(dangling)? {
            found.push(What::EntryNames { parent, name, ino });
        }
        match (dir, &of_dir[..]) {
            (None, _) | (_, []) => {}
            (Some(dir), &[[_, parent, ..]]) => found.expect(dir.parent == parent, || What::DotDot { ino, parent }),
            _ => found.push(What::ManyNames { ino, names: self.look_up(of_dir)? }),
        }
        Ok(named)
    }

    /// The directories and names of sorted entries.
    fn look_up(&self, mut items: Vec<Item>) -> Result<Vec<(u64, Bytes)>, StoreError> {
        // Names with one hash are equal items, and one scan finds them all.
        items.dedup();
        let mut names = Vec::new();
        for [ino, parent, hash, kind] in items {
            each(self.volume.view, &keys::dentries_from(self.volume.id, parent, hash), |key, value| {
                let dentry = Dentry::decode(value)?;
                if (dentry.ino, dentry.kind as u64) == (ino, kind) {
                    names.push((parent, Bytes::copy_from_slice(keys::parse_dentry(key)?.name)));
                }
                Ok(())
            })?;
        }
        Ok(names)
    }
}
