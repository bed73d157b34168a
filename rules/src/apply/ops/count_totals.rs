//! Count totals: a volume whose directories have no totals yet counts some more of its inodes.

use crate::apply::context::{Context, Ruling};
use crate::apply::totals::count;
use crate::store::txn::Txn;
use holdfast_proto::pb;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::CountTotalsOp) -> Ruling<pb::Empty> {
    cx.volume = op.volume;
    count::step(txn, cx)?;
    Ok(pb::Empty {})
}
