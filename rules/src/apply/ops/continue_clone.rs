//! Continue clone: does one bounded step. A step that is refused on its way is taken back.

use crate::apply::clone::{self, copy, survey};
use crate::apply::context::{Context, Ruling};
use crate::store::txn::Txn;
use holdfast_proto::pb;

/// Work that each step may do in any case. All clones in a log entry share the rest of its budget.
const WORK_MIN: usize = 64;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ContinueCloneOp) -> Ruling<pb::CloneReply> {
    let mut job = clone::load(txn, cx, op.id)?;
    if !clone::progress(&job).is_whole {
        cx.work.earn(WORK_MIN);
        txn.begin();
        let done = if job.surveys { survey::step(txn, cx, &mut job) } else { copy::step(txn, cx, &mut job) };
        done.inspect_err(|_| txn.rollback())?;
        txn.keep();
        clone::save(txn, cx, &job)?;
    }
    Ok(clone::progress(&job))
}
