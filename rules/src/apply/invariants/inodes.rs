//! Checks the fields of inodes, and the volume's usage, which is their sum.

use super::Volume;
use super::names::Named;
use super::problem::What;
use super::slices::SliceTotals;
use super::tally::Tally;
use crate::apply::clone::workshop;
use crate::apply::tree::trash;
use crate::store::StoreError;
use crate::store::inode_record::Inode;
use holdfast_proto::{ROOT_INO, TRASH_INO};

/// Link counts and entry counts agree with the entries. Number and mode are in range.
pub fn check(volume: &Volume<'_>, inode: &Inode, named: &Named, found: &mut Tally) {
    let (ino, mode) = (inode.ino, inode.mode);
    let names = named.names + u32::from([ROOT_INO, TRASH_INO, workshop::INO].contains(&ino));
    let nlink = match inode.is_dir() {
        true if names == 0 => 0,
        true => 2 + named.subdirs,
        false => names,
    };
    found.expect(inode.nlink == nlink, || What::Nlink { ino, found: inode.nlink, wanted: nlink });
    let knows_home = !inode.is_dir() && trash::is_own(inode.parent);
    let wanted = named.entries;
    found.expect(inode.entries == wanted || knows_home, || What::Entries { ino, found: inode.entries, wanted });
    // An orphaned directory is empty and takes no entries.
    let is_sound = if inode.is_orphan() { inode.orphaned_at != 0 && wanted == 0 } else { inode.orphaned_at == 0 };
    found.expect(is_sound, || What::OrphanOrNot { ino, names });
    let is_numbered = ino < volume.usage.next_ino || (trash::is_own(ino) && inode.is_dir());
    found.expect(is_numbered, || What::InodeCounter { ino });
    found.expect(mode <= 0o7777, || What::Mode { ino, mode });
}

/// The root and the trash have no directory entry that could be compared with their "..".
pub(crate) fn check_roots(volume: &Volume<'_>, found: &mut Tally) -> Result<(), StoreError> {
    let has_root = volume.inode(ROOT_INO)?.is_some_and(|root| root.is_dir() && root.parent == ROOT_INO);
    found.expect(has_root, || What::Root);
    let trash_is_below_root = volume.inode(TRASH_INO)?.is_none_or(|trash| trash.parent == ROOT_INO);
    found.expect(trash_is_below_root, || What::DotDot { ino: TRASH_INO, parent: ROOT_INO });
    Ok(())
}

/// The usage of the inodes that were visited.
#[derive(Default)]
pub struct Counted {
    bytes: u64,
    inodes: u64,
    orphans: u64,
}

impl Counted {
    pub fn add(&mut self, inode: &Inode) {
        if inode.is_orphan() {
            self.orphans += 1;
            return;
        }
        self.bytes = self.bytes.saturating_add(inode.charge_bytes());
        // The root and the trash's own directories do not count.
        self.inodes += u64::from(inode.ino != ROOT_INO && !trash::is_own(inode.ino));
    }

    pub fn check(&self, volume: &Volume<'_>, slices: &SliceTotals, tally: &mut Tally) {
        let usage = volume.usage;
        let found = (usage.used_bytes, usage.used_inodes, usage.orphans, usage.deleted_slices, usage.inline_bytes);
        let wanted = (self.bytes, self.inodes, self.orphans, slices.deleted_count, slices.inline_bytes);
        tally.expect(found == wanted, || What::Usage { found, wanted });
    }
}
