//! Checks that ".." leads from each directory to the root. If every ".." is right, one that does not is part of a loop.

use super::Volume;
use super::problem::What;
use super::tally::Tally;
use crate::store::StoreError;
use crate::store::inode_record::Inode;
use holdfast_proto::ROOT_INO;
use std::collections::BTreeSet;

/// Directories that are remembered to be below the root.
const KNOWN_MAX: usize = 1 << 16;

/// Inodes must come in ascending order.
#[derive(Default)]
pub struct Loops {
    below_root: BTreeSet<u64>,
    has_found_any: bool,
}

fn must_be_below_root(inode: &Inode) -> bool {
    inode.is_dir() && !inode.is_orphan()
}

impl Loops {
    pub fn check(&mut self, volume: &Volume<'_>, inode: &Inode, found: &mut Tally) -> Result<(), StoreError> {
        if must_be_below_root(inode) && inode.ino != ROOT_INO && !self.leads_to_root(volume, inode)? {
            self.has_found_any = true;
            found.push(What::NotBelowRoot { dir: inode.ino });
        }
        Ok(())
    }

    /// Brent's algorithm: a way that goes round comes back to a mark, which moves on after 1, 2, 4, ... steps.
    fn leads_to_root(&mut self, volume: &Volume<'_>, dir: &Inode) -> Result<bool, StoreError> {
        let (mut at, mut mark, mut path) = (dir.parent, dir.ino, vec![dir.ino]);
        for steps in 1_u64.. {
            if at == ROOT_INO || self.below_root.contains(&at) {
                break;
            }
            let Some(above) = volume.inode(at)?.filter(|_| at != mark) else { return Ok(false) };
            if path.len() < KNOWN_MAX {
                path.push(at);
            }
            let has_passed = at < dir.ino && must_be_below_root(&above) && !self.has_found_any;
            if has_passed {
                break;
            }
            if steps.is_power_of_two() {
                mark = at;
            }
            at = above.parent;
        }
        if self.below_root.len() >= KNOWN_MAX {
            self.below_root.clear();
        }
        self.below_root.extend(path);
        Ok(true)
    }
}
