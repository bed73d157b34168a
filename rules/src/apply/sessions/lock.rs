//! File locks: saving them with the keys by which a session's locks are found, granting waits, and finding deadlocks.
//!
//! A new request is granted if no *held* lock conflicts with it, even if others wait. Linux does the same. Otherwise
//! F_GETLK and F_SETLK would contradict each other, and the holder of one range could not lock another beside it. A
//! lock that is given up is granted to those that wait in the same log entry, in order of arrival.
//!
//! One record has all locks of a file, and the queue of requests that wait. Because waits are part of the state, a new
//! leader knows them, and deadlocks are found through several clients and files. The leader pushes a grant to its
//! client. The push may be lost with the connection, so a waiting client also asks on each new stream, and
//! periodically.

use super::lapsed;
use crate::apply::context::Ruling;
use crate::apply::outcome::Effects;
use crate::store::lock_record::{Delegation, FileLocks, LockCount, LockKind, Wait};
use crate::store::{KvRead, StoreError, keys, read, records, txn::Txn};
use holdfast_proto::limits::DEADLOCK_OWNERS_MAX;
use holdfast_proto::range_lock::{Mode, Owner, Range};
use holdfast_proto::{FsErrno, pb};
use std::collections::{BTreeMap, BTreeSet};

/// # Errors
/// EINVAL: not a range of bytes.
pub fn range(range: Option<&pb::LockRange>) -> Ruling<Range> {
    Ok(range.and_then(Range::from_wire).ok_or(FsErrno::Inval)?)
}

/// None means unlock.
///
/// # Errors
/// EINVAL.
pub fn mode(mode: pb::LockMode) -> Ruling<Option<Mode>> {
    match mode {
        pb::LockMode::Shared => Ok(Some(Mode::Shared)),
        pb::LockMode::Exclusive => Ok(Some(Mode::Exclusive)),
        pb::LockMode::Unlock => Ok(None),
        pb::LockMode::Unspecified => Err(FsErrno::Inval.into()),
    }
}

/// Grants the waits that nothing blocks any more, and saves what differs from `before`.
pub fn save(
    txn: &mut Txn<'_>,
    effects: &mut Effects,
    volume: u32,
    ino: u64,
    before: &FileLocks,
    mut after: FileLocks,
) -> Result<(), StoreError> {
    grant(&mut after, &mut effects.granted);
    if after == *before {
        return Ok(());
    }
    lapsed::follow(txn, volume, ino, &after)?;
    save_counts(txn, volume, ino, &counts(before), &counts(&after))?;
    let (waited, waiting) = (range_waiters(before), range_waiters(&after));
    for owner in waited.difference(&waiting) {
        txn.delete(&keys::lock_waiter(volume, owner.session, owner.number, ino));
    }
    for owner in waiting.difference(&waited) {
        txn.put_bytes(&keys::lock_waiter(volume, owner.session, owner.number, ino), records::marker());
    }
    if after.is_empty() {
        txn.delete(&keys::lock(volume, ino));
    } else {
        txn.put(&keys::lock(volume, ino), &after);
    }
    Ok(())
}

/// How many ranges each session holds or waits for. A delegation counts like a range.
pub fn counts(locks: &FileLocks) -> BTreeMap<u64, u64> {
    let mut counts = BTreeMap::new();
    let owners = locks.held().map(|held| held.owner).chain(locks.waits.iter().map(|wait| wait.wanted.owner));
    let sessions = owners.map(|owner| owner.session).chain(locks.delegation.map(|delegation| delegation.session));
    sessions.for_each(|session| *counts.entry(session).or_default() += 1);
    counts
}

/// Asks another session to return the delegation of the file, and tells it of the `request` for a lock. False: the
/// cluster decides, or this session itself.
pub fn recall(
    effects: &mut Effects,
    locks: &FileLocks,
    session: u64,
    ino: u64,
    request: Option<&pb::SetLockOp>,
) -> bool {
    let Some(Delegation { session, since }) = locks.delegated_from(session) else { return false };
    let wanted =
        request.map(|op| pb::DelegatedLock { kind: op.kind, mode: op.mode, range: op.range, owner: 0, pid: 0 });
    let waits = request.is_some_and(|op| op.wait != 0);
    effects.recalled_locks.push((session, pb::RecallLocks { ino, since, wanted, waits }));
    true
}

/// Owners that wait for a range and whose waits can be part of a deadlock.
pub(crate) fn range_waiters(locks: &FileLocks) -> BTreeSet<Owner> {
    locks.waits.iter().filter(|wait| may_deadlock(wait)).map(|wait| wait.wanted.owner).collect()
}

fn may_deadlock(wait: &Wait) -> bool {
    wait.kind == LockKind::Range && !wait.no_deadlock
}

fn save_counts(
    txn: &mut Txn<'_>,
    volume: u32,
    ino: u64,
    before: &BTreeMap<u64, u64>,
    after: &BTreeMap<u64, u64>,
) -> Result<(), StoreError> {
    let sessions: BTreeSet<u64> = before.keys().chain(after.keys()).copied().collect();
    for session in sessions {
        let (had, has) = (before.get(&session).copied(), after.get(&session).copied());
        if had == has {
            continue;
        }
        let (had, has) = (had.unwrap_or(0), has.unwrap_or(0));
        let total = (read::lock_count(txn, volume, session)? + has).saturating_sub(had);
        match total {
            0 => txn.delete(&keys::lock_count(volume, session)),
            total => txn.put(&keys::lock_count(volume, session), &LockCount(total)),
        }
        match (had, has) {
            (0, _) => txn.put_bytes(&keys::locked_file(volume, session, ino), records::marker()),
            (_, 0) => txn.delete(&keys::locked_file(volume, session, ino)),
            _ => {}
        }
    }
    Ok(())
}

/// Grants the waits that nothing blocks any more. Adds each to `granted`: the session, and its number of the wait.
pub fn grant(locks: &mut FileLocks, granted: &mut Vec<(u64, u64)>) {
    let mut at = 0;
    while let Some(wait) = locks.waits.get(at).copied() {
        if locks.of(wait.kind).in_the_way(&wait.wanted).next().is_some() {
            at += 1;
            continue;
        }
        locks.waits.remove(at);
        let gave_up = wait.wanted.mode == Mode::Shared && locks.of(wait.kind).has_exclusive(&wait.wanted);
        locks.of_mut(wait.kind).lock(wait.wanted);
        granted.push((wait.wanted.owner.session, wait.number));
        if gave_up {
            // An earlier wait may have been blocked only by the exclusive lock that this one replaced.
            at = 0;
        }
    }
}

/// Removes all locks and waits of a session, in all files.
pub fn end_session(txn: &mut Txn<'_>, effects: &mut Effects, volume: u32, session: u64) -> Result<(), StoreError> {
    for ino in read::last_numbers(txn, &keys::locked_files(volume, session))? {
        let before = read::locks(txn, volume, ino)?;
        let mut after = before.clone();
        after.drop_session(session);
        save(txn, effects, volume, ino, &before, after)?;
    }
    Ok(())
}

/// Removes all locks and waits of a file that is deleted.
pub(crate) fn end_file(txn: &mut Txn<'_>, volume: u32, ino: u64) -> Result<(), StoreError> {
    if read::lapsed(txn, volume, ino)?.is_some() {
        txn.delete(&keys::lapsed(volume, ino));
    }
    let before = read::locks(txn, volume, ino)?;
    save(txn, &mut Effects::default(), volume, ino, &before, FileLocks::default())
}

/// Whether one of `blockers` waits for `owner`, directly or through others.
pub(crate) fn is_deadlock(
    view: &dyn KvRead,
    volume: u32,
    owner: Owner,
    blockers: Vec<Owner>,
) -> Result<bool, StoreError> {
    let (mut seen, mut ahead) = (BTreeSet::new(), blockers);
    while let Some(next) = ahead.pop() {
        if next == owner {
            return Ok(true);
        }
        if !seen.insert(next) {
            continue;
        }
        if seen.len() > DEADLOCK_OWNERS_MAX {
            return Ok(false);
        }
        for ino in read::last_numbers(view, &keys::lock_waiters(volume, next.session, next.number))? {
            let locks = read::locks(view, volume, ino)?;
            for wait in locks.waits.iter().filter(|wait| wait.wanted.owner == next && may_deadlock(wait)) {
                ahead.extend(locks.ranges.in_the_way(&wait.wanted).map(|held| held.owner));
            }
        }
    }
    Ok(false)
}
