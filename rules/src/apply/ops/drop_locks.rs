//! Drop locks: on close(2), removes all locks that some owners hold on a file. Their waits stay, as whoever waits still
//! has the file open.
//!
//! If another session has the delegation, this one has no locks here, and only asks for its return.

use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::lock;
use crate::apply::sessions::reach::Reach;
use crate::store::{read, txn::Txn};
use holdfast_proto::pb;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::DropLocksOp) -> Ruling<pb::Empty> {
    let before = read::locks(txn, cx.volume, op.ino)?;
    if before.delegated_from(cx.session).is_some() {
        // A session may give up locks outside its grant, but it may not disturb others there.
        if let Some(session) = read::session(txn, cx.session)?
            && Reach::of((cx.session, &session)).has(txn, op.ino, &mut cx.work.budget)?
        {
            lock::recall(&mut cx.effects, &before, cx.session, op.ino, None);
        }
        return Ok(pb::Empty {});
    }
    let mut after = before.clone();
    let session = cx.session;
    let gone = |owner: holdfast_proto::range_lock::Owner| owner.session == session && op.owners.contains(&owner.number);
    after.flocks.drop_owners(gone);
    after.ranges.drop_owners(gone);
    lock::save(txn, &mut cx.effects, cx.volume, op.ino, &before, after)?;
    Ok(pb::Empty {})
}
