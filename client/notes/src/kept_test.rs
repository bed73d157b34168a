//! Kept data as the next process finds it.

use super::*;
use crate::tests::{bytes_in_use, reopened, wait_for_use_below};
use std::os::fd::AsFd;

fn keeping() -> Notes {
    let notes = Notes::create().unwrap();
    notes.keep_data();
    notes
}

fn name(notes: &Notes, number: u64, bytes: &[u8]) {
    let kept = notes.arena().unwrap().keep(bytes).unwrap();
    let note = KeptUpload { at: kept.at(), len: bytes.len() as u32, ..KeptUpload::default() };
    notes.edit(|edit| edit.put_kept((number, 0), &note, Some(kept)));
}

fn taken_over(notes: &Notes) -> Notes {
    let next = reopened(notes);
    next.keep_data();
    next.inherit_data(&next.read().unwrap()).unwrap();
    next.take_parcel_away();
    next
}

fn bytes_of(notes: &Notes, number: u64) -> Option<Bytes> {
    notes.inherited::<KeptUpload>((number, 0))
}

#[test]
fn named_bytes_outlive_their_buffers_and_processes_and_all_others_are_freed() {
    let first = keeping();
    let mut buffer = first.arena().unwrap().buffer(4 << 20).unwrap();
    buffer.as_mut().iter_mut().enumerate().for_each(|(at, byte)| *byte = (at % 251) as u8);
    let expected = [&buffer.as_ref()[100..3 << 20], &buffer.as_ref()[5000..5010], b"small"].map(<[u8]>::to_vec);
    name(&first, 0, &buffer.as_ref()[100..3 << 20]);
    name(&first, 1, &buffer.as_ref()[5000..5010]);
    name(&first, 2, b"small");
    drop(buffer);
    for len in [1, 4 << 20, 4 << 20, 16 << 20] {
        first.arena().unwrap().buffer(len).unwrap().as_mut().fill(9);
    }
    // A process that fails while it takes over frees nothing that is named.
    drop(taken_over(&first));
    let last = taken_over(&first);
    wait_for_use_below(&first, 5 << 20);
    last.arena().unwrap().buffer(1).unwrap().as_mut().fill(9);
    assert!((0..3).all(|number| bytes_of(&last, number).unwrap() == expected[number as usize]));
    (0..3).for_each(|number| last.remove::<KeptUpload>((number, 0)));
    assert!(bytes_in_use(&first) < 1 << 20);
}

#[test]
fn free_memory_is_bounded_and_a_remount_that_fails_frees_none_in_use() {
    let notes = keeping();
    let arena = notes.arena().unwrap();
    let mut buffers: Vec<_> = (0..100).map(|_| arena.buffer(1 << 20).unwrap()).collect();
    buffers.iter_mut().for_each(|buffer| buffer.as_mut().fill(7));
    let mut parcel = notes.begin_parcel().unwrap();
    let mut later = arena.buffer(8192).unwrap();
    later.as_mut().fill(7);
    parcel.put_payload(vec![1; 8 << 20].into());
    parcel.leave().unwrap();
    notes.take_parcel_away();
    wait_for_use_below(&notes, 102 << 20);
    assert!(buffers.iter().chain([&later]).all(|buffer| *buffer.as_ref() == *vec![7; buffer.as_ref().len()]));
    drop(buffers);
    assert!(bytes_in_use(&notes) < 66 << 20);
}

#[test]
fn data_that_was_given_up_is_missing_and_never_zeros() {
    let first = keeping();
    name(&first, 0, &vec![7; 2 << 20]);
    first.begin_parcel().unwrap().leave().unwrap();
    give_up_data(first.file().unwrap().as_fd());
    assert!(bytes_in_use(&first) < 1 << 20);
    assert_eq!(first.read_parcel(&first.read().unwrap()), Ok(None));
    let second = taken_over(&first);
    name(&second, 1, b"later");
    let third = taken_over(&second);
    assert_eq!([bytes_of(&third, 0), bytes_of(&third, 1)], [None, Some(Bytes::from_static(b"later"))]);
}
