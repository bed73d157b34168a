//! Tests of give_way.rs and write_history.rs: a commit that comes late, beside the same changes in the right order.

use crate::apply::test_fs::{TestFs, VOLUME};
use crate::query::upkeep::garbage;
use crate::store::write_history_record::WriteHistory;
use crate::store::{KvCommit, keys, read};
use holdfast_proto::{FsErrno, pb, slice_id};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::ops::Range;

const PUNCH_HOLE: u32 = 3;

fn point(known: &pb::Attr) -> pb::OrderPoint {
    pb::OrderPoint { version: known.data_version, time: known.ctime, size: Some(known.size) }
}

fn late(known: &pb::Attr, slices: Vec<pb::Piece>) -> pb::CommitWriteOp {
    pb::CommitWriteOp { ino: known.ino, slices, late: Some(point(known)), ..Default::default() }
}

fn file_of(fs: &mut TestFs, name: &str, size: u32) -> pb::Attr {
    let ino = fs.create(name, 0o600).expect("creates").ino;
    fs.write(ino, 0, size).expect("writes");
    fs.getattr(ino).expect("is there")
}

/// The ranges of the file that show a slice.
fn shown(fs: &TestFs, ino: u64, slice: &pb::Piece) -> Vec<Range<u32>> {
    let own = fs.slices(ino).into_iter().filter(|piece| piece.slice_id == slice.slice_id);
    own.map(|piece| piece.chunk_offset..piece.chunk_offset + piece.len).collect()
}

fn history_len(fs: &TestFs, ino: u64) -> Option<usize> {
    let history = fs.store().view(|view| read::record::<WriteHistory>(view, &keys::write_history(VOLUME, ino)));
    history.expect("reads").map(|history| history.0.len())
}

#[test]
fn a_late_commit_shows_the_same_bytes_as_one_before_the_later_changes() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut fs = TestFs::new();
        let known = file_of(&mut fs, "late", 100);
        let ordered = file_of(&mut fs, "ordered", 100).ino;
        let offset = random.random_range(0..150);
        let len = random.random_range(1..100);
        let slice = fs.slice(offset, len);
        let twin = fs.slice(offset, len);
        fs.commit(ordered, vec![twin.clone()]).expect("commits");
        for _ in 0..random.random_range(0..6) {
            let kind = random.random_range(0..5);
            let offset = random.random_range(0..200);
            let len: u32 = random.random_range(1..40);
            for ino in [known.ino, ordered] {
                match kind {
                    0 => drop(fs.truncate(ino, offset).expect("truncates")),
                    1 => drop(fs.fallocate(ino, offset, len.into(), 0).expect("allocates")),
                    2 => drop(fs.fallocate(ino, offset, len.into(), PUNCH_HOLE).expect("punches")),
                    _ => drop(fs.write(ino, offset, len).expect("writes")),
                }
            }
        }
        fs.mutate(late(&known, vec![slice.clone()])).expect("commits");
        assert_eq!(shown(&fs, known.ino, &slice), shown(&fs, ordered, &twin), "seed {seed}");
        assert_eq!(fs.attr(known.ino).size, fs.attr(ordered).size, "seed {seed}");
        let is_deleted = |slice: &pb::Piece| fs.deleted_slices().contains(&slice.slice_id);
        assert_eq!(is_deleted(&slice), is_deleted(&twin), "seed {seed}");
        fs.check();
    }
}

#[test]
fn a_change_that_the_client_had_missed_before_its_write_does_not_count() {
    let mut fs = TestFs::new();
    let stale = file_of(&mut fs, "f", 100);
    fs.write(stale.ino, 10, 10).expect("writes");
    let ctime = fs.getattr(stale.ino).expect("is there").ctime;
    fs.write(stale.ino, 30, 10).expect("writes");
    let slice = fs.slice(0, 50);
    fs.mutate(late(&pb::Attr { ctime, ..stale }, vec![slice.clone()])).expect("commits");
    assert_eq!(shown(&fs, stale.ino, &slice), [0..30, 40..50]);
}

#[test]
fn late_data_in_two_commits_keeps_its_order() {
    let mut fs = TestFs::new();
    let known = file_of(&mut fs, "f", 100);
    let [first, second] = [100, 105].map(|offset| fs.slice(offset, 10));
    fs.mutate(late(&known, vec![first])).expect("commits");
    fs.mutate(late(&known, vec![second.clone()])).expect("commits");
    assert_eq!(shown(&fs, known.ino, &second), Vec::from_iter(Some(105..115)));
}

#[test]
fn a_late_append_gives_way_only_to_a_truncation_before_it() {
    type Change = fn(&mut TestFs, u64) -> bool;
    let changes: [(Change, u64); 4] = [
        (|fs, ino| fs.write(ino, 0, 200).is_ok(), 210),
        (|fs, ino| fs.fallocate(ino, 0, 300, 0).is_ok(), 310),
        (|fs, ino| fs.truncate(ino, 100).is_ok(), 100),
        (|fs, ino| fs.truncate(ino, 0).is_ok() && fs.write(ino, 0, 500).is_ok(), 500),
    ];
    for (change, size) in changes {
        let mut fs = TestFs::new();
        let known = file_of(&mut fs, "f", 100);
        assert!(change(&mut fs, known.ino));
        let slice = fs.slice(100, 10);
        fs.mutate(pb::CommitWriteOp { appended_at: Some(100), ..late(&known, vec![slice]) }).expect("commits");
        assert_eq!(fs.attr(known.ino).size, size);
        fs.check();
    }
}

#[test]
fn a_history_is_bounded_and_refuses_only_data_between_changes_that_it_has_joined() {
    let mut fs = TestFs::new();
    let known = file_of(&mut fs, "f", 1 << 20);
    fs.write(known.ino, 1 << 20, 10).expect("appends");
    assert_eq!(history_len(&fs, known.ino), None, "a file that only grows needs no record");
    let scattered: Vec<_> = (0..5000).map(|number| fs.slice(number * 20, 10)).collect();
    fs.commit_all(known.ino, &scattered);
    assert!(history_len(&fs, known.ino) <= Some(1024));
    let known = pb::Attr { data_version: known.data_version + 1, ..known };
    for (offset, result) in [(10, Err(FsErrno::Stale)), (4998 * 20 + 10, Ok(())), (500_000, Ok(()))] {
        let slice = fs.slice(offset, 10);
        assert_eq!(fs.mutate(late(&known, vec![slice])).map(drop), result, "{offset}");
    }

    fs.unlink("f").expect("removes");
    fs.hold(fs.log_index(), &[]);
    while fs.getattr(known.ino).is_ok() {
        fs.reclaim(&[known.ino]);
    }
    assert_eq!(history_len(&fs, known.ino), None);
}

#[test]
fn a_merged_commit_is_refused_only_for_changes_of_the_bytes_that_it_writes() {
    for (offset, result) in [(0, Err(FsErrno::Stale)), (20, Ok(())), (60, Ok(())), (100, Ok(()))] {
        let mut fs = TestFs::new();
        let known = file_of(&mut fs, "f", 100);
        fs.write(known.ino, offset, 10).expect("writes");
        let op = pb::CommitWriteOp {
            ino: known.ino,
            slices: vec![fs.slice(0, 50)],
            merged: vec![pb::ByteRange { start: 0, end: 50 }],
            spared: vec![pb::ByteRange { start: 20, end: 30 }],
            found_version: known.data_version,
            found_size: known.size,
            ..Default::default()
        };
        assert_eq!(fs.mutate(op.clone()).map(drop), result, "{offset}");
        assert!(result.is_err() || shown(&fs, known.ino, &op.slices[0]) == [0..20, 30..50]);
        fs.check();
    }
}

#[test]
fn a_page_gives_way_to_a_write_but_nobody_knows_which_bytes_of_a_page_were_written() {
    let page = |known: &pb::Attr, op| pb::CommitWriteOp {
        ino: known.ino,
        merged: vec![pb::ByteRange { start: 0, end: 50 }],
        found_version: known.data_version,
        found_size: known.size,
        ..op
    };
    let mut fs = TestFs::new();
    let known = file_of(&mut fs, "f", 100);
    fs.write(known.ino, 10, 10).expect("writes");
    let found = fs.getattr(known.ino).expect("is there");
    let slice = fs.slice(0, 50);
    fs.mutate(page(&found, late(&known, vec![slice.clone()]))).expect("commits");
    assert_eq!(shown(&fs, known.ino, &slice), [0..10, 20..50]);

    let known = fs.getattr(known.ino).expect("is there");
    let slices = vec![fs.slice(0, 50)];
    fs.mutate(page(&known, pb::CommitWriteOp { slices, ..Default::default() })).expect("commits");
    for (offset, result) in [(40, Err(FsErrno::Stale)), (50, Ok(()))] {
        let slice = fs.slice(offset, 4);
        assert_eq!(fs.mutate(late(&known, vec![slice])).map(drop), result, "{offset}");
    }
    fs.check();
}

#[test]
fn only_the_successor_of_a_timed_out_session_takes_its_slices_over_and_only_once() {
    for (timed_out, is_successor) in [(true, true), (true, false), (false, true)] {
        let mut fs = TestFs::new();
        let known = file_of(&mut fs, "f", 100);
        let slice = fs.slice(0, 10);
        let sessions = vec![slice_id::session(slice.slice_id)];
        fs.unsessioned(pb::ExpireSessionsOp { sessions, timed_out }).expect("ends");
        let garbage = fs.store().view(|view| garbage(view, VOLUME, &[slice.slice_id])).expect("reads");
        assert_eq!(garbage.is_empty(), timed_out);
        if !is_successor {
            fs.become_identity("client/other");
        }
        fs.open_session();

        let result = if timed_out && is_successor { Ok(()) } else { Err(FsErrno::XDev) };
        assert_eq!(fs.mutate(late(&known, vec![slice.clone()])).map(drop), result);
        assert_eq!(fs.mutate(late(&known, vec![slice])).map(drop), Err(FsErrno::XDev));
        fs.check();
    }
}
