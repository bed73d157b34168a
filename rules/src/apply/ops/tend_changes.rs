//! Tend changes: one step of the upkeep of a change log. The leader only names the volume.

use crate::apply::changes::log;
use crate::apply::context::{Context, Ruling};
use crate::store::{KvRead, keys, read, txn::Txn};
use holdfast_proto::pb;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::TendChangesOp) -> Ruling<pb::Empty> {
    if txn.get(&keys::settings(op.volume))?.is_some() {
        let settings = read::settings(txn, op.volume)?;
        // A volume that is being removed has no name any more.
        if read::volume_named(txn, &settings.name)? == Some(op.volume) {
            log::tend(txn, &settings, cx.now)?;
        }
    }
    Ok(pb::Empty {})
}
