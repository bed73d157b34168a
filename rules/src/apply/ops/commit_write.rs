//! Commit write: makes slices part of a file, once all their blocks are durable in the object store. Small slices may
//! bring their bytes with them instead. This also works on a held orphan, whose writers have it open.
//!
//! A slice id is committed only once. The slice then has one piece, and more where it is copied or cut (slices.rs).
//! Small slices may share an object: then one commit names all pieces of it.

use crate::apply::attributes::{flags, inode};
use crate::apply::changes;
use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::data::chunk::Chunk;
use crate::apply::data::slices::{self, end_of};
use crate::apply::data::truncate;
use crate::apply::quotas::quota;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::records::{SliceRefs, Stamp, Usage};
use crate::store::{keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{CHUNK_BYTES, FILE_BYTES_MAX, INLINE_VOLUME_BYTES_MAX};
use holdfast_proto::{FsErrno, pb, slice_id};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// How far the time of a write may be ahead of the cluster's clock.
const AHEAD_MAX_SEC: i64 = 1;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::CommitWriteOp) -> Ruling<pb::EntryReply> {
    if op.slices.len() > cx.rules.commit_slices_max {
        return Err(Stop::Failed(pb::FailureCode::TooLarge));
    }
    let mut inode = inode::load_file(txn, cx, op.ino)?;
    if op.is_late && cx.supports(Feature::AcceptedWrites) && op.found_version != inode.data_version {
        return Err(FsErrno::Stale.into());
    }
    let mut usage = read::usage(txn, cx.volume)?;
    check_slices(&usage, cx.session, &op.slices)?;
    let slices = &*placed(cx, &inode, op, usage.block_bytes)?;
    slices.iter().try_for_each(|slice| flags::check_writes(&inode, end_of(slice) - u64::from(slice.len)))?;
    let new_size = slices.iter().map(end_of).fold(inode.size, u64::max);
    if new_size > FILE_BYTES_MAX {
        return Err(FsErrno::FBig.into());
    }
    truncate::check_grows(txn, cx, &inode, new_size)?;
    if !is_accepted(cx, op) || usage.used_bytes.checked_add(new_size).is_none() {
        quota::check_size(txn, cx, &usage, &inode, new_size)?;
    }
    check_inline(cx, &usage, op)?;
    cx.orders.require(slices.len())?;
    if slices.is_empty() {
        announce(txn, cx, &mut inode, op)?;
        return Ok(pb::EntryReply { attr: Some(inode.to_attr()), ..Default::default() });
    }

    let before = usage;
    quota::count_size(txn, cx, &mut usage, &inode, new_size)?;
    let block_bytes = usage.block_bytes;
    // Counted first, because a later slice of this commit may hide an earlier one.
    for group in slices.chunk_by(are_of_one_object).filter(|group| group.len() > 1) {
        txn.put(&keys::slice_refs(cx.volume, group[0].slice_id), &SliceRefs(group.len() as u64));
    }
    for slice in slices {
        let chunk = Chunk { volume: cx.volume, ino: op.ino, number: slice.chunk, block_bytes };
        let (piece, end) = (SlicePiece::from_wire(slice), end_of(slice));
        let is_behind = end - u64::from(slice.len) >= inode.size;
        match is_behind {
            true => chunk.append(txn, cx, &mut usage, piece)?,
            false => chunk.lay(txn, cx, &mut usage, piece)?,
        }
        inode.size = inode.size.max(end);
    }
    let found_version = inode.data_version;
    let times = times_of_write(cx, &inode, op);
    inode.data_version = cx.version_after(found_version);
    inode::note_write(txn, cx, &mut inode, op.kill_priv)?;
    if let Some(WriteTimes { mtime, ctime }) = times {
        inode.mtime = mtime;
        inode.ctime = ctime;
    }
    inode::save(txn, cx, &inode);
    changes::of_inode(txn, cx.volume, pb::ChangeKind::Written, &inode)?;
    if usage != before {
        txn.put(&keys::usage(cx.volume), &usage);
    }
    Ok(pb::EntryReply { attr: Some(inode.to_attr()), found_version, ..Default::default() })
}

struct WriteTimes {
    mtime: Stamp,
    ctime: Stamp,
}

/// The times of a file after the commit. None: both are the time of the commit.
fn times_of_write(cx: &Context<'_>, before: &Inode, op: &pb::CommitWriteOp) -> Option<WriteTimes> {
    let mtime = written_at(cx, before.data_version, op)?;
    let ctime = match op.is_seen.filter(|_| cx.supports_requested(Feature::CommitCtimes)) {
        Some(true) => mtime.max(before.ctime),
        // Somebody has touched the file since the write. An mtime behind the ctime was set to the future.
        Some(false) if mtime <= before.mtime.min(before.ctime) => return None,
        // Incremental backups take a file whose ctime is later than their last run.
        Some(false) => mtime.max(cx.now),
        None if mtime >= before.ctime => mtime,
        None => cx.now,
    };
    Some(WriteTimes { mtime, ctime })
}

/// Shows the time of a write whose data comes later. It never replaces the times of a newer change.
fn announce(txn: &mut Txn<'_>, cx: &mut Context<'_>, inode: &mut Inode, op: &pb::CommitWriteOp) -> Ruling<()> {
    let Some(written) = written_at(cx, inode.data_version, op) else { return Ok(()) };
    if cx.supports_requested(Feature::AnnouncedWrites) && written > inode.ctime && !flags::is_frozen(inode) {
        inode.mtime = written;
        inode.ctime = written;
        inode::save(txn, cx, inode);
        changes::of_inode(txn, cx.volume, pb::ChangeKind::Written, inode)?;
    }
    Ok(())
}

/// Clients keep to the limits by themselves before they accept a write (client/vfs/src/room.rs).
pub(in crate::apply) fn is_accepted(cx: &Context<'_>, op: &pb::CommitWriteOp) -> bool {
    op.is_accepted && cx.supports(Feature::AcceptedWrites)
}

/// Where the slices go. Appended ones (O_APPEND) follow the end of the file. If that is not where the client knew it,
/// they move, and one that crosses the border of a chunk becomes two.
fn placed<'a>(
    cx: &Context<'_>,
    inode: &Inode,
    op: &'a pb::CommitWriteOp,
    block_bytes: u32,
) -> Ruling<Cow<'a, [pb::Piece]>> {
    // Older versions do not know this field, and leave slices where they are.
    let Some(end) = op.appended_at.filter(|end| cx.supports(Feature::MovedAppends) && *end != inode.size) else {
        return Ok(Cow::Borrowed(&op.slices));
    };
    let mut moved = Vec::with_capacity(op.slices.len() + 1);
    for slice in &op.slices {
        let behind = end_of(slice).checked_sub(u64::from(slice.len)).and_then(|start| start.checked_sub(end));
        let start = inode.size + behind.ok_or(FsErrno::Inval)?;
        if start + u64::from(slice.len) > FILE_BYTES_MAX {
            return Err(FsErrno::FBig.into());
        }
        let (chunk, chunk_offset) = slices::locate(start);
        let whole = SlicePiece { chunk_offset, ..SlicePiece::from_wire(slice) };
        let here = (CHUNK_BYTES - chunk_offset).min(slice.len);
        if here == slice.len {
            moved.push(whole.into_wire(chunk));
            continue;
        }
        let rest = whole.part(CHUNK_BYTES..chunk_offset + slice.len, block_bytes);
        moved.push(whole.part(chunk_offset..CHUNK_BYTES, block_bytes).into_wire(chunk));
        moved.push(SlicePiece { chunk_offset: 0, ..rest }.into_wire(chunk + 1));
    }
    Ok(Cow::Owned(moved))
}

/// The time of the write, if the client names it, and nobody else has changed the data since.
fn written_at(cx: &Context<'_>, found_version: u64, op: &pb::CommitWriteOp) -> Option<Stamp> {
    // Older versions do not know this field, and stamp each commit.
    let written =
        op.written.filter(|time| cx.supports(Feature::WriteTimes) && time.nsec < 1_000_000_000).map(Stamp::from)?;
    // The clock of a new leader may be behind that of the last one by this much.
    let latest = Stamp { sec: cx.now.sec.saturating_add(AHEAD_MAX_SEC), ..cx.now };
    (found_version == op.found_version && written <= latest).then_some(written)
}

/// EINVAL for invalid slices: outside of their chunk or of their own data, without their checksums, named twice, only a
/// part of their object, or numbered by another session (the upper half of a slice id). So nobody can commit what an
/// ended session left behind.
fn check_slices(usage: &Usage, session: u64, slices: &[pb::Piece]) -> Ruling<()> {
    let is_sound = |slice: &pb::Piece| {
        let hole = slice.slice_id == 0;
        let blocks_count = slice.slice_len.div_ceil(usage.block_bytes.max(1)) as usize;
        slices::is_within_bounds(slice)
            && (!hole || slice.slice_len == 0)
            && slice.block_crc32c.len() == blocks_count
            && (hole || slice_id::session(slice.slice_id) == session)
            && (slice.slice_offset == 0 || blocks_count == 1)
    };
    let mut ids = BTreeSet::new();
    let mut is_whole_and_new = |group: &[pb::Piece]| {
        let pb::Piece { slice_id, slice_len, .. } = group[0];
        let bytes: u64 = group.iter().map(|slice| u64::from(slice.len)).sum();
        slice_id == 0 || ((slice_len == 0 || bytes == u64::from(slice_len)) && ids.insert(slice_id))
    };
    let are_sound = slices.iter().all(is_sound) && slices.chunk_by(share_object).all(&mut is_whole_and_new);
    if are_sound { Ok(()) } else { Err(FsErrno::Inval.into()) }
}

/// Whether `next` is a later part of the same object.
fn share_object(slice: &pb::Piece, next: &pb::Piece) -> bool {
    slice.slice_len > 0
        && (slice.slice_id, slice.slice_len) == (next.slice_id, next.slice_len)
        && slice.block_crc32c == next.block_crc32c
        && slice.slice_offset + slice.len <= next.slice_offset
}

/// The same for slices that were checked, and perhaps parted since.
fn are_of_one_object(slice: &pb::Piece, next: &pb::Piece) -> bool {
    slice.slice_len > 0 && slice.slice_id == next.slice_id
}

/// ENOBUFS where the volume has no room for these inline slices.
fn check_inline(cx: &Context<'_>, usage: &Usage, op: &pb::CommitWriteOp) -> Ruling<()> {
    let bytes: u64 = op.slices.iter().map(|slice| slice.data.len() as u64).sum();
    let has_room = bytes <= u64::from(usage.inline_max)
        && usage.inline_bytes + bytes <= INLINE_VOLUME_BYTES_MAX
        && !(cx.tight && is_accepted(cx, op));
    if bytes == 0 || has_room || cx.is_answered() { Ok(()) } else { Err(FsErrno::NoBufs.into()) }
}

#[cfg(test)]
mod tests {
    use crate::apply::test_fs::TestFs;
    use crate::store::records::Stamp;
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
        let op =
            pb::CommitWriteOp { ino, slices, written, found_version, is_seen: Some(is_seen), ..Default::default() };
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
}
