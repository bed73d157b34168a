//! Retake locks: a client gets all locks of a file back that have lapsed with its earlier session, or none (EAGAIN).

use crate::apply::attributes::inode;
use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::{lapsed, lock};
use crate::apply::tree::trash;
use crate::store::lock_record::{FileLocks, LockKind};
use crate::store::{read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{LOCKS_FILE_MAX, LOCKS_SESSION_MAX};
use holdfast_proto::range_lock::{Held, Mode, Owner};
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::RetakeLocksOp) -> Ruling<pb::Empty> {
    let inode = inode::load_to_read(txn, cx, op.ino)?;
    let before = read::locks(txn, cx.volume, op.ino)?;
    if cx.supports(Feature::LapsedDelegations) && is_repeated(&before, cx.session, op)? {
        return Ok(pb::Empty {});
    }
    // Another lock file may have taken its name.
    let is_removed = inode.is_orphan() || trash::is_own(inode.parent);
    let mut record = read::lapsed(txn, cx.volume, op.ino)?.filter(|_| !is_removed).ok_or(FsErrno::Again)?;
    if before.held().count() + op.locks.len() > LOCKS_FILE_MAX
        || read::lock_count(txn, cx.volume, cx.session)? + op.locks.len() as u64 > LOCKS_SESSION_MAX
    {
        return Err(FsErrno::NoLck.into());
    }
    let (mut after, mut wanted) = (before.clone(), FileLocks::default());
    for asked in &op.locks {
        let (kind, held) = decode(asked, cx.session)?;
        if after.of(kind).in_the_way(&held).next().is_some() {
            return Err(FsErrno::Again.into());
        }
        after.of_mut(kind).lock(held);
        wanted.of_mut(kind).lock(held);
    }
    if !lapsed::covers(&record.locks, op.session, &wanted) {
        return Err(FsErrno::Again.into());
    }
    lapsed::forget(&mut record.locks, op.session);
    lapsed::save(txn, cx.volume, op.ino, &record);
    lock::save(txn, &mut cx.effects, cx.volume, op.ino, &before, after)?;
    Ok(pb::Empty {})
}

/// Whether the session has these locks already: the reply to its first request has timed out.
fn is_repeated(live: &FileLocks, session: u64, op: &pb::RetakeLocksOp) -> Ruling<bool> {
    if op.locks.is_empty() || op.locks.len() > LOCKS_FILE_MAX {
        return Ok(false);
    }
    let mut wanted = FileLocks::default();
    for asked in &op.locks {
        let (kind, held) = decode(asked, session)?;
        wanted.of_mut(kind).lock(held);
    }
    Ok(lapsed::has_all(live, session, &wanted))
}

fn decode(asked: &pb::DelegatedLock, session: u64) -> Ruling<(LockKind, Held)> {
    let kind = if asked.kind() == pb::LockKind::Flock { LockKind::Flock } else { LockKind::Range };
    let range = lock::range(asked.range.as_ref())?;
    let mode = Mode::from_wire(asked.mode()).ok_or(FsErrno::Inval)?;
    Ok((kind, Held { range, owner: Owner { session, number: asked.owner }, mode, pid: asked.pid }))
}
