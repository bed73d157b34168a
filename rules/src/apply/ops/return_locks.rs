//! Return locks: a session that granted the locks of a file by itself tells the cluster which ones are held. From now
//! on the cluster decides.

use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::lock;
use crate::store::lock_record::Delegation;
use crate::store::{read, txn::Txn};
use holdfast_proto::delegated_locks::DelegatedLocks;
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ReturnLocksOp) -> Ruling<pb::Empty> {
    let returned = op.delegation.as_ref().ok_or(FsErrno::Inval)?;
    let held = DelegatedLocks::from_wire(cx.session, &returned.locks).ok_or(FsErrno::Inval)?;
    let before = read::locks(txn, cx.volume, op.ino)?;
    if before.delegation != Some(Delegation { session: cx.session, since: returned.since }) {
        return Ok(pb::Empty {});
    }
    let mut after = before.clone();
    after.delegation = None;
    if !op.unused {
        // Nobody else could get one meanwhile.
        (after.flocks, after.ranges) = (held.flocks, held.ranges);
    }
    lock::save(txn, &mut cx.effects, cx.volume, op.ino, &before, after)?;
    Ok(pb::Empty {})
}
