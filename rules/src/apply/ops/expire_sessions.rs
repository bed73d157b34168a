//! Expire sessions: ends sessions whose timeout ran out. One step may not reach all of them; the leader then proposes
//! the rest again. Unknown sessions have ended already. It also sweeps lapsed slots, even if it names no session.

use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::{lapsed, lapsed_slots, lock, session};
use crate::store::{StoreError, read, txn::Txn};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::features::Feature;
use holdfast_proto::pb;

/// Why the cluster ends a session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Timeout,
    Eviction,
    /// Its client can send nothing any more, so it needs no slots.
    TokenEnd,
}

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ExpireSessionsOp) -> Ruling<pb::Empty> {
    end(txn, cx, &op.sessions, if op.timed_out { Cause::Timeout } else { Cause::Eviction })?;
    if cx.supports(Feature::LapsedSlots) {
        lapsed_slots::sweep(txn, cx.now.sec)?;
    }
    Ok(pb::Empty {})
}

pub fn end(txn: &mut Txn<'_>, cx: &mut Context<'_>, sessions: &[u64], cause: Cause) -> Result<(), StoreError> {
    // At least one, even if the rest of the entry has used up the work budget.
    cx.work.earn(1);
    for &id in sessions {
        if cx.work.left() == 0 {
            break;
        }
        let Some(record) = read::session(txn, id)? else { continue };
        cx.work.spend(1 + read::lock_count(txn, record.volume, id)? as usize);
        if cause == Cause::Timeout && cx.supports(Feature::LapsedLocks) {
            lapsed::remember(txn, cx, record.volume, id)?;
        }
        if bugs::planted(Bug::NoFencing) {
            lock::end_session(txn, &mut cx.effects, record.volume, id)?;
        } else if cause != Cause::TokenEnd && cx.supports(Feature::LapsedSlots) {
            lapsed_slots::end(txn, cx, id, &record, cause == Cause::Timeout)?;
        } else {
            session::end(txn, cx, id, &record)?;
        }
    }
    Ok(())
}
