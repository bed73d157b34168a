//! Count quotas: new quotas of users and groups count some more of the inodes that were there before them.

use crate::apply::context::{Context, Ruling};
use crate::apply::quotas::account;
use crate::store::txn::Txn;
use holdfast_proto::pb;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::CountQuotasOp) -> Ruling<pb::Empty> {
    cx.volume = op.volume;
    account::count_more(txn, cx, &op.numbers)?;
    Ok(pb::Empty {})
}
