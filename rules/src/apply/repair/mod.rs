//! Pure: plans repairs of a damaged state. Each kind of problem has one rule. The rules see a state that is held still.
//! The plan then goes through the log, and `ops/repair` writes the fixes that still fit.
//!
//! - Nothing that may be somebody's data is deleted. A lost inode is made anew from its slices, entries or target. An
//!   inode without a name gets one in /lost+found.
//! - A fix is a set of keys, each with its found and its wanted value. Every key that a rule read is a condition. If an
//!   operation changes one of them first, the fix is skipped, and the next round looks again.
//! - Counts that change with every operation (links, entries, usage) are corrected by their difference, which
//!   operations leave as it is.
//!
//! So a concurrent operation can cancel a fix, but cannot make it wrong. A client can ask for a repair, but it cannot
//! choose what is written.

mod files;
mod names;
mod remedy;
mod sessions;

use super::invariants::problem::{Problem, What};
use super::totals;
use crate::store::{KvRead, StoreError, Visit, keys, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::limits::REQUEST_BYTES_MAX;
use holdfast_proto::pb;
use remedy::{Remedy, Scope};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Most problems in one plan. The rest is left to the next round.
pub const PROBLEMS_MAX: usize = 2048;
const PLAN_BYTES_MAX: usize = REQUEST_BYTES_MAX / 2;

/// Larger numbers are damage. Raising a counter to them would leave no numbers.
const INO_END: u64 = 1 << 62;

/// A problem, and what the plan does about it.
pub struct Told {
    pub problem: Problem,
    /// What the repair does, or else what a person can do.
    pub remedy: Result<&'static str, &'static str>,
    pub by: By,
}

/// The part of a plan that repairs a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum By {
    /// The fix with this index.
    Fix(usize),
    Usage,
    /// No part of its own: an earlier fix or the next round does it, or nothing can.
    None,
}

#[derive(Default)]
pub struct Plan {
    pub op: pb::RepairOp,
    pub told: Vec<Told>,
    pub needs_lost_found: bool,
}

/// Plans the repair of the first problems, those of one volume and of the cluster.
///
/// # Errors
/// Storage failed, or stored data does not decode.
pub fn plan(view: &dyn KvRead, volume: u32, index: u64, mut problems: Vec<Problem>) -> Result<Plan, StoreError> {
    let scope = Scope { volume, index, now: read::clock(view)? };
    let mut plan = Plan { op: pb::RepairOp { volume, found_index: index, ..Default::default() }, ..Default::default() };
    let mut usage = pb::UsageFix::default();
    let is_key = |what: &What| matches!(what, What::LockKey { .. });
    // Last, because homes follow from the names, which all other rules may change.
    problems.sort_by_key(|problem| matches!(problem.what, What::Home { .. }));
    let mut before_homes = None;
    let locks_change = problems.iter().any(|problem| problem.what.is_lock() && !is_key(&problem.what));
    let mut state = Txn::new(view);
    let mut bytes = 0;
    for problem in problems.into_iter().filter(|problem| problem.volume == 0 || problem.volume == volume) {
        if plan.told.len() == PROBLEMS_MAX || bytes > PLAN_BYTES_MAX {
            break;
        }
        let others = plan.op.fixes.len();
        let (fix, remedy) = match problem.what {
            What::Home { .. } if *before_homes.get_or_insert(others) > 0 => (None, Remedy::Later("is set right")),
            _ => look(&state, &scope, &problem.what, &mut usage, others, locks_change)?,
        };
        let (remedy, by) = match (remedy, fix) {
            (Remedy::Fix(done), Some(fix)) => {
                take_over(&mut state, &fix);
                bytes += prost::Message::encoded_len(&fix);
                plan.op.fixes.push(fix);
                (Ok(done), By::Fix(others))
            }
            (Remedy::Fix(done) | Remedy::Later(done), _) => (Ok(done), By::None),
            (Remedy::Usage(done), _) => (Ok(done), By::Usage),
            (Remedy::Refused(advice), _) => (Err(advice), By::None),
            (Remedy::NoLostFound, _) => {
                plan.needs_lost_found = true;
                (Ok("is moved to /lost+found"), By::None)
            }
        };
        plan.told.push(Told { problem, remedy, by });
    }
    if usage != pb::UsageFix::default() {
        plan.op.usage = Some(usage);
    }
    Ok(plan)
}

/// Asks the rule of one problem. It sees the state as the earlier fixes leave it.
fn look(
    state: &Txn<'_>,
    scope: &Scope,
    what: &What,
    usage: &mut pb::UsageFix,
    others: usize,
    locks_change: bool,
) -> Result<(Option<pb::Fix>, Remedy), StoreError> {
    let seen = Seen { view: state, keys: RefCell::default() };
    let mut txn = Txn::new(&seen);
    let remedy = match what {
        What::InodeCounter { ino } if *ino >= INO_END => {
            Remedy::Refused("no inode can have this number: copy what is in it, and remove it")
        }
        What::InodeCounter { ino } => {
            usage.next_ino_min = usage.next_ino_min.max(ino + 1);
            Remedy::Usage("the counter is raised")
        }
        What::Usage { .. } if others > 0 => Remedy::Later("is counted anew"),
        What::Usage { found, wanted } => {
            usage.used_bytes = wanted.0.wrapping_sub(found.0) as i64;
            usage.used_inodes = wanted.1.wrapping_sub(found.1) as i64;
            usage.orphans = wanted.2.wrapping_sub(found.2) as i64;
            usage.deleted_slices = wanted.3.wrapping_sub(found.3) as i64;
            usage.inline_bytes = wanted.4.wrapping_sub(found.4) as i64;
            Remedy::Usage("is counted anew")
        }
        What::Quota { .. } if others > 0 => Remedy::Later("is counted anew"),
        What::Quota { ino, found, wanted } => {
            usage.quotas.push(pb::QuotaFix {
                ino: *ino,
                used_bytes: wanted.0.wrapping_sub(found.0) as i64,
                used_inodes: wanted.1.wrapping_sub(found.1) as i64,
            });
            Remedy::Usage("is counted anew")
        }
        // These keys follow from the locks, so other repairs of locks come first.
        What::LockKey { .. } if locks_change => Remedy::Later("is set to what the locks say"),
        _ => rule(&mut txn, scope, what)?,
    };
    let written = txn.into_batch();
    if written.0.is_empty() {
        return Ok((None, remedy));
    }
    let mut fix = pb::Fix::default();
    let mut looked_at = seen.keys.into_inner();
    for (key, wanted) in written.0 {
        let found = looked_at.remove(&key).map_or_else(|| state.get(&key), Ok)?;
        fix.keys.push(pb::KeyChange { key, found, wanted });
    }
    let conditions = looked_at.into_iter().map(|(key, found)| pb::KeyChange { key, wanted: found.clone(), found });
    fix.keys.extend(conditions);
    Ok((Some(fix), remedy))
}

fn rule(txn: &mut Txn<'_>, scope: &Scope, what: &What) -> Result<Remedy, StoreError> {
    match what {
        What::SessionDetails { .. }
        | What::SessionUuid { .. }
        | What::SessionCounter { .. }
        | What::Slot { .. }
        | What::LockRecord { .. }
        | What::LockTwice { .. }
        | What::LockSession { .. }
        | What::LockWait { .. }
        | What::LockKey { .. } => sessions::rule(txn, scope, what),
        What::EntryHash { .. }
        | What::EntryParent { .. }
        | What::EntryNames { .. }
        | What::DotDot { .. }
        | What::ManyNames { .. }
        | What::Nlink { .. }
        | What::Entries { .. }
        | What::OrphanOrNot { .. }
        | What::Root
        | What::NotBelowRoot { .. } => names::rule(txn, scope, what),
        What::Mode { .. }
        | What::Target { .. }
        | What::NoTarget { .. }
        | What::XattrInode { .. }
        | What::Acl { .. }
        | What::Marks { .. }
        | What::SliceFile { .. }
        | What::SliceBounds { .. }
        | What::SliceDeleted { .. }
        | What::SliceRefs { .. }
        | What::Inline { .. }
        | What::OrphanListed { .. }
        | What::OrphanUnlisted { .. }
        | What::HoldSides { .. }
        | What::Hold { .. } => files::rule(txn, scope, what),
        What::Home { ino, names } => names::home(txn, scope, *ino, names),
        What::Totals => {
            totals::give_up(txn, scope.volume)?;
            Ok(Remedy::Fix("they are counted anew"))
        }
        // `look` handles these.
        What::InodeCounter { .. } | What::Usage { .. } | What::Quota { .. } => Ok(Remedy::Later("is counted anew")),
    }
}

/// Writes a fix to the planned state.
fn take_over(state: &mut Txn<'_>, fix: &pb::Fix) {
    for change in fix.keys.iter().filter(|change| change.found != change.wanted) {
        let key = keys::Key::from_stored(&change.key);
        match &change.wanted {
            Some(value) => state.put_bytes(&key, value.clone()),
            None => state.delete(&key),
        }
    }
}

/// A view that records each key that is read, and its value.
struct Seen<'a> {
    view: &'a dyn KvRead,
    keys: RefCell<BTreeMap<Bytes, Option<Bytes>>>,
}

impl KvRead for Seen<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let found = self.view.get(key)?;
        self.keys.borrow_mut().insert(Bytes::copy_from_slice(key), found.clone());
        Ok(found)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.view.scan(start, end, visit)
    }
}

#[cfg(test)]
mod meanwhile_test;
#[cfg(test)]
#[path = "repair_test.rs"]
mod tests;
#[cfg(test)]
mod trash_test;
