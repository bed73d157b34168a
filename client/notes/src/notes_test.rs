//! Notes as the next process finds them.

use super::kinds::{Appended, Block, ONLY, Session, Slot};
use super::*;
use bytes::Bytes;
use std::os::unix::fs::{FileExt, MetadataExt};

/// As another process opens them.
pub(crate) fn reopened(notes: &Notes) -> Notes {
    Notes::open(notes.file().unwrap().try_clone().unwrap()).unwrap()
}

pub(crate) fn bytes_in_use(notes: &Notes) -> u64 {
    notes.file().unwrap().metadata().unwrap().blocks() * 512
}

#[test]
fn the_last_note_of_each_key_survives_compactions_and_memory_does_not_grow() {
    let notes = Notes::create().unwrap();
    notes.put(ONLY, &Session { id: 7, key: 9 });
    for seq in 1..=100_000 {
        notes.put((seq % 10, 0), &Slot { seq, ..Slot::default() });
    }
    notes.remove::<Slot>((3, 0));
    let found = reopened(&notes).read().unwrap();
    assert_eq!(found.get(ONLY), Some(Session { id: 7, key: 9 }));
    let seqs: Vec<u64> = found.all::<Slot>().map(|(_, slot)| slot.seq % 100).collect();
    assert_eq!(seqs, [0, 91, 92, 94, 95, 96, 97, 98, 99]);
    assert!(bytes_in_use(&notes) < 1 << 20, "{}", bytes_in_use(&notes));
}

#[test]
fn a_burst_leaves_its_pages_for_the_next_one_but_not_all_of_a_large_one() {
    let (notes, text) = (Notes::create().unwrap(), Some(Bytes::from(vec![7; 1 << 20])));
    let burst = |mib| {
        (0..mib).for_each(|fh| notes.put((fh, 0), &kinds::Internal { text: text.clone(), own_uid: None }));
        (0..mib).for_each(|fh| notes.remove::<kinds::Internal>((fh, 0)));
        for _ in 0..4 * mib {
            notes.put(ONLY, &kinds::Internal { text: text.clone(), own_uid: None });
        }
        bytes_in_use(&notes) >> 20
    };
    assert!(burst(6) >= 9);
    assert!(burst(60) <= 32);
}

/// Leaves one block that was copied early, and one that was not.
fn leave(notes: &Notes, blocks: [Bytes; 2]) {
    let mut parcel = notes.begin_parcel().unwrap();
    parcel.put_payload(blocks[0].clone());
    for (index, mut bytes) in (0..).zip(blocks) {
        let payload = parcel.refer(&mut bytes);
        assert_eq!((payload != 0, bytes.is_empty()), (index == 0, index == 0));
        parcel.put((1, index), &Block { bytes, payload, ..Block::default() });
    }
    parcel.leave().unwrap();
}

fn blocks_for(notes: &Notes) -> [Bytes; 2] {
    let parcel = notes.read_parcel(&notes.read().unwrap()).unwrap().unwrap();
    [0, 1]
        .map(|index| parcel.get((1, index)).map(|own: Block| parcel.payload(own.payload).unwrap_or(own.bytes)).unwrap())
}

pub(crate) fn wait_for_use_below(notes: &Notes, bytes: u64) {
    let sleep = |_| std::thread::sleep(std::time::Duration::from_millis(10));
    assert!((0..6000).map(sleep).any(|()| bytes_in_use(notes) < bytes));
}

#[test]
fn a_parcel_is_there_until_it_is_taken_away_and_its_last_bytes_are_dropped() {
    let (first, blocks) = (Notes::create().unwrap(), [5, 6].map(|fill| Bytes::from(vec![fill; 3 << 20])));
    leave(&first, blocks.clone());
    // A process that fails before it takes over frees nothing.
    assert!(blocks_for(&reopened(&first)) == blocks);
    let second = reopened(&first);
    let mapped = blocks_for(&second);
    second.take_parcel_away();
    assert_eq!(second.read_parcel(&second.read().unwrap()), Ok(None));
    // Its own remount fails, and it goes on with the bytes that it has inherited.
    leave(&second, mapped.clone());
    second.take_parcel_away();
    wait_for_use_below(&first, 7 << 20);
    assert!(mapped == blocks);
    // The next one succeeds, and it is killed.
    leave(&second, mapped.clone());
    std::mem::forget(mapped);
    let third = reopened(&first);
    let mapped = blocks_for(&third);
    third.take_parcel_away();
    wait_for_use_below(&first, 7 << 20);
    assert!(mapped == blocks);
    drop(mapped);
    assert!(bytes_in_use(&first) < 1 << 20);
}

#[test]
fn a_parcel_may_be_empty_but_lacks_no_payload() {
    let notes = Notes::create().unwrap();
    notes.begin_parcel().unwrap().leave().unwrap();
    assert_eq!(notes.read_parcel(&notes.read().unwrap()), Ok(Some(Found::default())));
    let mut parcel = notes.begin_parcel().unwrap();
    parcel.put((1, 0), &Block { payload: 1, ..Block::default() });
    parcel.leave().unwrap();
    assert!(notes.read_parcel(&notes.read().unwrap()).is_err());
}

#[test]
fn a_repeated_request_finds_its_notes_once_and_they_end_with_it() {
    let notes = Notes::create().unwrap();
    for id in [10, 12] {
        notes.put((id, 0), &Appended { len: id });
    }
    let next = reopened(&notes);
    next.inherit_requests(&next.read().unwrap());
    let request = next.request(10, true);
    assert_eq!([request.earlier(0), request.earlier(0)], [Some(Appended { len: 10 }), None]);
    drop(request);
    assert_eq!(next.read().unwrap().all::<Appended>().count(), 1);
    next.forget_inherited();
    assert_eq!(next.read(), Ok(Found::default()));
}

#[test]
fn notes_of_another_version_are_refused() {
    let notes = Notes::create().unwrap();
    let file = notes.file().unwrap();
    file.write_all_at(&(VERSION + 1).to_le_bytes(), 8).unwrap();
    assert_eq!(Notes::open(file.try_clone().unwrap()).err(), Some(Flaw::Version(VERSION + 1)));
}
