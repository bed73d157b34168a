//! Pure: the changes of a volume's state since a backup, as the newest value of each key.

use bytes::Bytes;
use holdfast_proto::pb;
use std::collections::BTreeMap;

/// The newest value by key. None: the key was removed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes {
    pairs: BTreeMap<Bytes, Option<Bytes>>,
    bytes: usize,
    /// The newest settings, if they have changed. They are stored apart from the pairs.
    pub settings: Option<pb::BackupSettings>,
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
        self.settings = frame.settings.or(self.settings.take());
        let kept = frame.pairs.into_iter().map(|pair| (pair.key, Some(pair.value)));
        for (key, value) in kept.chain(frame.removed.into_iter().map(|key| (key, None))) {
            self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            self.pairs.insert(key, value);
        }
    }

    pub(crate) fn to_frame(&self) -> pb::DumpFrame {
        let mut frame = pb::DumpFrame::default();
        for (key, value) in &self.pairs {
            match value {
                Some(value) => frame.pairs.push(pb::StatePair { key: key.clone(), value: value.clone() }),
                None => frame.removed.push(key.clone()),
            }
        }
        frame
    }
}

/// Holds the frames of one moment until the last one has come. Only together they lead from one state to the next.
#[derive(Default)]
pub struct FrameAssembler(Vec<pb::DumpFrame>);

impl FrameAssembler {
    pub fn take(&mut self, frame: pb::DumpFrame, changes: &mut Changes) {
        let is_last = frame.is_end;
        self.0.push(frame);
        if is_last {
            self.0.drain(..).for_each(|frame| changes.take(frame));
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    fn pair(text: &'static str) -> pb::StatePair {
        let (key, value) = text.split_once('=').expect("key=value");
        pb::StatePair { key: Bytes::from_static(key.as_bytes()), value: Bytes::from_static(value.as_bytes()) }
    }

    pub fn frame(pairs: &[&'static str], removed: &[&'static str]) -> pb::DumpFrame {
        let removed = removed.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
        pb::DumpFrame { pairs: pairs.iter().map(|text| pair(text)).collect(), removed, ..Default::default() }
    }

    #[test]
    fn what_changed_at_one_moment_counts_when_all_of_it_is_there() {
        let mut assembler = FrameAssembler::default();
        let mut changes = Changes::default();
        assembler.take(frame(&["a=1"], &[]), &mut changes);
        assert!(changes.is_empty());
        assembler.take(pb::DumpFrame { is_end: true, ..frame(&["b=1"], &[]) }, &mut changes);
        assert_eq!(changes.to_frame(), frame(&["a=1", "b=1"], &[]));
    }

    #[test]
    fn only_the_newest_change_of_a_key_is_kept() {
        let mut changes = Changes::default();
        changes.take(frame(&["a=1", "c=new", "d=1", "z=1"], &["e"]));
        changes.take(frame(&["d=2", "e=again"], &["a", "y"]));
        assert_eq!(changes.to_frame(), frame(&["c=new", "d=2", "e=again", "z=1"], &["a", "y"]));
    }
}
