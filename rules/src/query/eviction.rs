//! Chooses the entries of the trash that a full volume gives up: always the oldest one of the user who has the most
//! there. The trash is read in short steps, each of which may see a later state.

use crate::apply::tree::trash_notes::Entry;
use crate::apply::tree::{trash, trash_space};
use crate::store::codec::Record;
use crate::store::records::{Dentry, Stamp};
use crate::store::{KvRead, StoreError, keys, read};
use bytes::Bytes;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::ControlFlow;

/// Entries that one step reads.
const STEP_ENTRIES: usize = 1024;
/// Entries that one search remembers, and users that it tells apart.
const CANDIDATES_MAX: usize = 1 << 17;
const USERS_MAX: usize = 1 << 16;

/// A uid. None stands for notes, which belong to root whoever has caused them, and for users beyond `USERS_MAX`.
type User = Option<u32>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    hour: u64,
    removed: Stamp,
    name: Bytes,
    /// Its bytes, or 1 if the volume lacks only inodes.
    weight: u64,
}

/// One user's part of the trash.
#[derive(Default)]
struct Share {
    weight: u64,
    /// The oldest entries, without any gap between them.
    oldest: BinaryHeap<Candidate>,
}

/// One pass over the trash of a volume.
pub struct Search {
    volume: u32,
    counts_bytes: bool,
    /// The first key of the next step.
    next_key: Vec<u8>,
    shares: BTreeMap<User, Share>,
    /// Candidates of each user. It halves when all together are too many.
    share_max: usize,
    candidates_count: usize,
}

impl Search {
    /// # Errors
    /// Storage or stored data is damaged: the node must stop.
    pub fn begin(view: &dyn KvRead, volume: u32) -> Result<Search, StoreError> {
        Ok(Search {
            volume,
            counts_bytes: trash_space::to_evict(view, volume)?.bytes > 0,
            next_key: keys::dentries(volume, trash::hour_ino(0)).to_vec(),
            shares: BTreeMap::new(),
            share_max: CANDIDATES_MAX,
            candidates_count: 0,
        })
    }

    /// Reads some more entries. Returns whether any are left.
    ///
    /// # Errors
    /// As `begin`.
    pub fn step(&mut self, view: &dyn KvRead) -> Result<bool, StoreError> {
        let start = std::mem::take(&mut self.next_key);
        let mut count = 0;
        read::scan(view, &start, &keys::dentries(self.volume, trash::INO_END), |key, value| {
            if count == STEP_ENTRIES {
                self.next_key = key.to_vec();
                return Ok(ControlFlow::Break(()));
            }
            count += 1;
            let entry = keys::parse_dentry(key)?;
            let inode = read::inode(view, self.volume, Dentry::decode(value)?.ino)?;
            // The others are damage, and left to fsck.
            if let Some(inode) = inode.filter(|inode| !inode.is_dir() || inode.entries == 0) {
                let is_note = Entry::parse(entry.name).is_some_and(|entry| entry.note.is_some());
                let weight = if self.counts_bytes { inode.charge_bytes() } else { 1 };
                let name = Bytes::copy_from_slice(entry.name);
                self.add(
                    (!is_note).then_some(inode.uid),
                    Candidate { hour: entry.parent, removed: inode.ctime, name, weight },
                );
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(!self.next_key.is_empty())
    }

    fn add(&mut self, user: User, candidate: Candidate) {
        if candidate.weight == 0 {
            return;
        }
        let has_room = self.shares.len() < USERS_MAX || self.shares.contains_key(&user);
        let share = self.shares.entry(user.filter(|_| has_room)).or_default();
        share.weight = share.weight.saturating_add(candidate.weight);
        share.oldest.push(candidate);
        self.candidates_count += 1;
        self.candidates_count -= share.truncate(self.share_max);
        while self.candidates_count > CANDIDATES_MAX {
            self.share_max /= 2;
            for share in self.shares.values_mut() {
                self.candidates_count -= share.truncate(self.share_max);
                share.oldest.shrink_to_fit();
            }
        }
    }

    /// The entries to evict, in order. If they are too few, the next search finds more.
    ///
    /// # Errors
    /// As `begin`.
    pub fn finish(self, view: &dyn KvRead) -> Result<Vec<pb::DentryRef>, StoreError> {
        let excess = trash_space::to_evict(view, self.volume)?;
        let mut needed = if self.counts_bytes { excess.bytes } else { excess.inodes };
        let mut largest: BinaryHeap<(u64, usize)> = self.shares.values().map(|share| share.weight).zip(0..).collect();
        let mut queues: Vec<_> =
            self.shares.into_values().map(|share| share.oldest.into_sorted_vec().into_iter()).collect();
        let mut chosen = Vec::new();
        while needed > 0
            && let Some((weight, user)) = largest.pop()
            && let Some(oldest) = queues[user].next()
        {
            needed = needed.saturating_sub(oldest.weight);
            largest.push((weight.saturating_sub(oldest.weight), user));
            chosen.push(pb::DentryRef { parent: oldest.hour, name: oldest.name });
        }
        Ok(chosen)
    }
}

impl Share {
    /// Forgets the newest candidates, and returns their number.
    fn truncate(&mut self, count_max: usize) -> usize {
        let excess = self.oldest.len().saturating_sub(count_max);
        for _ in 0..excess {
            self.oldest.pop();
        }
        excess
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::{TestFs, VOLUME};
    use crate::store::KvCommit;

    #[test]
    fn a_large_trash_leaves_a_bounded_number_of_the_oldest_candidates() {
        let mut search = TestFs::new().store().view(|view| Search::begin(view, VOLUME)).expect("reads");
        for hour in (0..CANDIDATES_MAX as u64).rev() {
            for uid in 0..3 {
                search.add(Some(uid), Candidate { hour, removed: Stamp::default(), name: Bytes::new(), weight: 1 });
            }
        }
        assert!(search.shares.values().map(|share| share.oldest.len()).sum::<usize>() <= CANDIDATES_MAX);
        for share in search.shares.values() {
            assert_eq!(share.weight, CANDIDATES_MAX as u64);
            assert_eq!(share.oldest.peek().map(|newest| newest.hour + 1), Some(share.oldest.len() as u64));
        }
    }
}
