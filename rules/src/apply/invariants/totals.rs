//! Checks that totals and holes are what the inodes and pieces say (apply/totals). A repair counts all of them anew, so
//! nobody needs to know which is wrong: the two sides are compared by a checksum, and nothing is sorted.

use super::cursor::Cursor;
use super::problem::HomesOfFile;
use super::{Volume, each};
use crate::apply::totals::{OF_A_HOME, listed_in, record_of, share_of};
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::totals_record::{self, Counted, Holes, Sums, Totals};
use crate::store::{StoreError, keys};

pub struct Balance<'a> {
    /// None: the records are void.
    counted: Option<Counted>,
    holes: Cursor<'a>,
    has_wrong_holes: bool,
    /// Checksum of what the inodes say, less that of the records.
    difference: u64,
}

/// The finalizer of SplitMix64, over several numbers.
fn hash(numbers: &[u64]) -> u64 {
    numbers.iter().fold(0_u64, |state, number| {
        let mixed = state.wrapping_add(*number).wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    })
}

/// Linear in the sums, so the shares of a directory's entries have the checksum of its record.
fn of_sums(dir: u64, sums: Sums) -> u64 {
    let weighed = (0..).zip(sums.to_array()).map(|(field, sum)| (hash(&[dir, field]) | 1).wrapping_mul(sum));
    if dir == 0 { 0 } else { weighed.fold(0, u64::wrapping_add) }
}

fn of_directory(parent: u64, ino: u64, totals: &Totals) -> u64 {
    hash(&[parent, ino, totals.owner, totals.is_public.into()])
}

impl<'a> Balance<'a> {
    pub fn read(volume: &Volume<'a>) -> Result<Balance<'a>, StoreError> {
        let (counted, mut stored) = (totals_record::counted(volume.view, volume.id)?, 0_u64);
        each(volume.view, &keys::all_totals(volume.id), |key, value| {
            let ((parent, ino), totals) = (keys::parse_totals(key)?, Totals::decode(value)?);
            stored = stored.wrapping_add(of_sums(ino, totals.sums));
            if counted.is_some_and(|counted| counted.has(ino)) {
                stored = stored.wrapping_add(of_directory(parent, ino, &totals));
            }
            Ok(())
        })?;
        let holes = Cursor::new(volume.view, &keys::all_holes(volume.id));
        Ok(Balance { counted, holes, has_wrong_holes: false, difference: stored.wrapping_neg() })
    }

    /// Inodes must come in ascending order. `wanted`: the holes that its pieces leave.
    pub fn add(&mut self, inode: &Inode, wanted: Holes, homes: &HomesOfFile) -> Result<(), StoreError> {
        if !self.counted.is_some_and(|counted| counted.has(inode.ino)) {
            return Ok(());
        }
        let holes = self.holes.take(inode.ino)?.map_or(Ok(Holes::NONE), |(_, value)| Holes::decode(value))?;
        self.has_wrong_holes |= holes != wanted && holes != Holes::Unknown;
        let mut add = |checksum| self.difference = self.difference.wrapping_add(checksum);
        add(of_sums(listed_in(inode), share_of(inode, holes)));
        if inode.is_dir() && !inode.is_orphan() {
            add(of_directory(listed_in(inode), inode.ino, &record_of(inode, Sums::default())));
        }
        if homes.len() > 1 {
            homes.iter().for_each(|(dir, _)| add(of_sums(*dir, OF_A_HOME)));
        }
        Ok(())
    }

    /// Call it after the last inode.
    pub fn is_right(&mut self) -> Result<bool, StoreError> {
        Ok(self.counted.is_none() || (self.difference == 0 && !self.has_wrong_holes && self.holes.number()?.is_none()))
    }
}
