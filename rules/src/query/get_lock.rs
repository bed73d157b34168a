//! Get lock: F_GETLK, the first lock that conflicts with the wanted one.

use super::View;
use crate::apply::context::Ruling;
use crate::apply::sessions::lock;
use crate::store::read;
use holdfast_proto::range_lock::{Held, Owner};
use holdfast_proto::{FsErrno, pb};

pub fn answer(view: &View<'_>, session: u64, query: &pb::GetLockQuery) -> Ruling<pb::GetLockReply> {
    let inode = view.inode(query.ino)?;
    let mode = lock::mode(query.mode())?.ok_or(FsErrno::Inval)?;
    let owner = Owner { session, number: query.owner };
    let wanted = Held { range: lock::range(query.range.as_ref())?, owner, mode, pid: 0 };
    let locks = read::locks(view.kv, view.volume, inode.ino)?;
    let delegated = locks.delegated_from(session).is_some();
    Ok(pb::GetLockReply { held: locks.ranges.in_the_way(&wanted).next().map(shown), delegated })
}

fn shown(held: &Held) -> pb::LockHeld {
    let (mode, range) = (held.mode.to_wire().into(), Some(held.range.to_wire()));
    pb::LockHeld { session: held.owner.session, mode, range, pid: held.pid }
}
