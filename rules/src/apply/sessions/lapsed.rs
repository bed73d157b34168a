//! The locks of sessions that have timed out. They are in nobody's way. Their clients get them back, unless another
//! lock has conflicted with one of them since.
//!
//! The cluster does not know which locks a session held under a delegation. So it records what others lock afterwards,
//! and compares that with the locks that the client asks for.
//!
//! A client cannot simply reclaim a lock that is free: another holder may have come and gone. So each file has one
//! record of such locks. A conflicting lock ends them, and so does the end of the file. A new delegation would hide
//! conflicts, so the file gets none while such locks are left, for at most an hour.
//!
//! The record of a delegation collects up to 256 ranges. A write lock of the bytes that the cluster last knew as locked
//! ends the record at once: the new writer of a database should not be slow for an hour.

use crate::apply::context::Context;
use crate::store::lock_record::{FileLocks, Lapsed, LockKind};
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::LOCKS_FILE_MAX;
use holdfast_proto::range_lock::{Held, Mode, Owner, RangeLocks};
use std::collections::BTreeSet;

/// A delegation hides later locks from the cluster, so it ends all lapsed ones. For so long, none is given.
const UNDELEGATED_SEC: i64 = 3600;
const KINDS: [LockKind; 2] = [LockKind::Flock, LockKind::Range];
/// No session has this number. Beside a lapsed delegation, it owns all ranges that others have locked since.
const OTHERS: u64 = 0;
/// With more of those ranges, the delegation is forgotten.
const OTHERS_RANGES_MAX: usize = 256;

/// Call it before the session ends.
pub fn remember(txn: &mut Txn<'_>, cx: &Context<'_>, volume: u32, session: u64) -> Result<(), StoreError> {
    for ino in read::last_numbers(txn, &keys::locked_files(volume, session))? {
        let live = read::locks(txn, volume, ino)?;
        let earlier = read::lapsed(txn, volume, ino)?.map(|lapsed| lapsed.locks);
        let mut locks = earlier.filter(|locks| locks.held().count() < LOCKS_FILE_MAX).unwrap_or_default();
        for kind in KINDS {
            let own = live.of(kind).as_slice().iter().filter(|held| held.owner.session == session);
            own.for_each(|held| locks.of_mut(kind).lock(*held));
        }
        let earlier_delegation = locks.delegation.filter(|_| cx.supports(Feature::LapsedDelegations));
        locks.delegation = live.delegation.filter(|delegation| delegation.session == session).or(earlier_delegation);
        save(txn, volume, ino, &Lapsed { at_sec: cx.now.sec, locks });
    }
    Ok(())
}

/// The file has these locks now.
pub fn follow(txn: &mut Txn<'_>, volume: u32, ino: u64, live: &FileLocks) -> Result<(), StoreError> {
    if live.is_empty() {
        return Ok(());
    }
    let Some(before) = read::lapsed(txn, volume, ino)? else { return Ok(()) };
    let locks = surviving(&before.locks, live, read::level(txn)?);
    if locks != before.locks {
        save(txn, volume, ino, &Lapsed { at_sec: before.at_sec, locks });
    }
    Ok(())
}

/// What is left of the lapsed locks once the file has the `live` ones.
fn surviving(lapsed: &FileLocks, live: &FileLocks, level: u32) -> FileLocks {
    let mut overtaken = BTreeSet::from([OTHERS]);
    for kind in KINDS {
        let is_taken = |held| live.delegation.is_some() || live.of(kind).in_the_way(held).next().is_some();
        let taken = lapsed.of(kind).as_slice().iter().filter(|held| is_taken(held));
        overtaken.extend(taken.map(|held| held.owner.session));
    }
    let mut left = lapsed.clone();
    left.delegation = None;
    overtaken.into_iter().for_each(|session| left.drop_session(session));
    if Feature::LapsedDelegations.is_at(level) && keeps_delegation(lapsed, live) {
        left.delegation = lapsed.delegation;
        for kind in KINDS {
            for held in of_session(lapsed.of(kind), OTHERS).chain(live.of(kind).as_slice()) {
                // One owner for each mode, so that a later read lock does not replace a write lock.
                let owner = Owner { session: OTHERS, number: u64::from(held.mode == Mode::Exclusive) };
                left.of_mut(kind).lock(Held { owner, pid: 0, ..*held });
            }
        }
    }
    left
}

/// A write lock of bytes that the session is known to have locked ends its delegation. That is the usual failover, and
/// the new writer needs a delegation of its own to be fast.
fn keeps_delegation(lapsed: &FileLocks, live: &FileLocks) -> bool {
    let Some(delegation) = lapsed.delegation else { return false };
    let ranges_count = lapsed.held().filter(|held| held.owner.session == OTHERS).count() + live.held().count();
    if live.delegation.is_some() || ranges_count > OTHERS_RANGES_MAX {
        return false;
    }
    let knows_none = lapsed.held().all(|held| held.owner.session != delegation.session);
    let has_new_writer = |kind| {
        let mut writers = live.of(kind).as_slice().iter().filter(|held| held.mode == Mode::Exclusive);
        writers
            .any(|writer| knows_none || of_session(lapsed.of(kind), delegation.session).any(|own| own.excludes(writer)))
    };
    !KINDS.into_iter().any(has_new_writer)
}

fn of_session(locks: &RangeLocks, session: u64) -> impl Iterator<Item = &Held> {
    locks.as_slice().iter().filter(move |held| held.owner.session == session)
}

pub(crate) fn allows_delegation(
    txn: &Txn<'_>,
    cx: &Context<'_>,
    ino: u64,
    live: &FileLocks,
) -> Result<bool, StoreError> {
    let Some(Lapsed { at_sec, locks }) = read::lapsed(txn, cx.volume, ino)? else { return Ok(true) };
    if cx.now.sec.saturating_sub(at_sec) >= UNDELEGATED_SEC {
        return Ok(true);
    }
    if cx.supports(Feature::LapsedDelegations) {
        return Ok(surviving(&locks, live, cx.level).is_empty());
    }
    let is_taken = |kind| locks.of(kind).as_slice().iter().any(|held| live.of(kind).in_the_way(held).next().is_some());
    Ok(KINDS.into_iter().any(is_taken))
}

/// Whether a session had all of `wanted`, and nobody else since. With a delegation, it may have had any.
pub fn covers(lapsed: &FileLocks, session: u64, wanted: &FileLocks) -> bool {
    let has_conflict =
        |kind| of_session(lapsed.of(kind), OTHERS).any(|other| wanted.of(kind).in_the_way(other).next().is_some());
    match lapsed.delegation {
        Some(delegation) if delegation.session == session => !KINDS.into_iter().any(has_conflict),
        _ => has_all(lapsed, session, wanted),
    }
}

/// Whether each of the `wanted` locks lies within one that the session has among `locks`.
pub fn has_all(locks: &FileLocks, session: u64, wanted: &FileLocks) -> bool {
    let has = |kind, wanted: &Held| {
        let own = of_session(locks.of(kind), session).filter(|held| session != OTHERS && held.mode >= wanted.mode);
        own.map(|held| held.range).any(|range| range.first <= wanted.range.first && wanted.range.last <= range.last)
    };
    KINDS.into_iter().all(|kind| wanted.of(kind).as_slice().iter().all(|wanted| has(kind, wanted)))
}

/// Removes the lapsed locks of a session whose client has them again.
pub fn forget(lapsed: &mut FileLocks, session: u64) {
    if session != OTHERS {
        lapsed.drop_session(session);
    }
    if lapsed.delegation.is_none() {
        lapsed.drop_session(OTHERS);
    }
}

pub fn save(txn: &mut Txn<'_>, volume: u32, ino: u64, lapsed: &Lapsed) {
    match lapsed.locks.is_empty() {
        true => txn.delete(&keys::lapsed(volume, ino)),
        false => txn.put(&keys::lapsed(volume, ino), lapsed),
    }
}
