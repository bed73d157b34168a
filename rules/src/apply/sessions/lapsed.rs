//! The locks of sessions that have timed out. They are in nobody's way. Their clients get them back, unless another
//! lock has conflicted with one of them since.

use crate::apply::context::Context;
use crate::store::lock_record::{FileLocks, Lapsed, LockKind};
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::limits::LOCKS_FILE_MAX;
use holdfast_proto::range_lock::RangeLocks;
use std::collections::BTreeSet;

/// A delegation hides later locks from the cluster, so it ends all lapsed ones. For so long, none is given.
const UNDELEGATED_SEC: i64 = 3600;
const KINDS: [LockKind; 2] = [LockKind::Flock, LockKind::Range];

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
        locks.delegation = live.delegation.filter(|delegation| delegation.session == session);
        save(txn, (volume, ino), &Lapsed { at_sec: cx.now.sec, locks });
    }
    Ok(())
}

/// The file has these locks now.
pub fn follow(txn: &mut Txn<'_>, (volume, ino): (u32, u64), live: &FileLocks) -> Result<(), StoreError> {
    if live.is_empty() {
        return Ok(());
    }
    let Some(before) = read::lapsed(txn, volume, ino)? else { return Ok(()) };
    let mut overtaken = BTreeSet::new();
    for kind in KINDS {
        let is_taken = |held| live.delegation.is_some() || live.of(kind).in_the_way(held).next().is_some();
        let taken = before.locks.of(kind).as_slice().iter().filter(|held| is_taken(held));
        overtaken.extend(taken.map(|held| held.owner.session));
    }
    let mut after = before.clone();
    after.locks.delegation = None;
    overtaken.into_iter().for_each(|session| after.locks.drop_session(session));
    if after != before {
        save(txn, (volume, ino), &after);
    }
    Ok(())
}

pub fn allows_delegation(txn: &Txn<'_>, cx: &Context<'_>, ino: u64, live: &FileLocks) -> Result<bool, StoreError> {
    let Some(Lapsed { at_sec, locks }) = read::lapsed(txn, cx.volume, ino)? else { return Ok(true) };
    let is_taken = |kind| locks.of(kind).as_slice().iter().any(|held| live.of(kind).in_the_way(held).next().is_some());
    Ok(KINDS.into_iter().any(is_taken) || cx.now.sec.saturating_sub(at_sec) >= UNDELEGATED_SEC)
}

/// Whether a session had all of `wanted`, and nobody else since. With a delegation, it may have had any.
pub fn covers(lapsed: &FileLocks, session: u64, wanted: &FileLocks) -> bool {
    let has_all = |had: &RangeLocks, wanted: &RangeLocks| {
        wanted.as_slice().iter().all(|wanted| {
            let own = had.as_slice().iter().filter(|held| held.owner.session == session && held.mode >= wanted.mode);
            own.map(|held| held.range).any(|range| range.first <= wanted.range.first && wanted.range.last <= range.last)
        })
    };
    lapsed.delegation.is_some_and(|delegation| delegation.session == session)
        || KINDS.into_iter().all(|kind| has_all(lapsed.of(kind), wanted.of(kind)))
}

pub fn save(txn: &mut Txn<'_>, (volume, ino): (u32, u64), lapsed: &Lapsed) {
    match lapsed.locks.is_empty() {
        true => txn.delete(&keys::lapsed(volume, ino)),
        false => txn.put(&keys::lapsed(volume, ino), lapsed),
    }
}
