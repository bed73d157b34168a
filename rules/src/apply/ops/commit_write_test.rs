//! Tests of commit_write.rs.

use crate::apply::test_fs::{TestFs, VOLUME};
use crate::apply::volumes::lasting;
use crate::store::records::Stamp;
use crate::store::{KvCommit, keys};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::{FsErrno, ROOT_INO, pb};

#[test]
fn a_commit_grows_the_file_and_moves_its_data_version() {
    let mut fs = TestFs::new();
    let before = fs.create("f", 0o600).expect("creates");
    let after = fs.write(before.ino, 100, 50).expect("writes");
    assert_eq!((after.size, after.data_version), (150, fs.log_index()));
    assert!(after.mtime > before.mtime && after.ctime == after.mtime);
    assert_eq!(fs.write(before.ino, 0, 10).map(|a| a.size), Ok(150));
    assert_eq!(fs.usage().used_bytes, 150);
    fs.check();
}

/// Commits a write of this time, and returns the mtime and the ctime.
fn write_at(fs: &mut TestFs, ino: u64, written: Stamp, is_seen: bool) -> [Stamp; 2] {
    let written = Some(written.into());
    let slices = vec![fs.slice(0, 10)];
    let found_version = fs.attr(ino).data_version;
    let op = pb::CommitWriteOp { ino, slices, written, found_version, is_seen: Some(is_seen), ..Default::default() };
    fs.mutate(op).expect("commits");
    let attr = fs.attr(ino);
    [attr.mtime, attr.ctime]
}

#[test]
fn the_ctime_is_that_of_the_commit_unless_a_program_has_seen_another() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    let first = fs.create("first", 0o600).expect("creates").mtime;
    let second = fs.create("second", 0o600).expect("creates").mtime;
    let changed = fs.chmod(ino, 0o644).expect("chmods").ctime;
    assert_eq!(write_at(&mut fs, ino, first, true), [first, changed]);
    let [mtime, ctime] = write_at(&mut fs, ino, second, false);
    assert!(mtime == second && ctime > changed);
    let [mtime, later] = write_at(&mut fs, ino, second, false);
    assert!(mtime == later && later > ctime, "new contents get a new mtime");
}

#[test]
fn two_commits_of_one_log_entry_have_different_versions() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    let next = fs.log_index() + 1;
    // As the first commit of the next entry leaves it.
    fs.edit_inode(ino, |inode| inode.data_version = next);
    let second = fs.write(ino, 0, 10).expect("writes");
    assert_eq!((fs.log_index(), second.data_version), (next, next + 1));
    assert_eq!(fs.write(ino, 0, 20).map(|attr| attr.data_version), Ok(next + 2));
}

#[test]
fn what_is_hidden_goes() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    fs.write(ino, 0, 100).expect("writes");
    fs.write(ino, 50, 100).expect("writes");
    fs.write(ino, 50, 100).expect("writes");
    let offsets: Vec<_> = fs.slices(ino).iter().map(|s| (s.chunk_offset, s.len)).collect();
    assert_eq!(offsets, [(0, 50), (50, 100)]);
    assert_eq!(fs.deleted_slices().len(), 1);
    fs.check();
}

#[test]
fn a_write_by_an_ordinary_user_takes_set_id_bits_away() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    fs.chmod(ino, 0o6777).expect("chmods");
    assert_eq!(fs.write(ino, 0, 1).map(|a| a.mode), Ok(0o6777));
    fs.become_user(9, 9);
    assert_eq!(fs.write(ino, 0, 1).map(|a| a.mode), Ok(0o777));
}

#[test]
fn slices_that_cannot_be_are_refused() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    let good = fs.slice(0, 10);
    let bad = [
        pb::Piece { len: 0, ..good.clone() },
        pb::Piece { chunk_offset: CHUNK_BYTES - 5, ..good.clone() },
        pb::Piece { slice_offset: 1, ..good.clone() },
        pb::Piece { block_crc32c: vec![], ..good.clone() },
        pb::Piece { slice_id: 0, ..good.clone() },
        pb::Piece { slice_id: good.slice_id + (1 << 32), ..good.clone() },
    ];
    for slice in bad {
        assert_eq!(fs.commit(ino, vec![slice]).map(|a| a.size), Err(FsErrno::Inval));
    }
    assert_eq!(fs.commit(ino, vec![good.clone(), good.clone()]).map(|a| a.size), Err(FsErrno::Inval));
    let far = pb::Piece { chunk: u32::MAX, ..good.clone() };
    assert_eq!(fs.commit(ino, vec![far]).map(|a| a.size), Err(FsErrno::FBig));
    assert_eq!(fs.commit(ROOT_INO, vec![good.clone()]).map(|a| a.size), Err(FsErrno::IsDir));
    assert_eq!(fs.commit(999, vec![good]).map(|a| a.size), Err(FsErrno::Stale));
    assert_eq!(fs.attr(ino).size, 0);
}

#[test]
fn small_slices_share_an_object_until_the_last_is_gone() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    let object = fs.slice(0, 30);
    let part = |slice_offset, chunk_offset| pb::Piece { slice_offset, chunk_offset, len: 10, ..object.clone() };
    // The third one hides the second.
    fs.commit(ino, vec![part(0, 500), part(10, 100), part(20, 100)]).expect("commits");
    fs.check();
    assert_eq!(
        fs.slices(ino).iter().map(|s| (s.chunk_offset, s.slice_offset)).collect::<Vec<_>>(),
        [(100, 20), (500, 0)]
    );
    fs.write(ino, 100, 10).expect("writes");
    assert_eq!(fs.deleted_slices().len(), 0);
    fs.write(ino, 500, 10).expect("writes");
    assert_eq!(fs.deleted_slices().len(), 1);
    fs.check();
    for wrong in [vec![part(0, 500), part(9, 100), part(19, 0)], vec![part(0, 500), part(10, 100)]] {
        assert_eq!(fs.commit(ino, wrong).map(|attr| attr.size), Err(FsErrno::Inval));
    }
}

#[test]
fn appended_slices_follow_the_end_also_over_the_border_of_a_chunk() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    let border = u64::from(CHUNK_BYTES);
    fs.truncate(ino, border - 4).expect("grows");
    let append = |fs: &mut TestFs, end: u64, slices| {
        let op = pb::CommitWriteOp { ino, slices, appended_at: Some(end), ..Default::default() };
        fs.mutate(op).map(|reply| reply.attr.expect("attr").size)
    };
    // Both clients knew the same end. The second slice crosses the border, in objects of two blocks.
    let slices = [fs.slice(100, 3), fs.slice(100, 5 << 20)];
    assert_eq!(append(&mut fs, 100, vec![slices[0].clone()]), Ok(border - 1));
    assert_eq!(append(&mut fs, 100, vec![slices[1].clone()]), Ok(border - 1 + (5 << 20)));
    let places: Vec<_> = fs.slices(ino).iter().map(|s| (s.chunk, s.chunk_offset, s.slice_offset, s.len)).collect();
    let last = CHUNK_BYTES - 1;
    assert_eq!(places, [(0, last - 3, 0, 3), (0, last, 0, 1), (1, 0, 1, (5 << 20) - 1)]);
    fs.check();
    // Somebody empties the file.
    fs.truncate(ino, 0).expect("shrinks");
    assert_eq!(fs.deleted_slices().len(), 2);
    let slice = fs.slice(border - 4, 4);
    assert_eq!(append(&mut fs, border - 4, vec![slice]), Ok(4));
    let slice = fs.slice(50, 4);
    assert_eq!(append(&mut fs, 60, vec![slice]), Err(FsErrno::Inval));
    fs.check();
}

#[test]
fn the_time_of_a_write_counts_unless_others_have_written_since() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    let mut commit = |found_version, sec| {
        let written = Some(pb::TimeSpec { sec, nsec: 5 });
        let slices = vec![fs.slice(0, 10)];
        let op = pb::CommitWriteOp { ino, slices, written, found_version, ..Default::default() };
        let attr = fs.mutate(op).expect("commits").attr.expect("attr");
        let seconds = |time: Option<pb::TimeSpec>| time.expect("has a time").sec;
        (seconds(attr.mtime), seconds(attr.ctime), 1_000 + fs.log_index() as i64, attr.data_version)
    };
    let (.., now, first) = commit(0, 5);
    let (mtime, ctime, _, second) = commit(first, now + 1);
    assert_eq!((mtime, ctime), (now + 1, now + 1));
    // The ctime never runs backwards.
    let (mtime, ctime, now, third) = commit(second, 7);
    assert_eq!((mtime, ctime), (7, now));
    let (mtime, _, now, _) = commit(second, now);
    assert_eq!(mtime, now, "another client wrote version {third}");
}

#[test]
fn an_announced_write_moves_only_the_times_and_only_forward() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o644).expect("creates").ino;
    let before = fs.getattr(ino).expect("is there");
    let written = before.ctime.map(|time| pb::TimeSpec { nsec: time.nsec + 1, ..time });
    let op = pb::CommitWriteOp { ino, written, found_version: before.data_version, ..Default::default() };
    fs.mutate(op.clone()).expect("announces");
    fs.mutate(pb::CommitWriteOp { written: before.ctime, ..op }).expect("is ignored");
    assert_eq!(fs.getattr(ino), Ok(pb::Attr { mtime: written, ctime: written, ..before }));
}

/// Appends ten bytes for a client that knows the file as `known`, and returns the new size.
fn append(fs: &mut TestFs, known: &pb::Attr, is_late: bool) -> Result<u64, FsErrno> {
    let op = pb::CommitWriteOp {
        ino: known.ino,
        slices: vec![fs.slice(known.size, 10)],
        appended_at: Some(known.size),
        found_version: known.data_version,
        is_late,
        ..Default::default()
    };
    fs.mutate(op).map(|reply| reply.attr.expect("attr").size)
}

#[test]
fn a_late_append_follows_other_appends_from_level_8_on() {
    for (level, size) in [(7, Err(FsErrno::Stale)), (8, Ok(30))] {
        let mut fs = TestFs::new();
        fs.set_level(level);
        let known = fs.create("f", 0o600).expect("creates");
        append(&mut fs, &known, false).expect("appends");
        fs.chmod(known.ino, 0o644).expect("chmods");
        append(&mut fs, &known, false).expect("appends");
        assert_eq!(append(&mut fs, &known, true), size);
        fs.check();
    }
}

#[test]
fn every_other_change_of_the_data_supersedes_a_late_append() {
    let changes: [fn(&mut TestFs, u64) -> bool; 6] = [
        |fs, ino| fs.truncate(ino, 0).is_ok(),
        |fs, ino| fs.truncate(ino, 10).is_ok(),
        |fs, ino| fs.write(ino, 0, 5).is_ok(),
        |fs, ino| fs.write(ino, 10, 5).is_ok(),
        |fs, ino| fs.fallocate(ino, 0, 100, 0).is_ok(),
        |fs, ino| fs.copy((ino, 0), (ino, 10), 5).is_ok(),
    ];
    for change in changes {
        let mut fs = TestFs::new();
        let before = fs.create("f", 0o600).expect("creates");
        append(&mut fs, &before, false).expect("appends");
        assert!(change(&mut fs, before.ino));
        assert_eq!(append(&mut fs, &before, true), Err(FsErrno::Stale));

        let after = fs.attr(before.ino);
        append(&mut fs, &after, false).expect("appends");
        assert_eq!(append(&mut fs, &before, true), Err(FsErrno::Stale));
        assert_eq!(append(&mut fs, &after, true), Ok(after.size + 20));
    }
}

#[test]
fn an_append_supersedes_a_late_write_in_place() {
    let mut fs = TestFs::new();
    let known = fs.create("f", 0o600).expect("creates");
    append(&mut fs, &known, false).expect("appends");
    let slices = vec![fs.slice(0, 10)];
    let found_version = known.data_version;
    let op = pb::CommitWriteOp { ino: known.ino, slices, found_version, is_late: true, ..Default::default() };
    assert_eq!(fs.mutate(op), Err(FsErrno::Stale));
}

#[test]
fn a_backup_has_an_appended_file_in_the_record_that_older_versions_read() {
    let mut fs = TestFs::new();
    let known = fs.create("f", 0o600).expect("creates");
    append(&mut fs, &known, false).expect("appends");
    let key = keys::inode(VOLUME, known.ino);
    let stored = fs.store().view(|view| view.get(&key)).expect("reads").expect("is there");
    let saved = lasting::strip(&key, &stored).expect("lasts");
    assert_eq!([stored[0], saved.value[0]], [2, 1]);
}
