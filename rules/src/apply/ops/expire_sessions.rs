//! Expire sessions: ends sessions whose timeout ran out. One step may not reach all of them; the leader then proposes
//! the rest again. Unknown sessions have ended already.

use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::{lapsed, lock, session};
use crate::store::{read, txn::Txn};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::features::Feature;
use holdfast_proto::pb;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ExpireSessionsOp) -> Ruling<pb::Empty> {
    // At least one, even if the rest of the entry has used up the work budget.
    cx.work.earn(1);
    for &id in &op.sessions {
        if cx.work.left() == 0 {
            break;
        }
        if let Some(record) = read::session(txn, id)? {
            cx.work.spend(1 + read::lock_count(txn, record.volume, id)? as usize);
            if op.timed_out && cx.supports(Feature::LapsedLocks) {
                lapsed::remember(txn, cx, record.volume, id)?;
            }
            match bugs::planted(Bug::NoFencing) {
                true => lock::end_session(txn, &mut cx.effects, record.volume, id)?,
                false => session::end(txn, cx, id, &record)?,
            }
        }
    }
    Ok(pb::Empty {})
}
