//! Pure: the changes of a volume's state since a backup, as the newest value of each key.

use bytes::Bytes;
use holdfast_proto::pb;
use std::collections::BTreeMap;

/// The newest value by key. None: the key was removed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes {
    pairs: BTreeMap<Bytes, Option<Bytes>>,
    bytes: usize,
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Approximate size, in memory and in the bucket.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds later changes.
    pub fn take(&mut self, frame: pb::DumpFrame) {
        let kept = frame.pairs.into_iter().map(|pair| (pair.key, Some(pair.value)));
        for (key, value) in kept.chain(frame.removed.into_iter().map(|key| (key, None))) {
            self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            self.pairs.insert(key, value);
        }
    }

    pub fn to_frame(&self) -> pb::DumpFrame {
        let mut frame = pb::DumpFrame::default();
        for (key, value) in &self.pairs {
            match value {
                Some(value) => frame.pairs.push(pb::StatePair { key: key.clone(), value: value.clone() }),
                None => frame.removed.push(key.clone()),
            }
        }
        frame
    }

    /// Applies the changes to the next pairs of a backup, and adds new pairs that belong before or between them. Call
    /// it with all pairs of the backup, in the order of their keys.
    pub fn bring_up_to_date(&mut self, old: Vec<pb::StatePair>) -> Vec<pb::StatePair> {
        let mut new = Vec::with_capacity(old.len());
        for pair in old {
            while let Some(first) = self.pairs.first_entry()
                && *first.key() < pair.key
            {
                let (key, value) = first.remove_entry();
                new.extend(value.map(|value| pb::StatePair { key, value }));
            }
            match self.pairs.remove(&pair.key) {
                Some(changed) => new.extend(changed.map(|value| pb::StatePair { key: pair.key, value })),
                None => new.push(pair),
            }
        }
        new
    }

    /// The new pairs that belong after the last pair of the backup.
    pub fn rest(self) -> Vec<pb::StatePair> {
        self.pairs.into_iter().filter_map(|(key, value)| Some(pb::StatePair { key, value: value? })).collect()
    }
}

/// Holds the frames of one moment until the last one has come. Only together they lead from one state to the next.
#[derive(Default)]
pub struct Arriving(Vec<pb::DumpFrame>);

impl Arriving {
    pub fn take(&mut self, frame: pb::DumpFrame, changes: &mut Changes) {
        let is_last = frame.is_end;
        self.0.push(frame);
        if is_last {
            self.0.drain(..).for_each(|frame| changes.take(frame));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(text: &'static str) -> pb::StatePair {
        let (key, value) = text.split_once('=').expect("key=value");
        pb::StatePair { key: Bytes::from_static(key.as_bytes()), value: Bytes::from_static(value.as_bytes()) }
    }

    fn frame(pairs: &[&'static str], removed: &[&'static str]) -> pb::DumpFrame {
        let removed = removed.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
        pb::DumpFrame { pairs: pairs.iter().map(|text| pair(text)).collect(), removed, ..Default::default() }
    }

    #[test]
    fn what_changed_at_one_moment_counts_when_all_of_it_is_there() {
        let (mut arriving, mut changes) = (Arriving::default(), Changes::default());
        arriving.take(frame(&["a=1"], &[]), &mut changes);
        assert!(changes.is_empty());
        arriving.take(pb::DumpFrame { is_end: true, ..frame(&["b=1"], &[]) }, &mut changes);
        assert_eq!(changes.rest(), ["a=1", "b=1"].map(pair));
    }

    #[test]
    fn a_backup_with_its_changes_is_the_state_as_it_was_last() {
        let mut changes = Changes::default();
        changes.take(frame(&["a=1", "c=new", "d=1", "z=1"], &["e"]));
        changes.take(frame(&["d=2", "e=again"], &["a", "y"]));
        let mut again = Changes::default();
        again.take(changes.to_frame());
        assert_eq!(again.pairs, changes.pairs);
        let mut state = changes.bring_up_to_date(vec![pair("b=old"), pair("c=old")]);
        state.extend(changes.bring_up_to_date(vec![pair("e=old"), pair("y=old")]));
        state.extend(changes.rest());
        assert_eq!(state, ["b=old", "c=new", "d=2", "e=again", "z=1"].map(pair));
    }
}
