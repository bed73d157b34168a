//! Tests of `State`: which versions of a file count as this mount's own.

use super::*;

fn attr(size: u64, data_version: u64) -> pb::Attr {
    pb::Attr { size, data_version, ..Default::default() }
}

fn slice(chunk_offset: u32, len: u32) -> pb::Piece {
    pb::Piece { chunk_offset, len, data: vec![1; len as usize].into(), slice_id: 1, ..Default::default() }
}

#[test]
fn after_own_commits_nothing_must_be_asked_for_and_after_those_of_others_all() {
    let mut state = State::new(1 << 20);
    state.observe(&attr(0, 3));
    state.commit(&attr(20, 4), 3, false, &[slice(10, 10)]);
    state.commit(&attr(30, 6), 4, false, &[slice(15, 15)]);
    let known = state.lists.at(0).map(|map| map.range().clone());
    assert_eq!((known, state.size, state.own_since, state.version), (Some(0..30), 30, 3, 6));
    // Version 7 is somebody else's.
    state.commit(&attr(40, 8), 7, false, &[slice(0, 1)]);
    assert_eq!((state.lists.at(0).is_none(), state.size, state.own_since), (true, 40, 8));
}

#[test]
fn an_own_commit_stays_own_when_its_attributes_are_faster_than_its_answer() {
    for (found, moved, own_since) in [(3, false, 3), (4, false, 5), (3, true, 5)] {
        let mut state = State::new(1 << 20);
        state.observe(&attr(0, 3));
        state.in_commit.push(1);
        state.observe(&attr(9, 5));
        state.commit(&attr(9, 5), found, moved, &[slice(0, 9)]);
        assert_eq!((state.own_since, state.version), (own_since, 5));
    }
}
