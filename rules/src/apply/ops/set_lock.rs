//! Set lock: flock(2), F_SETLK and F_SETLKW: takes, changes or gives up a lock, or waits for one. Works on a held
//! orphan. A directory takes only locks of flock(2).
//!
//! Converting a lock of flock(2) gives it up first, as on Linux. So two holders that both convert cannot block each
//! other for ever. But another process may get the lock in between, and a failed conversion loses it.

use crate::apply::attributes::inode;
use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::{lapsed, lock};
use crate::apply::tree::trash;
use crate::store::lock_record::{Delegation, FileLocks, LockKind, Wait};
use crate::store::{read, txn::Txn};
use holdfast_proto::delegated_locks::DelegatedLocks;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{DELEGATED_LOCKS_MAX, LOCK_WAITS_FILE_MAX, LOCKS_FILE_MAX, LOCKS_SESSION_MAX};
use holdfast_proto::range_lock::{Held, Mode, Owner, Range};
use holdfast_proto::{FsErrno, pb};

/// Cutting a range out of the middle of another makes three of one.
const RANGES_ADDED_MAX: usize = 2;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::SetLockOp) -> Ruling<pb::SetLockReply> {
    let kind = match op.kind() {
        pb::LockKind::Flock => LockKind::Flock,
        pb::LockKind::Range => LockKind::Range,
        pb::LockKind::Unspecified => return Err(FsErrno::Inval.into()),
    };
    let range = match kind {
        LockKind::Flock => Range::ALL,
        LockKind::Range => lock::range(op.range.as_ref())?,
    };
    let inode = inode::load_to_read(txn, cx, op.ino)?;
    // The hours of the trash are deleted without a reclaim, which would leave their locks behind.
    let is_lockable_dir = inode.is_dir() && !trash::is_own(op.ino) && cx.supports(Feature::DirectoryLocks);
    let is_lockable = inode.is_regular() || (is_lockable_dir && kind == LockKind::Flock);
    if !is_lockable {
        return Err(FsErrno::Inval.into());
    }
    let owner = Owner { session: cx.session, number: op.owner };
    let before = read::locks(txn, cx.volume, op.ino)?;
    let mut after = before.clone();
    let granted = match lock::mode(op.mode())? {
        Some(_) if lock::recall(&mut cx.effects, &before, cx.session, op.ino, Some(op)) => {
            return Ok(pb::SetLockReply { recalls: true, ..Default::default() });
        }
        Some(mode) => {
            let wanted = Held { range, owner, mode, pid: op.pid };
            let wait = Wait { kind, wanted, number: op.wait, no_deadlock: op.no_deadlock };
            let mut granted = Vec::new();
            let taken = take(txn, cx.volume, &mut after, wait, &mut granted)?;
            cx.effects.granted = granted;
            taken
        }
        None => {
            after.of_mut(kind).unlock(owner, range);
            true
        }
    };
    let delegates = op.delegate && granted && lapsed::allows_delegation(txn, cx, op.ino, &after)?;
    let delegation = if delegates { delegate(&mut after, cx) } else { None };
    lock::save(txn, &mut cx.effects, cx.volume, op.ino, &before, after)?;
    Ok(pb::SetLockReply { granted, attr: Some(inode.to_attr()), delegation, recalls: false })
}

/// Leaves the file's locks to this session, if nobody else has or wants any. Tells it which ones it has.
fn delegate(locks: &mut FileLocks, cx: &Context<'_>) -> Option<pb::Delegation> {
    let is_alone = locks.waits.is_empty() && locks.held().all(|held| held.owner.session == cx.session);
    if !is_alone || locks.held().count() > DELEGATED_LOCKS_MAX {
        return None;
    }
    locks.delegation = Some(Delegation { session: cx.session, since: cx.log_index });
    let held = DelegatedLocks { flocks: locks.flocks.clone(), ranges: locks.ranges.clone() };
    Some(pb::Delegation { since: cx.log_index, locks: held.to_wire() })
}

/// Takes the lock, or adds a wait for it. True if the lock is held now.
fn take(txn: &Txn<'_>, volume: u32, locks: &mut FileLocks, wait: Wait, granted: &mut Vec<(u64, u64)>) -> Ruling<bool> {
    let Wait { kind, wanted, .. } = wait;
    let has_flock = if kind == LockKind::Flock { locks.flocks.mode_at(wanted.owner, 0) } else { None };
    if has_flock == Some(wanted.mode) {
        return Ok(true);
    }
    if has_flock.is_some() {
        locks.flocks.unlock(wanted.owner, Range::ALL);
    }
    if has_flock == Some(Mode::Shared) && wait.number != 0 {
        // The conversion waits behind those that have waited for the exclusive lock already.
        lock::grant(locks, granted);
    }
    let in_the_way: Vec<Owner> = locks.of(kind).in_the_way(&wanted).map(|held| held.owner).collect();
    if in_the_way.is_empty() {
        check_room(txn, volume, locks, wanted.owner)?;
        locks.of_mut(kind).lock(wanted);
        return Ok(true);
    }
    if wait.number == 0 {
        return if has_flock.is_some() { Ok(false) } else { Err(FsErrno::Again.into()) };
    }
    if locks.waits.iter().any(|other| other.number == wait.number && other.wanted.owner.session == wanted.owner.session)
    {
        return Ok(false);
    }
    if kind == LockKind::Range && !wait.no_deadlock && lock::is_deadlock(txn, volume, wanted.owner, in_the_way)? {
        return Err(FsErrno::Deadlk.into());
    }
    check_room(txn, volume, locks, wanted.owner)?;
    if locks.waits.len() >= LOCK_WAITS_FILE_MAX {
        return Err(FsErrno::NoLck.into());
    }
    locks.waits.push(wait);
    Ok(false)
}

fn check_room(txn: &Txn<'_>, volume: u32, locks: &FileLocks, owner: Owner) -> Ruling<()> {
    let count = read::lock_count(txn, volume, owner.session)?;
    let fits = locks.held().count() + RANGES_ADDED_MAX <= LOCKS_FILE_MAX
        && count + RANGES_ADDED_MAX as u64 <= LOCKS_SESSION_MAX;
    if fits { Ok(()) } else { Err(FsErrno::NoLck.into()) }
}

#[cfg(test)]
#[path = "set_lock_test.rs"]
mod tests;
