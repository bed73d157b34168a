//! Ahead: does again what a mount has done by itself in directories that its session owns. The first step with another
//! result ends it, and is not done. Then the mount has lost what follows.

use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::sessions::permit::Confinement;
use crate::apply::tokens::holder::Holder;
use crate::apply::tokens::meter;
use crate::apply::writeback::ahead::{Ahead, repeat};
use crate::apply::writeback::owner;
use crate::store::{keys, read, txn::Txn};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FailureCode};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::AheadOp) -> Ruling<pb::AheadReply> {
    let mut ahead = Ahead { owner: owner::check(txn, cx, op.owner)?, rehearses: false, level: 0 };
    let session = read::session(txn, cx.session)?.ok_or(Stop::Failed(FailureCode::SessionLost))?;
    let mut confinement = Confinement::at(cx.level, cx.session, &session);
    let holder = Holder::of_session(txn, cx.session, &session)?;
    let (mut done, mut later) = (0, false);
    for step in &op.steps {
        if cx.work.budget.is_spent() {
            later = true;
            break;
        }
        let before = ahead;
        txn.begin();
        match repeat(txn, cx, &mut ahead, confinement.as_mut(), holder.as_ref(), step) {
            Ok(true) => {
                txn.keep();
                done += 1;
                continue;
            }
            Ok(false) => {}
            // The first step has had the whole budget, and would get no more later.
            Err(Stop::Refused(errno)) => later = done > 0 && errno == FsErrno::Loop && cx.work.budget.is_spent(),
            Err(Stop::Failed(code)) => later = code == FailureCode::Unavailable,
            Err(error @ Stop::Store(_)) => return Err(error),
        }
        txn.rollback();
        ahead = before;
        break;
    }
    if done == op.steps.len() {
        give_back(txn, cx, op)?;
    }
    cx.work.budget.begin_request();
    let quotas = match &confinement {
        Some(confinement) => confinement.visible_quotas(txn, &op.quotas, &mut cx.work.budget)?,
        None => op.quotas.clone(),
    };
    let allowance = Some(owner::save(txn, cx, ahead.owner, &quotas)?);
    let returns_all = match &holder {
        Some(holder) => !meter::may_work_ahead(txn, cx.level, holder)?,
        None => false,
    };
    Ok(pb::AheadReply { done: done as u32, later, allowance, returns_all })
}

fn give_back(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::AheadOp) -> Ruling<()> {
    for ino in &op.returned {
        if let Some(mut dir) = read::inode(txn, cx.volume, *ino)?.filter(|dir| dir.owner == op.owner) {
            dir.owner = 0;
            // Nobody sees a difference, so no lease has to end.
            txn.put(&keys::inode(cx.volume, *ino), &dir);
            cx.effects.returned = true;
        }
    }
    Ok(())
}
