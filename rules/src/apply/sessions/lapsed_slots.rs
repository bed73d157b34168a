//! The slots of sessions that have timed out or were evicted. They stay, so that a client learns what became of the
//! mutations that it had in flight. Invariant: a session with a LAPSED_SESSION record has all its slots, and no
//! mutation changes them.
//!
//! From feature level 8 on, a client sends each such mutation again, with the old session and key:
//! - If the slot has this mutation, the answer is its stored result, also for the probe of a hand-over.
//! - If it has an earlier seq, or this seq with another fingerprint, the answer is `SESSION_LOST` with `is_undone`. The
//!   mutation has not happened, and never will.
//! - With a later seq, a wrong key or no slots, the answer is `SESSION_LOST` alone. The mutation may have happened.

use super::dedup::{self, Seen};
use super::session;
use crate::apply::context::Context;
use crate::apply::outcome::{Effects, Verdict};
use crate::store::records::Session;
use crate::store::slot_record::LapsedSession;
use crate::store::{KvRead, StoreError, keys, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::pb;
use std::cmp::Reverse;

const KEPT_SEC: i64 = 7 * 86_400;
/// Beyond one of these bounds for the whole cluster, the oldest sessions are forgotten.
const SESSIONS_MAX: usize = 4096;
const SLOTS_MAX: u64 = 65_536;

/// Ends a session, and keeps its slots. The caller sweeps afterwards.
pub fn end(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    id: u64,
    session: &Session,
    has_timed_out: bool,
) -> Result<(), StoreError> {
    let may_be_taken_over = has_timed_out && cx.supports(Feature::SliceTakeover);
    let slots_count = session::slots(txn, id)?.len() as u32;
    let lapsed =
        LapsedSession { volume: session.volume, key: session.key, at_sec: cx.now.sec, slots_count, may_be_taken_over };
    txn.put(&keys::lapsed_session(id), &lapsed);
    session::end_keeping_slots(txn, cx, id, session)
}

/// Whether the client of a live session may commit the slices of the session `id`. All sessions of a client have the
/// same key.
pub(crate) fn is_predecessor(view: &dyn KvRead, id: u64, live: &Session) -> Result<bool, StoreError> {
    let lapsed = LapsedSession::find(view, id)?;
    Ok(lapsed.is_some_and(|lapsed| lapsed.may_be_taken_over && lapsed.volume == live.volume && lapsed.key == live.key))
}

/// The verdict on a mutation that names no live session of its sender.
pub fn answer(txn: &Txn<'_>, effects: &mut Effects, mutation: &pb::Mutation) -> Result<Verdict, StoreError> {
    let lost = Verdict::Failed(pb::FailureCode::SessionLost);
    if LapsedSession::find(txn, mutation.session)?.is_none_or(|lapsed| lapsed.key != mutation.key) {
        return Ok(lost);
    }
    if let Seen::Again(recorded @ (Verdict::Reply(_) | Verdict::Refused(_))) = dedup::look(txn, mutation)? {
        return Ok(recorded);
    }
    // A slot says nothing about the mutations before its last one.
    effects.is_undone = dedup::last_seq(txn, mutation)? <= mutation.seq;
    Ok(lost)
}

/// The sessions that are too old, or beyond the bounds.
pub fn due(view: &dyn KvRead, now_sec: i64) -> Result<Vec<u64>, StoreError> {
    let mut all = LapsedSession::all(view)?;
    all.sort_unstable_by_key(|(id, lapsed)| Reverse((lapsed.at_sec, *id)));
    let mut due = Vec::new();
    let mut slots_count = 0;
    for (newer_count, (id, lapsed)) in all.into_iter().enumerate() {
        slots_count += u64::from(lapsed.slots_count);
        let is_old = now_sec.saturating_sub(lapsed.at_sec) >= KEPT_SEC;
        if is_old || newer_count >= SESSIONS_MAX || slots_count > SLOTS_MAX {
            due.push(id);
        }
    }
    Ok(due)
}

pub fn sweep(txn: &mut Txn<'_>, now_sec: i64) -> Result<(), StoreError> {
    due(txn, now_sec)?.into_iter().try_for_each(|id| forget(txn, id))
}

pub(crate) fn forget_volume(txn: &mut Txn<'_>, volume: u32) -> Result<(), StoreError> {
    let mut own = LapsedSession::all(txn)?.into_iter().filter(|(_, lapsed)| lapsed.volume == volume);
    own.try_for_each(|(id, _)| forget(txn, id))
}

fn forget(txn: &mut Txn<'_>, id: u64) -> Result<(), StoreError> {
    txn.delete(&keys::lapsed_session(id));
    session::delete_slots(txn, id)
}

#[cfg(test)]
#[path = "lapsed_slots_test.rs"]
mod tests;
