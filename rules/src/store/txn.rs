//! Txn: the writes of one log entry, on top of a state. Reads see the earlier writes of the entry. All writes become
//! one batch, so that the entry becomes visible as one step.

use super::change_record::PendingChanges;
use super::codec::Record;
use super::keys::Key;
use super::memtable::{Changes, Layered, is_beyond};
use super::{Batch, KvRead, StoreError, Visit};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;

pub struct Txn<'a> {
    view: &'a dyn KvRead,
    base: &'a dyn KvRead,
    changes: Changes,
    writes_count: usize,
    /// None: nothing is noted for a `rollback`.
    undo: Option<Undo>,
    /// None: the volume of the operation has no change log.
    pub(crate) pending: Option<PendingChanges>,
    /// The inodes of its hidden tree that a step of a clone has written.
    pub(crate) copies: Vec<u64>,
}

/// What `rollback` puts back.
#[derive(Default)]
struct Undo {
    /// Keys with their earlier change, if there was one. The oldest comes first.
    earlier: Vec<(Bytes, Option<Option<Bytes>>)>,
    writes_count: usize,
    pending_count: usize,
}

/// The values of a key before and after some writes.
pub(crate) struct Written {
    pub key: Bytes,
    pub before: Option<Bytes>,
    pub after: Option<Bytes>,
}

impl<'a> Txn<'a> {
    pub fn new(view: &'a dyn KvRead) -> Txn<'a> {
        Txn {
            view,
            base: view,
            changes: Changes::new(),
            writes_count: 0,
            undo: None,
            pending: None,
            copies: Vec::new(),
        }
    }

    /// A state with these changes on top.
    pub fn of(view: &'a dyn KvRead, changes: Batch) -> Txn<'a> {
        Txn { changes: changes.0, ..Txn::new(view) }
    }

    /// For writes that may be dropped. `take_over` keeps them.
    pub fn nested(&self) -> Txn<'_> {
        Txn { base: self.base, ..Txn::new(self) }
    }

    pub fn take_over(&mut self, mut changes: Batch) {
        // A merge takes time for both sides, and an insertion only for the new one.
        if self.undo.is_none() && changes.0.len() > self.changes.len() {
            self.writes_count += changes.0.len();
            self.changes.append(&mut changes.0);
        }
        changes.0.into_iter().for_each(|(key, value)| self.write(&Key::from_stored(&key), value));
    }

    /// The state before the log entry.
    pub fn base(&self) -> &'a dyn KvRead {
        self.base
    }

    /// The keys of [start, end) that were written.
    pub fn changed(&self, start: &[u8], end: &[u8]) -> Vec<Bytes> {
        let range = (Bound::Included(start), Bound::Excluded(end));
        self.changes.range::<[u8], _>(range).map(|(key, _)| key.clone()).collect()
    }

    /// The first key from `start` on that was written.
    pub(crate) fn first_changed(&self, start: &[u8]) -> Option<&Bytes> {
        self.changes.range::<[u8], _>((Bound::Included(start), Bound::Unbounded)).next().map(|(key, _)| key)
    }

    pub fn put(&mut self, key: &Key, record: &impl Record) {
        self.put_bytes(key, record.encode());
    }

    pub fn put_bytes(&mut self, key: &Key, value: Bytes) {
        self.write(key, Some(value));
    }

    pub fn delete(&mut self, key: &Key) {
        self.write(key, None);
    }

    fn write(&mut self, key: &Key, value: Option<Bytes>) {
        self.writes_count += 1;
        let undo = self.undo.as_mut().map(|undo| &mut undo.earlier);
        // Many mutations of an entry write the same hot key (a directory, the usage). It is copied only once.
        match if is_beyond(&self.changes, key) { None } else { self.changes.get_mut(&key[..]) } {
            Some(slot) => {
                let old = std::mem::replace(slot, value);
                undo.into_iter().for_each(|earlier| earlier.push((key.to_bytes(), Some(old.clone()))));
            }
            None => {
                let key = key.to_bytes();
                undo.into_iter().for_each(|earlier| earlier.push((key.clone(), None)));
                self.changes.insert(key, value);
            }
        }
    }

    /// Notes all writes from here on, so that `rollback` can take them back.
    pub fn begin(&mut self) {
        let pending_count = self.pending.as_ref().map_or(0, |pending| pending.changes.len());
        self.undo = Some(Undo { earlier: Vec::new(), writes_count: self.writes_count, pending_count });
    }

    /// Takes back everything that was written since `begin`.
    pub(crate) fn rollback(&mut self) {
        let Some(Undo { earlier, writes_count, pending_count }) = self.undo.take() else { return };
        if let Some(pending) = &mut self.pending {
            pending.changes.truncate(pending_count);
            pending.paths.clear();
        }
        for (key, old) in earlier.into_iter().rev() {
            match old {
                Some(old) => drop(self.changes.insert(key, old)),
                None => drop(self.changes.remove(&key)),
            }
        }
        self.writes_count = writes_count;
    }

    /// What was written since `begin`, by key.
    pub(crate) fn written(&self) -> Result<Vec<Written>, StoreError> {
        let noted = self.undo.iter().flat_map(|undo| &undo.earlier);
        // Of several notes about one key, the oldest stays.
        let oldest: BTreeMap<_, _> = noted.rev().map(|(key, earlier)| (key, earlier)).collect();
        let of_key = |(key, earlier): (&Bytes, &Option<Option<Bytes>>)| {
            let before = match earlier {
                Some(earlier) => earlier.clone(),
                None => self.view.get(key)?,
            };
            Ok(Written { key: key.clone(), before, after: self.get(key)? })
        };
        oldest.into_iter().map(of_key).collect()
    }

    /// Keeps what was written since `begin`.
    pub fn keep(&mut self) {
        self.undo = None;
    }

    /// Grows with each write. A refused operation must not change it.
    pub fn writes_count(&self) -> usize {
        self.writes_count
    }

    pub fn into_batch(self) -> Batch {
        Batch(self.changes)
    }
}

impl KvRead for Txn<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Layered { upper: &self.changes, lower: self.view }.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        Layered { upper: &self.changes, lower: self.view }.scan(start, end, visit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::keys;
    use crate::store::mem_store::MemStore;
    use crate::store::{KvCommit, records::Stamp};

    #[test]
    fn a_rollback_restores_what_was_written_before_and_nothing_else() {
        MemStore::default().view(|view| {
            let mut txn = Txn::new(view);
            let stamp = |sec| Stamp { sec, nsec: 0 };
            txn.put(&keys::clock(), &stamp(1));
            txn.begin();
            txn.put(&keys::clock(), &stamp(2));
            txn.delete(&keys::clock());
            txn.put(&keys::level(), &stamp(3));
            txn.rollback();
            txn.rollback();
            assert_eq!(txn.writes_count(), 1);
            txn.begin();
            txn.put(&keys::counters(), &stamp(4));
            txn.keep();
            txn.rollback();
            let batch = txn.into_batch().0;
            assert_eq!(batch.len(), 2);
            assert_eq!(batch[&keys::clock()[..]], Some(stamp(1).encode()));
        });
    }
}
