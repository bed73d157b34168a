//! The change log of a volume: how it begins, grows, is trimmed and ends. Each step is bounded.

use crate::apply::tree::trash;
use crate::store::change_record::{self, ChangeLog, Changes};
use crate::store::codec::Record;
use crate::store::keys::{self, Key, kind};
use crate::store::records::{Dentry, Stamp, marker};
use crate::store::{KvRead, StoreError, read, txn::Txn};
use holdfast_proto::limits::CHANGES_BYTES_DEFAULT;
use holdfast_proto::pb::{self, change_log::Phase};
use std::ops::ControlFlow;

/// Keys that one step writes.
const KEYS_MAX: usize = 2048;
/// Changes in one record. A reader decodes whole records.
const RECORD_CHANGES_MAX: usize = 256;
/// Size of a log while the disks are nearly full, bytes.
const TIGHT_BYTES: u64 = 1 << 20;

/// Whether operations must keep the NAMED keys up to date.
pub fn is_kept(view: &dyn KvRead, volume: u32) -> Result<bool, StoreError> {
    Ok(change_record::log(view, volume)?.is_some_and(|log| log.phase() != Phase::Wiping))
}

/// Adds the changes of a log entry.
pub fn append(
    txn: &mut Txn<'_>,
    volume: u32,
    now: Stamp,
    is_tight: bool,
    changes: Vec<pb::Change>,
) -> Result<(), StoreError> {
    let Some(mut log) = change_record::log(txn, volume)?.filter(|log| log.phase() == Phase::Recording) else {
        return Ok(());
    };
    let (mut changes, time, mut count) = (changes.into_iter().peekable(), Some(now.into()), 0);
    while changes.peek().is_some() {
        let record = pb::ChangeRecord { time, changes: changes.by_ref().take(RECORD_CHANGES_MAX).collect() };
        let number = log.last.unwrap_or_default().number + record.changes.len() as u64;
        let stored = Changes(record).encode();
        (log.last, log.bytes) = (Some(pb::ChangeCursor { number, time }), log.bytes + stored.len() as u64);
        txn.put_bytes(&keys::numbered(volume, kind::CHANGES, number), stored);
        count += 1;
    }
    let bytes_max = if is_tight { TIGHT_BYTES.min(log.bytes_max) } else { log.bytes_max };
    if log.bytes > bytes_max {
        // The new records may be much larger than the oldest ones.
        trim(txn, volume, &mut log, (bytes_max, i64::MIN), count * RECORD_CHANGES_MAX)?;
    }
    txn.put(&keys::change_log(volume), &ChangeLog(log));
    Ok(())
}

/// Deletes at most `count` records, as long as the log is too large or they are from before `oldest_sec`.
fn trim(
    txn: &mut Txn<'_>,
    volume: u32,
    log: &mut pb::ChangeLog,
    (bytes_max, oldest_sec): (u64, i64),
    count: usize,
) -> Result<(), StoreError> {
    let (mut ends, mut changes_count) = (Vec::new(), 0);
    change_record::each_from(txn, volume, log.first.unwrap_or_default().number + 1, |number, record, bytes| {
        let is_due = log.bytes > bytes_max || record.time.unwrap_or_default().sec < oldest_sec;
        if !is_due || ends.len() >= count || changes_count >= 8 * count {
            return ControlFlow::Break(());
        }
        log.first = Some(pb::ChangeCursor { number, time: record.time });
        log.bytes = log.bytes.saturating_sub(bytes as u64);
        changes_count += record.changes.len();
        ends.push(number);
        ControlFlow::Continue(())
    })?;
    ends.into_iter().for_each(|end| txn.delete(&keys::numbered(volume, kind::CHANGES, end)));
    Ok(())
}

/// Makes a log begin anew, because the volume has changed in a way that it cannot tell of.
pub fn restart(txn: &mut Txn<'_>, volume: u32) -> Result<(), StoreError> {
    if change_record::log(txn, volume)?.is_some() {
        txn.put(&keys::change_log(volume), &ChangeLog(pb::ChangeLog::default()));
    }
    Ok(())
}

fn bytes_max_of(settings: &pb::VolumeSettings) -> u64 {
    if settings.keep_changes_bytes == 0 { CHANGES_BYTES_DEFAULT } else { settings.keep_changes_bytes }
}

fn oldest_sec(keep_s: u64, now: Stamp) -> i64 {
    now.sec.saturating_sub_unsigned(keep_s)
}

/// Whether `tend` has something to do. Old changes go in batches, so they may stay a tenth longer.
pub(crate) fn needs_tending(view: &dyn KvRead, settings: &pb::VolumeSettings, now: Stamp) -> Result<bool, StoreError> {
    let keep_s = settings.keep_changes_s;
    let Some(log) = change_record::log(view, settings.id)? else { return Ok(keep_s > 0) };
    let mut is_due = log.phase() != Phase::Recording || log.bytes > log.bytes_max;
    change_record::each_from(view, settings.id, log.first.unwrap_or_default().number + 1, |_, record, _| {
        is_due |= record.time.unwrap_or_default().sec < oldest_sec(keep_s.saturating_add(keep_s / 10), now);
        ControlFlow::Break(())
    })?;
    Ok(is_due)
}

/// Brings the log one step nearer to what the settings ask for.
pub(crate) fn tend(txn: &mut Txn<'_>, settings: &pb::VolumeSettings, now: Stamp) -> Result<(), StoreError> {
    let (volume, is_wanted) = (settings.id, settings.keep_changes_s > 0);
    let mut log = match change_record::log(txn, volume)? {
        None if !is_wanted => return Ok(()),
        Some(log) if is_wanted || log.phase() == Phase::Wiping => log,
        _ => pb::ChangeLog::default(),
    };
    log.bytes_max = bytes_max_of(settings);
    if log.phase() == Phase::Wiping && wipe(txn, volume, &mut log)? {
        if !is_wanted {
            txn.delete(&keys::change_log(volume));
            return Ok(());
        }
        log.set_phase(Phase::Indexing);
    }
    if log.phase() == Phase::Indexing && index(txn, volume, &mut log)? {
        log.set_phase(Phase::Recording);
        log.first = Some(pb::ChangeCursor { number: 0, time: Some(now.into()) });
        log.last = log.first;
    }
    if log.phase() == Phase::Recording {
        let bounds = (log.bytes_max, oldest_sec(settings.keep_changes_s, now));
        trim(txn, volume, &mut log, bounds, KEYS_MAX)?;
    }
    txn.put(&keys::change_log(volume), &ChangeLog(log));
    Ok(())
}

/// The next pairs of a range, from `log.reached` on. That is empty again after the last ones.
fn next_pairs(
    txn: &Txn<'_>,
    [start, end]: [Key; 2],
    log: &mut pb::ChangeLog,
) -> Result<Vec<(Key, Vec<u8>)>, StoreError> {
    let reached = std::mem::take(&mut log.reached);
    let (start, mut pairs) = (if reached.is_empty() { start } else { Key::from_stored(&reached) }, Vec::new());
    read::scan(txn, &start, &end, |key, value| {
        if pairs.len() == KEYS_MAX {
            log.reached = key.to_vec().into();
            return Ok(ControlFlow::Break(()));
        }
        pairs.push((Key::from_stored(key), value.to_vec()));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(pairs)
}

/// True: nothing is left.
fn wipe(txn: &mut Txn<'_>, volume: u32, log: &mut pb::ChangeLog) -> Result<bool, StoreError> {
    let range = [keys::numbered(volume, kind::CHANGES, 0), keys::numbered(volume, kind::NAMED, u64::MAX)];
    next_pairs(txn, range, log)?.iter().for_each(|(key, _)| txn.delete(key));
    Ok(log.reached.is_empty())
}

/// True: all names have their key.
fn index(txn: &mut Txn<'_>, volume: u32, log: &mut pb::ChangeLog) -> Result<bool, StoreError> {
    let all = keys::all_dentries(volume);

    for (key, value) in next_pairs(txn, [all.clone(), all.end()], log)? {
        let entry = keys::parse_dentry(&key)?;
        if !trash::is_own(entry.parent) {
            txn.put_bytes(&keys::named(volume, Dentry::decode(&value)?.ino, entry.parent, entry.name), marker());
        }
    }
    Ok(log.reached.is_empty())
}
