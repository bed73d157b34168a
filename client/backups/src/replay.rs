//! Brings the pairs of a backup up to date. The changes may be as large as the backup, so they are sorted on the disk.

use crate::spill::{Sortable, Sorted, Spill};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::cmp::Reverse;
use std::collections::VecDeque;

/// The allocator's overhead for a key and a value.
const OVERHEAD_BYTES: usize = 48;

/// One change of a key. In the sort order, the newest change of a key comes first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    key: Bytes,
    /// How many changes were recorded before it.
    number: Reverse<u64>,
    /// The new value. None: the key was removed.
    value: Option<Bytes>,
}

impl Sortable for Change {
    fn bytes(&self) -> usize {
        size_of::<Change>() + OVERHEAD_BYTES + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    fn write(&self, block: &mut Vec<u8>) {
        let value_len = self.value.as_ref().map_or(u64::MAX, |value| value.len() as u64);
        [self.number.0, self.key.len() as u64, value_len].write(block);
        block.extend_from_slice(&self.key);
        block.extend_from_slice(self.value.as_deref().unwrap_or_default());
    }

    fn read(block: &mut &[u8]) -> Option<Change> {
        let [number, key_len, value_len] = Sortable::read(block)?;
        let mut take = |len: u64| block.split_off(..len as usize).map(Bytes::copy_from_slice);
        let key = take(key_len)?;
        let value = if value_len == u64::MAX { None } else { Some(take(value_len)?) };
        Some(Change { key, number: Reverse(number), value })
    }
}

/// Takes the changes of a backup, the oldest first.
#[derive(Default)]
pub struct Recording(Spill<Change>);

impl Recording {
    pub fn take(&mut self, frame: pb::DumpFrame) -> Result<(), ClientError> {
        let kept = frame.pairs.into_iter().map(|pair| (pair.key, Some(pair.value)));
        let mut all = kept.chain(frame.removed.into_iter().map(|key| (key, None)));
        all.try_for_each(|(key, value)| self.push(key, value))
    }

    /// Without a value, the key was removed.
    pub(crate) fn push(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), ClientError> {
        self.0.push(Change { key, number: Reverse(self.0.count()), value })
    }

    pub fn replay(self) -> Result<Replay, ClientError> {
        self.0.sorted().map(Replay)
    }
}

/// The changes of a backup, sorted by key, to be merged with its parts.
pub struct Replay(Sorted<Change>);

impl Replay {
    pub fn is_done(&self) -> bool {
        self.0.peek().is_none()
    }

    /// Takes the lowest key, with its newest value.
    pub(crate) fn pop(&mut self) -> Result<Option<(Bytes, Option<Bytes>)>, ClientError> {
        let Some(Change { key, value, .. }) = self.0.pop()? else { return Ok(None) };
        while self.0.pop_if(|older| older.key == key)?.is_some() {}
        Ok(Some((key, value)))
    }

    /// Takes the lowest key of the changes and of the backup. Returns its newest pair, or None if it was removed. `old`
    /// has the next pairs of the backup, and is empty only after the last one.
    pub fn step(&mut self, old: &mut VecDeque<pb::StatePair>) -> Result<Option<pb::StatePair>, ClientError> {
        let is_due = |change: &Change| old.front().is_none_or(|pair| change.key <= pair.key);
        let due = if self.0.peek().is_some_and(is_due) { self.pop()? } else { None };
        let Some((key, value)) = due else { return Ok(old.pop_front()) };
        if old.front().is_some_and(|pair| pair.key == key) {
            old.pop_front();
        }
        Ok(value.map(|value| pb::StatePair { key, value }))
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::changes::tests::frame;

    /// The state that a backup and its changes give.
    pub fn state(mut replay: Replay, old: Vec<pb::StatePair>) -> Vec<pb::StatePair> {
        let mut old = VecDeque::from(old);
        let mut new = Vec::new();
        while !old.is_empty() || !replay.is_done() {
            new.extend(replay.step(&mut old).expect("reads"));
        }
        new
    }

    #[test]
    fn a_backup_with_its_changes_is_the_state_as_it_was_last() {
        let mut changes = Recording::default();
        changes.take(frame(&["a=1", "c=new", "d=1", "z=1"], &["e"])).expect("takes them");
        changes.take(frame(&["d=2", "e=again"], &["a", "y"])).expect("takes them");
        let new = state(changes.replay().expect("sorts"), frame(&["b=old", "c=old", "e=old", "y=old"], &[]).pairs);
        assert_eq!(new, frame(&["b=old", "c=new", "d=2", "e=again", "z=1"], &[]).pairs);
    }

    #[test]
    fn an_empty_value_is_no_removal_on_the_disk() {
        let change = |value| Change { key: "key".into(), number: Reverse(7), value };
        let changes = [Some(Bytes::new()), None, Some("value".into())].map(change);
        let mut block = Vec::new();
        changes.iter().for_each(|change| change.write(&mut block));
        let mut rest = &block[..];
        assert_eq!(std::iter::from_fn(|| Change::read(&mut rest)).collect::<Vec<_>>(), changes);
    }
}
