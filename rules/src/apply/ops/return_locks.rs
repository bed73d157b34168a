//! Return locks: a session that granted the locks of a file by itself tells the cluster which ones are held. From now
//! on the cluster decides.

use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::lock;
use crate::store::lock_record::Delegation;
use crate::store::{read, txn::Txn};
use holdfast_proto::delegated_locks::DelegatedLocks;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{DELEGATED_LOCKS_MAX, LOCKS_SESSION_MAX, WIDE_LOCKS_MAX};
use holdfast_proto::{FsErrno, pb};

/// No session that keeps the limits gets more ranges, even if it returns the most delegations that it can have.
const RETURNED_MAX: u64 = LOCKS_SESSION_MAX * DELEGATED_LOCKS_MAX as u64 + WIDE_LOCKS_MAX as u64;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ReturnLocksOp) -> Ruling<pb::Empty> {
    let returned = op.delegation.as_ref().ok_or(FsErrno::Inval)?;
    let held = if returned.locks.len() > DELEGATED_LOCKS_MAX && cx.supports(Feature::WideDelegations) {
        if read::lock_count(txn, cx.volume, cx.session)? + returned.locks.len() as u64 > RETURNED_MAX {
            return Err(FsErrno::NoLck.into());
        }
        DelegatedLocks::from_wide_wire(cx.session, &returned.locks)
    } else {
        DelegatedLocks::from_wire(cx.session, &returned.locks)
    };
    let held = held.ok_or(FsErrno::Inval)?;
    let before = read::locks(txn, cx.volume, op.ino)?;
    if before.delegation != Some(Delegation { session: cx.session, since: returned.since }) {
        return Ok(pb::Empty {});
    }
    let mut after = before.clone();
    after.delegation = None;
    if !op.unused {
        // Nobody else could get one meanwhile.
        (after.flocks, after.ranges) = (held.flocks, held.ranges);
    }
    lock::save(txn, &mut cx.effects, cx.volume, op.ino, &before, after)?;
    Ok(pb::Empty {})
}
