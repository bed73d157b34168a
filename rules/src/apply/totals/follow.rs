//! Brings totals and holes up to date with what a log entry has changed. It compares the records before and after.

use super::{Gains, OF_A_HOME, listed_in, share_of, update, with_piece};
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::keys::{self, kind};
use crate::store::records::Usage;
use crate::store::totals_record::{self, Counted, Holes, Sums};
use crate::store::{KvRead, StoreError, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::TRASH_INO;
use std::collections::BTreeMap;

/// Call it after the last operation.
pub fn entry(txn: &mut Txn<'_>) -> Result<(), StoreError> {
    let mut from = keys::all_of(keys::CLUSTER).end();
    while let Some((volume, _)) = txn.first_changed(&from).and_then(|key| keys::volume_and_kind(key)) {
        if let Some(counted) = totals_record::counted(txn, volume)? {
            Follower { txn, volume, counted, gains: Gains::default(), dirs: BTreeMap::new() }.run()?;
        }
        from = keys::all_of(volume).end();
    }
    Ok(())
}

struct Follower<'t, 'a> {
    txn: &'t mut Txn<'a>,
    volume: u32,
    counted: Counted,
    gains: Gains,
    /// The directories that have changed, before and after.
    dirs: BTreeMap<u64, [Option<Inode>; 2]>,
}

impl Follower<'_, '_> {
    fn run(mut self) -> Result<(), StoreError> {
        let mut pieces = BTreeMap::<u64, Vec<Bytes>>::new();
        for key in self.changed(kind::INODE) {
            pieces.entry(keys::parse_number(&key)?).or_default();
        }
        for key in self.changed(kind::SLICE) {
            pieces.entry(keys::parse_number(&key)?).or_default().push(key);
        }
        let next_ino = if pieces.is_empty() { 0 } else { self.next_ino_before()? };
        for (ino, pieces) in pieces {
            let is_new = (next_ino..TRASH_INO).contains(&ino);
            let before = if is_new { None } else { read::inode(self.txn.base(), self.volume, ino)? };
            self.inode(ino, before, &pieces)?;
        }
        for key in self.changed(kind::HOME) {
            self.home(&key)?;
        }
        for (ino, gain) in self.gains.0 {
            let [before, after] = match self.dirs.get(&ino) {
                Some(changed) => *changed,
                None if gain == Sums::default() => continue,
                None => [read::inode(self.txn, self.volume, ino)?; 2],
            };
            update(self.txn, self.volume, self.counted, [before.as_ref(), after.as_ref()], gain)?;
        }
        Ok(())
    }

    /// No inode had this number or a higher one, so nobody needs to look for them.
    fn next_ino_before(&self) -> Result<u64, StoreError> {
        let usage = self.txn.base().get(&keys::usage(self.volume))?;
        usage.map_or(Ok(0), |usage| Ok(Usage::decode(&usage)?.next_ino))
    }

    fn changed(&self, kind: u8) -> Vec<Bytes> {
        self.txn.changed(&keys::numbered(self.volume, kind, 0), &keys::numbered(self.volume, kind, u64::MAX))
    }

    /// `pieces`: the keys of its pieces that were written.
    fn inode(&mut self, ino: u64, before: Option<Inode>, pieces: &[Bytes]) -> Result<(), StoreError> {
        let after = read::inode(self.txn, self.volume, ino)?;
        if before.iter().chain(&after).any(Inode::is_dir) {
            self.dirs.insert(ino, [before, after]);
            self.gains.add(ino, Sums::default());
        }
        let shown = |inode: Option<Inode>| inode.map(|inode| (listed_in(&inode), inode.nlink, inode.size));
        if !self.counted.has(ino) || (pieces.is_empty() && shown(before) == shown(after)) {
            return Ok(());
        }
        let holes = self.holes(ino, [before.as_ref(), after.as_ref()], pieces)?;
        if let Some(before) = before {
            self.gains.add(listed_in(&before), -share_of(&before, holes[0]));
        }
        if let Some(after) = after {
            self.gains.add(listed_in(&after), share_of(&after, holes[1]));
        }
        Ok(())
    }

    /// Updates the holes of a file. Returns them before and after.
    fn holes(&mut self, ino: u64, file: [Option<&Inode>; 2], pieces: &[Bytes]) -> Result<[Holes; 2], StoreError> {
        let [before, after] = file.map(|file| file.filter(|file| file.is_regular()));
        let old = if before.is_some() { totals_record::holes(self.txn, self.volume, ino)? } else { Holes::NONE };
        let new = match (after, old) {
            (None, _) => Holes::NONE,
            (Some(_), Holes::Unknown) => Holes::Unknown,
            (Some(after), Holes::Bytes(bytes)) => {
                let growth = after.size.wrapping_sub(before.map_or(0, |file| file.size));
                self.with_pieces(Holes::Bytes(bytes.wrapping_add(growth)), before.is_none(), pieces)?
            }
        };
        match new {
            _ if new == old => {}
            Holes::NONE => self.txn.delete(&keys::holes(self.volume, ino)),
            _ => self.txn.put(&keys::holes(self.volume, ino), &new),
        }
        Ok([old, new])
    }

    fn with_pieces(&self, mut holes: Holes, is_new: bool, pieces: &[Bytes]) -> Result<Holes, StoreError> {
        for key in pieces {
            let order = keys::parse_slice(key)?.order;
            let gone = if is_new { None } else { self.txn.base().get(key)? };
            for (stored, sign) in [(gone, -1), (self.txn.get(key)?, 1)] {
                if let Some(stored) = stored {
                    holes = with_piece(holes, order, &SlicePiece::decode(&stored)?, sign);
                }
            }
        }
        Ok(holes)
    }

    fn home(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let (ino, dir) = keys::parse_home(key)?;
        match (self.txn.base().get(key)?, self.txn.get(key)?) {
            _ if !self.counted.has(ino) => {}
            (None, Some(_)) => self.gains.add(dir, OF_A_HOME),
            (Some(_), None) => self.gains.add(dir, -OF_A_HOME),
            _ => {}
        }
        Ok(())
    }
}
