//! Notes as the next process finds them.

use super::kinds::{Appended, Block, ONLY, Session, Slot};
use super::*;
use std::os::unix::fs::MetadataExt;

/// As another process opens them.
fn reopened(notes: &Notes) -> Notes {
    Notes::open(notes.file().unwrap().try_clone().unwrap()).unwrap()
}

fn bytes_in_use(notes: &Notes) -> u64 {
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
fn a_parcel_is_there_until_it_is_taken_away() {
    let notes = Notes::create().unwrap();
    let block = Block { len: 3 << 20, bytes: vec![5; 3 << 20].into(), ..Block::default() };
    notes.leave_parcel(|parcel| (0..2).for_each(|index| parcel.put((1, index), &block))).unwrap();
    let next = reopened(&notes);
    let parcel = next.read_parcel(&next.read().unwrap()).unwrap().unwrap();
    assert!(parcel.all_of::<Block>(1).map(|(_, found)| found).eq([block.clone(), block]));
    next.take_parcel_away();
    assert_eq!(next.read_parcel(&next.read().unwrap()), Ok(None));
    assert!(bytes_in_use(&notes) < 1 << 20);
}

#[tokio::test]
async fn a_repeated_request_finds_its_notes_once_and_they_end_with_it() {
    let notes = Notes::create().unwrap();
    for id in [10, 12] {
        notes.put((id, 0), &Appended { len: id });
    }
    let next = reopened(&notes);
    next.inherit_requests(&next.read().unwrap());
    let found = next.request(10, true).run(async { [request::earlier::<Appended>(0), request::earlier(0)] }).await;
    assert_eq!(found, [Some(Appended { len: 10 }), None]);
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
