//! Cancel clone: gives a clone up. The leader sweeps what it has copied.

use crate::apply::clone;
use crate::apply::context::{Context, Ruling};
use crate::store::txn::Txn;
use holdfast_proto::pb;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::CancelCloneOp) -> Ruling<pb::Empty> {
    let job = clone::load(txn, cx, op.id)?;
    clone::end(txn, cx.volume, |other| other.id == job.id)?;
    Ok(pb::Empty {})
}
