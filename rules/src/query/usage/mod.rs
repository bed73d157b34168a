//! Usage: what takes the space of a volume. It reads all inodes, pieces and deleted slices once, and its memory does
//! not grow with them. Each read may see a later state.

mod directories;
mod sums;
#[cfg(test)]
mod usage_test;

use super::deleted_slices;
use crate::apply::invariants::sorter::{Scratch, Sorter};
use crate::apply::tree::{home, trash};
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::records::Deleted;
use crate::store::{KvRead, StoreError, custody_record, keys, read};
use directories::Directories;
use holdfast_proto::account::Account;
use holdfast_proto::{ROOT_INO, pb, slice_id};
use std::ops::ControlFlow;
use sums::{Largest, Sizes, Sums};

/// For `UsageReport.write_origin`.
const RECENT_S: i64 = 86_400;

/// A slice that several parts share counts for the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Live,
    Trash,
    Snapshots,
    /// It has no name.
    Garbage,
}

impl Part {
    fn of(inode: &Inode) -> Part {
        if inode.is_orphan() {
            Part::Garbage
        } else if trash::is_hour(inode.parent) {
            Part::Trash
        } else if inode.read_only {
            Part::Snapshots
        } else {
            Part::Live
        }
    }
}

/// Indexed by `Part`.
type Parts = [pb::UsagePart; Part::Garbage as usize + 1];

/// `count`: entries of each list. `now`: seconds since 1970.
///
/// # Errors
/// Storage or the scratch space failed, or a record does not decode.
pub fn measure(
    view: &dyn KvRead,
    scratch: &dyn Scratch,
    volume: u32,
    count: usize,
    now: i64,
) -> Result<pb::UsageReport, StoreError> {
    let mut report = pb::UsageReport { time: now, ..Default::default() };
    let mut parts = Parts::default();
    let sums = count_inodes(view, scratch, volume, now, &mut parts)?;
    let mut directories = Directories::new(view, volume, scratch);
    let mut users = Largest::new(count);
    let mut groups = Largest::new(count);
    sums.each(|number, sizes| {
        match Account::of(number) {
            Some(Account::User(uid)) => users.offer(uid.into(), sizes),
            Some(Account::Group(gid)) => groups.offer(gid.into(), sizes),
            None => directories.add(number, sizes)?,
        }
        Ok(())
    })?;
    directories.finish(count, &mut report)?;
    let shares = |largest: Largest| largest.sorted().into_iter().map(|(id, sizes)| sizes.share(id, String::new()));
    report.users = shares(users).collect();
    report.groups = shares(groups).collect();

    count_slices(view, scratch, volume, &mut parts)?;
    let [live, trash, snapshots, garbage] = parts;
    report.live = Some(live);
    report.trash = Some(trash);
    report.snapshots = Some(snapshots);
    report.garbage_bytes = garbage.stored_bytes;
    count_deleted(view, volume, &mut report)?;
    Ok(report)
}

/// Returns the sums by directory, and by the number of each account.
fn count_inodes<'a>(
    view: &dyn KvRead,
    scratch: &'a dyn Scratch,
    volume: u32,
    now: i64,
    parts: &mut Parts,
) -> Result<Sums<'a>, StoreError> {
    let mut sums = Sums::new(scratch);
    let prefix = keys::inodes(volume);
    read::scan(view, &prefix, &prefix.end(), |key, value| {
        let inode = Inode::from_stored(keys::parse_number(key)?, value)?;
        let bytes = inode.charge_bytes();
        let part = Part::of(&inode);
        let written = if inode.mtime.sec > now - RECENT_S { bytes } else { 0 };
        let sizes = match part {
            _ if inode.ino == ROOT_INO || trash::is_own(inode.ino) => return Ok(ControlFlow::Continue(())),
            Part::Live => Sizes { live: bytes, written, live_inodes: 1, ..Sizes::default() },
            Part::Trash => Sizes { trash: bytes, ..Sizes::default() },
            Part::Snapshots => Sizes { snapshots: bytes, ..Sizes::default() },
            Part::Garbage => return Ok(ControlFlow::Continue(())),
        };
        let part = &mut parts[part as usize];
        part.inodes += 1;
        part.size_bytes = part.size_bytes.saturating_add(bytes);
        // A file with names in several directories counts in one of them.
        let dir = match home::last(&inode) {
            0 => read::homes(view, volume, inode.ino, 1)?.first().map_or(ROOT_INO, |(dir, _)| *dir),
            dir => dir,
        };
        for number in [dir, Account::User(inode.uid).number(), Account::Group(inode.gid).number()] {
            sums.add(number, sizes)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(sums)
}

/// A slice counts in full, because all its objects stay while a file shows any of its bytes.
fn count_slices(view: &dyn KvRead, scratch: &dyn Scratch, volume: u32, parts: &mut Parts) -> Result<(), StoreError> {
    let mut sorter = Sorter::new(scratch);
    let mut file = (0, Part::Garbage);
    let prefix = keys::all_slices(volume);
    read::scan(view, &prefix, &prefix.end(), |key, value| {
        let piece = SlicePiece::decode(value)?;
        if piece.has_objects() {
            let ino = keys::parse_slice(key)?.ino;
            if file.0 != ino {
                file = (ino, read::inode(view, volume, ino)?.map_or(Part::Garbage, |inode| Part::of(&inode)));
            }
            sorter.push([piece.slice_id, file.1 as u64, piece.slice_len.into()])?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    let mut sorted = sorter.sorted()?;
    let mut last_id = None;
    while let Some([id, part, len]) = sorted.pop()? {
        if last_id.replace(id) != Some(id)
            && let Some(part) = parts.get_mut(part as usize)
        {
            part.stored_bytes += len;
        }
    }
    Ok(())
}

fn count_deleted(view: &dyn KvRead, volume: u32, report: &mut pb::UsageReport) -> Result<(), StoreError> {
    let custody = custody_record::of(view, volume)?;
    let needed_after = deleted_slices::needed_after(view, volume, &custody)?;
    let prefix = keys::all_deleted(volume);
    read::scan(view, &prefix, &prefix.end(), |key, value| {
        let deleted = Deleted::decode(value)?;
        let is_inherited = slice_id::session(keys::parse_number(key)?) < custody.first_session;
        let is_kept = deleted.index > needed_after || is_inherited;
        let sum = if is_kept { &mut report.history_bytes } else { &mut report.garbage_bytes };
        *sum += u64::from(deleted.slice_len);
        Ok(ControlFlow::Continue(()))
    })
}
