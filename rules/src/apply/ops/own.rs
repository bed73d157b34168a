//! Own: a session gets a directory, and may work ahead of the cluster in it. The leases of others end with this change.

use crate::apply::attributes::inode;
use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::tree::{dir, trash};
use crate::apply::writeback::owner;
use crate::store::codec::Record;
use crate::store::txn::Txn;
use holdfast_proto::FsErrno;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, FailureCode};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::OwnOp) -> Ruling<pb::OwnReply> {
    if !cx.supports(Feature::Owners) {
        return Err(Stop::Failed(FailureCode::Malformed));
    }
    let mut dir = dir::load(txn, cx, op.ino)?;
    trash::check_adds_to(&dir)?;
    // `owner::in_the_way` looks after the operation, when the directory would have its new owner. It turns this refusal
    // into a wait for the present one.
    if cx.supports(Feature::OwnersWait) && !owner::of_others(txn, cx.volume, cx.session, &[op.ino])?.is_empty() {
        return Err(FsErrno::Busy.into());
    }
    let owner = owner::begin(txn, cx)?;
    dir.owner = owner.id;
    inode::save(txn, cx, &dir);
    let allowance = Some(owner::save(txn, cx, owner, &[dir.quota])?);
    Ok(pb::OwnReply { owner: owner.id, since: owner.since, allowance, inode: dir.encode() })
}
