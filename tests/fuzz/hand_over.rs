//! What one process of a mount leaves to the next: its notes, and the words between a keeper and its servers. The
//! fixture is what version 1 writes. Every later release must read it.

use crate::records::number;
use bytes::Bytes;
use holdfast_fuse::keeper::channel::{Channel, Kind, Word};
use holdfast_notes::kinds::{self, ONLY};
use holdfast_notes::{Found, Notes};
use holdfast_proto::pb;
use holdfast_tests::fuzz::{Decoder, Law};
use rand::RngExt;
use rand::rngs::StdRng;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

/// Where the first log begins in the shared memory.
const LOG_AT: usize = 4096;

fn fill_session(notes: &Notes, n: u64) {
    let (small, key, bytes) = (n as u32 | 1, (n, 2), Bytes::from_static(b"bytes"));
    let time = Some(pb::TimeSpec { sec: 3, nsec: 4 });
    let opened = pb::OpenSessionReply { session: n, volume: 5, root: 6, read_only: true, path: "/d".into() };
    let (yes, list) = (true, vec![n, 7]);
    notes.edit(|edit| {
        edit.put(
            ONLY,
            &kinds::Connection { major: 7, minor: small, offered: n, agreed: 8, device_major: 9, device_minor: 10 },
        );
        edit.put(ONLY, &kinds::Volume { uuid: bytes, opened, root: n });
        edit.put(ONLY, &kinds::Session { id: n, key: 11 });
        edit.put(key, &kinds::Slot { seq: n, is_open: yes, request: 12, tag: 13 });
        edit.put(ONLY, &kinds::Owner { id: n });
        edit.put(key, &kinds::Step { step: pb::Step { time, ..Default::default() }, changed: list });
        edit.put(ONLY, &kinds::Losses { count: n });
        edit.put(key, &kinds::Lost {});
        edit.put(key, &kinds::Unstored {});
        edit.put(ONLY, &kinds::SliceIds { unused: n });
        edit.put(key, &kinds::File { is_dirty: yes, is_in_commit: yes, losses: n, errno: 5, is_untold: yes });
        edit.put(key, &kinds::Unsynced {});
    });
}

fn fill_handles(notes: &Notes, n: u64) {
    let (small, key, bytes, yes, list) = (n as u32 | 1, (n, 2), Bytes::from_static(b"bytes"), true, vec![n, 7]);
    notes.edit(|edit| {
        let (ino, uid, gid, losses, attached_session, parent) = (n, 14, 15, 16, 18, 19);
        let (writes, appends, bypasses_pages) = (yes, yes, yes);
        edit.put(
            key,
            &kinds::Handle {
                ino,
                uid,
                gid,
                writes,
                appends,
                bypasses_pages,
                attached_session,
                parent,
                syncs: false,
                reads: false,
            },
        );
        edit.put(key, &kinds::Dir { ino, keeps_atime: yes, losses });
        edit.put(key, &kinds::Internal { text: Some(bytes.clone()), own_uid: None });
        let (waits, flock) = (vec![20], Some(2));
        edit.put(key, &kinds::HeldLocks { handles: list, waits, flock, is_closed: yes, ..Default::default() });
        edit.put(key, &kinds::Delegation { delegation: pb::Delegation { since: n, locks: Vec::new() } });
        edit.put(key, &kinds::Orphan { is_limited: yes });
        edit.put(key, &kinds::Permit { is_source: yes, used_by: n });
        edit.put(ONLY, &kinds::Parcel { len: n, offset: 4096 });
        edit.put(key, &kinds::Answer { reply: Some(bytes) });
        edit.put(key, &kinds::Appended { len: n });
        edit.put(key, &kinds::Failed { errno: small });
        edit.put(key, &kinds::Tries { deaths: small, is_running: yes });
    });
}

fn fill_parcel(notes: &Notes, n: u64) {
    let (key, bytes, yes, list) = ((n, 2), Bytes::from_static(b"bytes"), true, vec![n, 7]);
    let (time, piece) = (Some(pb::TimeSpec { sec: 3, nsec: 4 }), pb::Piece { slice_id: n, ..Default::default() });
    notes.edit(|edit| {
        let (size, version, quota, creds) = (n, 21, 22, Some(pb::Creds { uid: 14, gid: 15, groups: Vec::new() }));
        let (kill_priv, has_staged, shown, atime, mtime, in_commit) = (yes, yes, time, time, time, list);
        edit.put(
            key,
            &kinds::DirtyFile {
                size,
                version,
                quota,
                kill_priv,
                has_staged,
                shown,
                creds,
                atime,
                mtime,
                in_commit,
                writers: Vec::new(),
                is_unshared: false,
                order: None,
            },
        );
        let blocks = vec![kinds::DirtyBlock {
            bytes: bytes.clone(),
            len: 23,
            crc32c: 24,
            is_open: yes,
            is_inline: yes,
            payload: 29,
        }];
        let (slice_id, chunk, chunk_offset, len, appended, sealed) = (n, 25, 26, 27, yes, yes);
        let (doubt, shared, late) = (Some(28), Some(piece), None);
        edit.put(
            key,
            &kinds::DirtySlice { slice_id, chunk, chunk_offset, len, appended, sealed, doubt, shared, blocks, late },
        );
        edit.put(key, &kinds::Block { len, bytes: bytes.clone(), tail: bytes.slice(1..), payload: 29 });
        edit.put((29, 0), &kinds::Payload { bytes: bytes.clone() });
        edit.put(key, &kinds::Request { bytes });
    });
}

/// One note of each kind, and no field with its default. All numbers follow from `n`.
fn filled(n: u64) -> Notes {
    let notes = Notes::create().expect("memory");
    [fill_session, fill_handles, fill_parcel].iter().for_each(|fill| fill(&notes, n));
    notes
}

/// The same with the kinds that came after the fixture.
fn filled_today(n: u64) -> Notes {
    let (notes, key, tail) = (filled(n), (n, 2), Bytes::from_static(b"sums"));
    let found = notes.read().expect("reads");
    let (file, slice) = (found.get(key).expect("a file"), found.get(key).expect("a slice"));
    let dirty = kinds::DirtyFile { writers: vec![33], is_unshared: true, ..Default::default() };
    let files = [("/key".to_owned(), n.to_string())].into();
    notes.edit(|edit| {
        edit.put(key, &dirty);
        edit.put(key, &kinds::KeptFile { file });
        edit.put(key, &kinds::KeptBlock { slice, block: Default::default(), is_stored: true, at: Some(n) });
        edit.put(key, &kinds::KeptUpload { at: n, len: 30, tail });
        edit.put(key, &kinds::SharedMemory {});
        edit.put(key, &kinds::Lmdb { ino: n, bytes: Bytes::from_static(b"data.mdb") });
        edit.put(key, &kinds::Late { version: n, since: Some(Default::default()) });
        let closing = Some(kinds::Closing { fh: n, owner: 31, exiting: Some(32) });
        let unlocking = Some(kinds::Unlocking { fh: n, op: Default::default() });
        edit.put(key, &kinds::Lowering { size: n });
        let block = kinds::BaseBlock { slice_id: n, index: 1, len: 2, crc32c: Some(3), offset: 1 };
        let base = kinds::PageBase { end: 3, version: n, block: Some(block), ..Default::default() };
        edit.put(key, &base);
        edit.put(key, &kinds::WrittenBack { base });
        edit.put(key, &kinds::WideDelegation { delegation: pb::Delegation { since: n, locks: Vec::new() } });
        edit.put(key, &kinds::Abandoned { ino: n, changes_inode: true, closing, unlocking });
        let logs = vec!["/log".into()];
        edit.put(ONLY, &kinds::Inputs { files, cache_dirs: vec![1], logs, ..Default::default() });
    });
    notes
}

#[test]
fn notes_of_a_mount() {
    let valid = |random: &mut StdRng| filled_today(number(random)).read().expect("reads").to_log();
    let read =
        |bytes: &[u8]| Ok(Found::parse(&Bytes::copy_from_slice(bytes)).map_err(|flaw| flaw.to_string())?.to_log());
    Decoder { name: "notes", law: Law::Normal, cases: 1000, valid: &valid, read: &read }.run();
}

#[test]
fn the_notes_of_version_1_are_read_and_mean_the_same() {
    let (path, today) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/notes-1"), filled(99));
    if !path.exists() {
        let mut bytes = vec![0; LOG_AT + today.read().expect("reads").to_log().len()];
        today.file().expect("a file").read_exact_at(&mut bytes, 0).expect("reads");
        std::fs::write(&path, bytes).expect("writes");
        panic!("{} was missing: commit it", path.display());
    }
    let file = Notes::create().expect("memory").file().expect("a file").try_clone().expect("copies");
    file.write_all_at(&std::fs::read(path).expect("reads"), 0).expect("writes");
    let fixture = Notes::open(file).expect("opens");
    let found = fixture.read().expect("reads");
    // Writing a note again drops its retired fields.
    found.all::<kinds::File>().for_each(|(key, note)| fixture.put(key, &note));
    found.all::<kinds::Handle>().for_each(|(key, note)| fixture.put(key, &note));
    assert_eq!(fixture.read(), today.read());
}

#[test]
fn words_of_a_keeper() {
    let sent = |word: Word| {
        let ((ours, mut theirs), mut bytes) = (UnixStream::pair().expect("a socket"), Vec::new());
        Channel(ours).say(word).expect("is sent");
        theirs.read_to_end(&mut bytes).expect("reads");
        bytes
    };
    let valid = |random: &mut StdRng| {
        let kind = Kind::try_from(random.random_range(1..20)).expect("a kind");
        sent(Word::new(kind).with_text(number(random).to_string()).with_args(&["/mnt".into(), "--writeback".into()]))
    };
    let read = |bytes: &[u8]| {
        let (ours, mut theirs) = UnixStream::pair().expect("a socket");
        theirs.write_all(bytes).map(|()| drop(theirs)).expect("fits");
        Channel(ours).hear().map(|(word, _)| sent(word)).map_err(|error| error.to_string())
    };
    Decoder { name: "keeper-word", law: Law::Normal, cases: 500, valid: &valid, read: &read }.run();
}
