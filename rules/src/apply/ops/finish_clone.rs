//! Finish clone: moves a whole clone from the workshop to its name.

use crate::apply::attributes::inode;
use crate::apply::changes;
use crate::apply::clone::{self, workshop};
use crate::apply::context::{Context, Ruling};
use crate::apply::tree::dir;
use crate::store::txn::Txn;
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::FinishCloneOp) -> Ruling<pb::EntryReply> {
    let (job, name) = (clone::load(txn, cx, op.id)?, dir::name(&op.name)?);
    if !clone::progress(&job).is_whole || job.parent != op.parent {
        return Err(FsErrno::Inval.into());
    }
    let (mut parent, mut top) = (dir::load(txn, cx, op.parent)?, inode::load_to_read(txn, cx, job.id)?);
    dir::check_free(txn, cx, &parent, &name, top.kind)?;
    if parent.quota != job.quota {
        return Err(FsErrno::Stale.into());
    }
    clone::end(txn, cx.volume, |other| other.id == job.id)?;
    workshop::take(txn, cx.volume, &workshop::key_of(cx.volume, top.ino), top.kind)?;
    (top.parent, top.ctime) = (parent.ino, cx.now);
    inode::save(txn, cx, &top);
    dir::add_entry(txn, cx, &mut parent, &name, &top);
    changes::of_name(txn, cx.volume, (parent.ino, name.as_bytes()), pb::ChangeKind::Created, true, &top)?;
    Ok(pb::EntryReply { attr: Some(top.to_attr()), created: true, dirs: vec![parent.to_attr()], ..Default::default() })
}
