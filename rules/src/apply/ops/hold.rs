//! Hold: a session says which orphans it has open, of all that there are up to the log index `through_index`.

use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::sessions::reach::Reach;
use crate::apply::sessions::session;
use crate::store::{keys, read, txn::Txn};
use holdfast_proto::pb;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::HoldOp) -> Ruling<pb::Empty> {
    // A client cannot answer for a log index that does not exist yet.
    if op.through_index > cx.log_index {
        return Err(Stop::Failed(pb::FailureCode::Malformed));
    }
    let Some(mut record) = read::session(txn, cx.session)? else {
        return Err(Stop::Failed(pb::FailureCode::SessionLost));
    };
    let mut held = Vec::with_capacity(op.inos.len());
    let mut reach = Reach::of((cx.session, &record));
    for &ino in &op.inos {
        // Only an orphan needs a hold. An inode that is gone was open nowhere when it was deleted.
        let is_orphan = read::inode(txn, cx.volume, ino)?.is_some_and(|inode| inode.is_orphan());
        if is_orphan && reach.has(txn, ino, &mut cx.work.budget)? {
            held.push(ino);
        }
    }

    for ino in held {
        session::add_hold(txn, cx.volume, cx.session, ino);
    }
    if op.through_index > record.watermark {
        record.watermark = op.through_index;
        txn.put(&keys::session(cx.session), &record);
    }
    Ok(pb::Empty {})
}
