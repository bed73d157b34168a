//! Tests of `FileState`: which versions of a file count as this mount's own.

use super::*;
use crate::chunk_writer::Batch;
use crate::session_id::SessionId;
use holdfast_meta::cancellation::Cancellation;

fn attr(size: u64, data_version: u64) -> pb::Attr {
    pb::Attr { size, data_version, ..Default::default() }
}

fn batch(chunk_offset: u32, len: u32) -> Batch {
    let slice = pb::Piece { chunk_offset, len, data: vec![1; len as usize].into(), slice_id: 1, ..Default::default() };
    Batch { seqs: vec![1], slices: vec![slice], appended_at: None }
}

fn file_at(version: u64) -> FileState {
    let mut state = FileState::new(1 << 20, None);
    state.observed(&attr(0, version), Instant::now());
    state
}

fn begin(state: &mut FileState, batch: &Batch) {
    let time = pb::TimeSpec::default();
    let moment = Moment { instant: Instant::now(), time, session: SessionId::new(1), level: 9 };
    state.commit_begins(batch, &Condition::default(), Cancellation::default(), moment, |_| time).expect("begins");
}

fn commit(state: &mut FileState, batch: &Batch, found_version: u64, attr: pb::Attr) {
    begin(state, batch);
    state.commit_succeeded(batch, &attr, found_version, Instant::now());
}

#[test]
fn after_own_commits_nothing_must_be_asked_for_and_after_those_of_others_all() {
    let mut state = file_at(3);
    commit(&mut state, &batch(10, 10), 3, attr(20, 4));
    commit(&mut state, &batch(15, 15), 4, attr(30, 6));
    let known = state.lists().at(0).map(|map| map.range().clone());
    assert_eq!((known, state.committed_size(), state.own_versions()), (Some(0..30), 30, 3..=6));
    // Version 7 is somebody else's.
    commit(&mut state, &batch(0, 1), 7, attr(40, 8));
    assert_eq!((state.lists().at(0).is_none(), state.committed_size(), state.own_versions()), (true, 40, 8..=8));
}

#[test]
fn an_own_commit_stays_own_when_its_attributes_are_faster_than_its_answer() {
    for (found, has_moved, own_since) in [(3, false, 3), (4, false, 5), (3, true, 5)] {
        let mut state = file_at(3);
        let batch = Batch { appended_at: has_moved.then_some(0), ..batch(0, 9) };
        let after = attr(if has_moved { 20 } else { 9 }, 5);
        begin(&mut state, &batch);
        state.observed(&after, Instant::now());
        state.commit_succeeded(&batch, &after, found, Instant::now());
        assert_eq!(state.own_versions(), own_since..=5);
    }
}
