//! Screening: below the level of `Feature::StrictGrants`, the leader makes that feature's checks before the log.
//!
//! A forbidden request is replaced by one that every version refuses. So it uses up its seq like any refusal, and a
//! retry of a request that was done still gets the stored answer.

use super::permit::Confinement;
use crate::apply::budget::Budget;
use crate::apply::context::{Ruling, Stop};
use crate::apply::writeback::ahead;
use crate::store::{KvRead, StoreError, read};
use holdfast_proto::ROOT_INO;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, mutation::Op};

/// An operation that every version refuses, because no inode has this number.
pub const REFUSED: Op = Op::Own(pb::OwnOp { ino: u64::MAX });

/// Whether `screen` may change the mutation.
///
/// # Errors
/// Storage or stored data is damaged.
pub fn is_due(view: &dyn KvRead, mutation: &pb::Mutation) -> Result<bool, StoreError> {
    let has_checks =
        matches!(mutation.op, Some(Op::Ahead(_) | Op::CommitWrite(_) | Op::Pack(_) | Op::ContinueClone(_)));
    if !has_checks || Feature::StrictGrants.is_at(read::level(view)?) {
        return Ok(false);
    }
    Ok(read::session(view, mutation.session)?.is_none_or(|session| session.access.root != ROOT_INO))
}

/// Removes from a mutation all that its grant forbids. The state must have every change that was acknowledged.
///
/// # Errors
/// Storage or stored data is damaged.
pub fn screen(view: &dyn KvRead, mutation: &mut pb::Mutation) -> Result<(), StoreError> {
    if !is_due(view, mutation)? {
        return Ok(());
    }
    let Some(session) = read::session(view, mutation.session)? else {
        // The session has ended, or its client has guessed the number of one that is about to be opened.
        mutation.op = Some(REFUSED);
        return Ok(());
    };
    let mut confinement = Confinement::before_log(view, mutation.session, &session)?;
    let mut budget = Budget::UNLIMITED;
    match &mut mutation.op {
        Some(Op::Ahead(op)) => screen_steps(view, &mut confinement, op)?,
        Some(op) if !passes(confinement.check_op(view, op, &mut budget))? => mutation.op = Some(REFUSED),
        _ => {}
    }
    Ok(())
}

/// An empty step takes the place of the first forbidden one, and ends the batch in the same way.
fn screen_steps(view: &dyn KvRead, confinement: &mut Confinement, op: &mut pb::AheadOp) -> Result<(), StoreError> {
    let mut budget = Budget::UNLIMITED;
    op.quotas = confinement.visible_quotas(view, &op.quotas, &mut budget)?;
    for at in 0..op.steps.len() {
        let is_allowed = match ahead::op_of(&op.steps[at]) {
            Some(step) => passes(confinement.check_step(view, step, &mut budget))?,
            None => false,
        };
        if !is_allowed {
            op.steps.truncate(at);
            op.steps.push(pb::Step::default());
            break;
        }
    }
    Ok(())
}

/// Whether a check has passed.
pub(crate) fn passes(check: Ruling<()>) -> Result<bool, StoreError> {
    match check {
        Ok(()) => Ok(true),
        Err(Stop::Refused(_) | Stop::Failed(_)) => Ok(false),
        Err(Stop::Store(error)) => Err(error),
    }
}
