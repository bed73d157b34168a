//! Pure: the changes of a volume's state since a backup, as the newest value of each key in each second.

use bytes::Bytes;
use holdfast_proto::pb;
use std::collections::BTreeMap;

/// The newest value by key. None: the key was removed.
type Pairs = BTreeMap<Bytes, Option<Bytes>>;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes {
    /// By the second of their log entries, since 1970.
    seconds: BTreeMap<i64, Pairs>,
    bytes: usize,
    /// The newest settings, if they have changed. They are stored apart from the pairs.
    pub settings: Option<pb::BackupSettings>,
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        self.seconds.is_empty()
    }

    /// Approximate size, in memory and in the bucket.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The second of the newest change.
    pub fn time(&self) -> Option<i64> {
        self.seconds.keys().next_back().copied()
    }

    /// Adds later changes. If the clock was set back, they count in the newest second so far.
    pub fn take(&mut self, frame: pb::DumpFrame) {
        self.settings = frame.settings.or(self.settings.take());
        let time = frame.state_time.max(self.time().unwrap_or(0));
        let kept = frame.pairs.into_iter().map(|pair| (pair.key, Some(pair.value)));
        for (key, value) in kept.chain(frame.removed.into_iter().map(|key| (key, None))) {
            self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            self.seconds.entry(time).or_default().insert(key, value);
        }
    }

    pub(crate) fn to_frame(&self) -> pb::DumpFrame {
        let mut newest = BTreeMap::new();
        newest.extend(self.seconds.values().flatten());
        let mut frame = frame_of(self.time().unwrap_or(0), newest);
        let earlier = self.seconds.range(..frame.state_time);
        frame.earlier_seconds = earlier.map(|(time, pairs)| frame_of(*time, pairs)).collect();
        frame
    }
}

fn frame_of<'a>(state_time: i64, pairs: impl IntoIterator<Item = (&'a Bytes, &'a Option<Bytes>)>) -> pb::DumpFrame {
    let mut frame = pb::DumpFrame { state_time, ..Default::default() };
    for (key, value) in pairs {
        match value {
            Some(value) => frame.pairs.push(pb::StatePair { key: key.clone(), value: value.clone() }),
            None => frame.removed.push(key.clone()),
        }
    }
    frame
}

/// The frames with those changes of a stored object that were made until the end of the second `time`, oldest first.
pub(crate) fn until(object: pb::DumpFrame, time: i64) -> Vec<pb::DumpFrame> {
    if object.state_time <= time {
        return vec![object];
    }
    object.earlier_seconds.into_iter().filter(|second| second.state_time <= time).collect()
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
    use crate::past::frame as encoded;
    use crate::replay::Recording;
    use crate::replay::tests::state;
    use prost::Message;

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
    fn an_object_gives_the_state_of_each_of_its_seconds() {
        let mut changes = Changes::default();
        changes.take(pb::DumpFrame { state_time: 10, ..frame(&["a=1"], &["b"]) });
        changes.take(pb::DumpFrame { state_time: 11, ..frame(&["b=2"], &["a"]) });
        changes.take(pb::DumpFrame { state_time: 13, ..frame(&["a=3"], &[]) });
        // The clock was set back.
        changes.take(pb::DumpFrame { state_time: 5, ..frame(&["b=4"], &[]) });
        let object = changes.to_frame();
        for (time, wanted) in [(9, &["b=0"][..]), (10, &["a=1"]), (11, &["b=2"]), (12, &["b=2"]), (13, &["a=3", "b=4"])]
        {
            let mut decoded = Recording::default();
            until(object.clone(), time).into_iter().try_for_each(|frame| decoded.take(frame)).expect("takes");
            let mut streamed = Recording::default();
            let mut rest = encoded::until(object.encode_to_vec().into(), time).expect("is sound");
            while let Some((key, value)) = encoded::next_record(&mut rest).expect("is sound") {
                streamed.push(key, value).expect("takes");
            }
            for recording in [decoded, streamed] {
                let found = state(recording.replay().expect("sorts"), vec![pair("b=0")]);
                assert_eq!(found, frame(wanted, &[]).pairs, "{time}");
            }
        }
    }

    #[test]
    fn only_the_newest_change_of_a_key_is_kept() {
        let mut changes = Changes::default();
        changes.take(frame(&["a=1", "c=new", "d=1", "z=1"], &["e"]));
        changes.take(frame(&["d=2", "e=again"], &["a", "y"]));
        assert_eq!(changes.to_frame(), frame(&["c=new", "d=2", "e=again", "z=1"], &["a", "y"]));
    }
}
