//! Set quota: limits what may be below a directory. What is there already joins the quota later (join_quota).
//! The quota of a user or group begins to count here, and the leader goes on (count_quotas).

use crate::apply::attributes::inode;
use crate::apply::context::{Context, Ruling};
use crate::apply::quotas::{account, quota};
use crate::apply::tree::{dir, trash};
use crate::store::{read, txn::Txn};
use holdfast_proto::account::Account;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::ACCOUNTS_MAX;
use holdfast_proto::{FsErrno, ROOT_INO, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::SetQuotaOp) -> Ruling<pb::Empty> {
    if !cx.is_root() {
        return Err(FsErrno::Perm.into());
    }
    if cx.supports(Feature::AccountQuotas) && Account::of(op.ino).is_some() {
        return of_account(txn, cx, op);
    }
    let mut dir = dir::load(txn, cx, op.ino)?;
    if dir.ino == ROOT_INO || trash::is_own(dir.ino) {
        return Err(FsErrno::Inval.into());
    }
    match op.limits {
        Some(limits) => {
            if !quota::has_own(&dir) {
                quota::join(txn, cx.volume, &mut dir, 0)?;
                dir.quota = dir.ino;
            }
            quota::set_limits(txn, cx.volume, dir.ino, limits)?;
        }
        None if quota::has_own(&dir) => {
            quota::leave(txn, cx.volume, &mut dir)?;
            let above = read::named_inode(txn, cx.volume, dir.parent)?.quota;
            quota::join(txn, cx.volume, &mut dir, above)?;
        }
        None => {}
    }
    inode::save(txn, cx, &dir);
    Ok(pb::Empty {})
}

/// ENOSPC if too many accounts have a quota.
fn of_account(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::SetQuotaOp) -> Ruling<pb::Empty> {
    let is_new = op.limits.is_some() && account::quota(txn, cx.volume, op.ino)?.is_none();
    if is_new && account::has_quotas(txn, cx.volume, ACCOUNTS_MAX)? {
        return Err(FsErrno::NoSpc.into());
    }
    account::set_limits(txn, cx.volume, op.ino, op.limits.unwrap_or_default())?;
    account::count_more(txn, cx, &[op.ino])?;
    Ok(pb::Empty {})
}
