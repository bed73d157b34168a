//! Remove snapshot: moves a snapshot into the workshop, where the leader sweeps it. So no name ever leads to a snapshot
//! that lacks a part.

use crate::apply::attributes::flags;
use crate::apply::changes;
use crate::apply::clone::workshop;
use crate::apply::context::{Context, Ruling};
use crate::apply::tree::{dir, removal};
use crate::store::txn::Txn;
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::RemoveSnapshotOp) -> Ruling<pb::RemovedReply> {
    let name = dir::name(&op.name)?;
    let mut parent = dir::load(txn, cx, op.parent)?;
    let top = dir::find_inode(txn, cx, &parent, &name)?;
    if !top.read_only || !top.is_dir() {
        return Err(FsErrno::Inval.into());
    }
    if !cx.is_owner(&top) {
        return Err(FsErrno::Perm.into());
    }
    flags::check_changes(&parent)?;
    dir::remove_entry(txn, cx, &mut parent, &name, &top);
    changes::of_name(txn, cx.volume, (parent.ino, name.as_bytes()), pb::ChangeKind::Removed, true, &top)?;
    workshop::put(txn, cx, top)?;
    removal::skip_trash(txn, cx, parent.ino)?;
    cx.changed_inode(&top);
    Ok(pb::RemovedReply { ino: top.ino, orphaned: false, attrs: vec![parent.to_attr()] })
}
