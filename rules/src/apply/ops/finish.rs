//! Finish: tells the change log that writers have closed files. The files stay as they are.

use crate::apply::changes;
use crate::apply::context::{Context, Ruling, Stop};
use crate::store::{read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb::{self, ChangeKind};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::FinishOp) -> Ruling<pb::Empty> {
    // As a step, it has passed no other check.
    if op.files.len() > BACKGROUND_BATCH_MAX || !cx.supports(Feature::Changes) {
        return Err(Stop::Failed(pb::FailureCode::Malformed));
    }
    for closed in &op.files {
        if let Some(file) = read::inode(txn, cx.volume, closed.ino)?
            && file.is_regular()
            && file.data_version == closed.data_version
        {
            changes::of_inode(txn, cx.volume, ChangeKind::Finished, &file)?;
        }
    }
    Ok(pb::Empty {})
}
