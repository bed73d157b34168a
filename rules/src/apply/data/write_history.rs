//! Records which ranges of a file have changed, and finds the changes after a point in its history.
//!
//! Invariant: each change of a file's bytes lies within a recorded change whose version and time are not earlier.
//!
//! Most files are written once, from the first byte to the last. They have no record: their inode implies one change.
//! A record is bounded, so old changes are joined into coarse ones.

use crate::apply::context::Context;
use crate::store::inode_record::Inode;
use crate::store::records::Stamp;
use crate::store::write_history_record::{Change, Precision, WriteHistory};
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::pb;
use std::ops::Range;

/// A longer history is thinned.
const CHANGES_MAX: usize = 1024;
/// So many of the newest changes stay as they are when a history is thinned.
const KEPT_EXACT: usize = 512;
/// The older ones are joined until so many are left, if their ages allow it.
const KEPT_COARSE: usize = 128;

/// The ranges that a write has replaced.
pub struct Written {
    /// A program has written each byte of these.
    pub exact: Vec<Range<u64>>,
    /// It has changed some bytes of these, and nobody knows which.
    pub coarse: Vec<Range<u64>>,
}

impl From<Option<Range<u64>>> for Written {
    fn from(range: Option<Range<u64>>) -> Written {
        Written { exact: Vec::from_iter(range), coarse: Vec::new() }
    }
}

/// What an operation has done to the bytes of a file.
pub enum Write {
    /// These ranges have new bytes.
    Ranges(Written),
    /// The same for data that is ordered at an earlier time.
    Late(Written, Stamp),
    /// A fallocate has zeroed this range. None: it has only made the file longer, which changes no byte.
    Zeros(Option<Range<u64>>),
    /// The file was truncated or extended to this size.
    Truncation(u64),
}

/// The one change of a file without a record.
fn implied_by(inode: &Inode) -> WriteHistory {
    let range = 0..inode.size;
    let growth = Change { range, version: inode.data_version, time: inode.ctime, precision: Precision::Growth };
    WriteHistory(if inode.size == 0 { Vec::new() } else { vec![growth] })
}

/// Adds a write to the history of a file. `before`: the inode as the operation has found it. `version`: its new one.
pub fn record(
    txn: &mut Txn<'_>,
    cx: &Context<'_>,
    before: &Inode,
    version: u64,
    write: Write,
) -> Result<(), StoreError> {
    if !cx.supports(Feature::WriteHistory) || cx.rehearses() {
        return Ok(());
    }
    let key = keys::write_history(cx.volume, before.ino);
    let stored: Option<WriteHistory> = read::record(txn, &key)?;
    let (written, time, may_grow) = match write {
        Write::Ranges(written) => (written, cx.now, true),
        Write::Late(written, time) => (written, time.min(cx.now), false),
        Write::Zeros(range) => (range.into(), cx.now, false),
        Write::Truncation(size) => (Some(size..u64::MAX).into(), cx.now, false),
    };
    let ranges = joined(written.exact);
    let is_growth = may_grow && written.coarse.is_empty() && matches!(&ranges[..], [only] if only.start == before.size);
    if is_growth && stored.is_none() {
        return Ok(());
    }
    let WriteHistory(mut changes) = stored.unwrap_or_else(|| implied_by(before));
    let precision = if is_growth { Precision::Growth } else { Precision::Exact };
    for range in ranges {
        push(&mut changes, Change { range, version, time, precision });
    }
    for range in written.coarse {
        push(&mut changes, Change { range, version, time, precision: Precision::Coarse });
    }
    if changes.len() > CHANGES_MAX {
        thin(&mut changes, cx.now);
    }
    txn.put(&key, &WriteHistory(changes));
    Ok(())
}

/// Sorts ranges, and joins those that touch.
fn joined(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let touches = next.start <= last.end;
        if touches {
            last.end = last.end.max(next.end);
        }
        touches
    });
    ranges
}

fn push(changes: &mut Vec<Change>, mut new: Change) {
    changes.retain(|old| !hides(&new, old));
    let is_continued = |last: &mut Change| {
        last.precision == Precision::Growth && new.precision == Precision::Growth && last.range.end == new.range.start
    };
    if let Some(last) = changes.pop_if(is_continued) {
        new.range.start = last.range.start;
    }
    changes.push(new);
}

/// Whether `old` tells nothing that `new` does not tell.
fn hides(new: &Change, old: &Change) -> bool {
    let covers = new.range.start <= old.range.start && old.range.end <= new.range.end;
    let are_coarse = new.precision == Precision::Coarse && old.precision == Precision::Coarse;
    covers && (new.precision == Precision::Exact || are_coarse) && new.time >= old.time
}

/// Joins old changes with their nearest neighbours in the file. Only changes whose ages differ by less than a factor of
/// two are joined, so an old change never looks recent. Growth stays apart, because it often spans the whole file.
fn thin(changes: &mut Vec<Change>, now: Stamp) {
    let newest = changes.split_off(changes.len() - KEPT_EXACT);
    let age = |change: &Change| now.sec.saturating_sub(change.time.sec).checked_ilog2();
    let class = |change: &Change| (change.is_truncation(), change.precision == Precision::Growth, age(change));
    changes.sort_by_key(|change| (class(change), change.range.start));
    let gap = |last: &Change, next: &Change| {
        (class(last) == class(next)).then(|| next.range.start.saturating_sub(last.range.end))
    };
    let mut gaps: Vec<u64> = changes.windows(2).filter_map(|pair| gap(&pair[0], &pair[1])).collect();
    gaps.sort_unstable();
    gaps.truncate(changes.len().saturating_sub(KEPT_COARSE));
    let gap_max = gaps.last().copied().unwrap_or(0);
    changes.dedup_by(|next, last| {
        let is_near = gap(last, next).is_some_and(|gap| gap <= gap_max);
        if is_near {
            last.range.end = last.range.end.max(next.range.end);
            last.version = last.version.max(next.version);
            last.time = last.time.max(next.time);
            last.precision = Precision::Coarse;
        }
        is_near
    });
    changes.sort_by_key(|change| change.version);
    changes.extend(newest);
}

/// The changes of a file after a point. Growth is cut to the bytes that were added since.
pub fn changes_after(
    view: &dyn KvRead,
    cx: &Context<'_>,
    inode: &Inode,
    point: &pb::OrderPoint,
) -> Result<Vec<Change>, StoreError> {
    if inode.data_version == point.version {
        return Ok(Vec::new());
    }
    if cx.rehearses() {
        return Err(StoreError::Unknown(inode.ino));
    }
    let stored = read::record(view, &keys::write_history(cx.volume, inode.ino))?;
    let WriteHistory(mut changes) = stored.unwrap_or_else(|| implied_by(inode));
    changes.retain(|change| change.version > point.version);
    // After a truncation, the file may have grown over bytes that it had before.
    if !changes.iter().any(Change::is_truncation) {
        for growth in changes.iter_mut().filter(|change| change.precision == Precision::Growth) {
            growth.range.start = growth.range.start.max(point.size.unwrap_or(0));
        }
    }
    let time = point.time.map(Stamp::from);
    changes.retain(|change| !change.range.is_empty() && Some(change.time) > time);
    Ok(changes)
}
