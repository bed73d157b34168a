//! Seize: an owner has not returned a directory in time. All its directories are taken. What its mount has done in them
//! and not sent yet is lost.

use crate::apply::context::{Context, Ruling};
use crate::apply::writeback::owner;
use crate::store::txn::Txn;
use holdfast_proto::pb;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::SeizeOp) -> Ruling<pb::Empty> {
    owner::seize(txn, &mut cx.effects, op.owner)?;
    Ok(pb::Empty {})
}
