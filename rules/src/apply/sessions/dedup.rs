//! Exactly-once execution: each slot of a session stores its last seq and result, so a retry gets the stored answer
//! (RFC 8881, section 2.10.6). Another mutation with the same seq never gets that answer.
//!
//! docs/design/exactly-once.md has the design. From feature level 3 on, a slot also stores the mutation's fingerprint.
//! The client draws a random number for it, and the leader mixes the operation in. Idempotent operations, among them
//! all that the leader proposes itself, carry session 0 and use no slot.
//!
//! A process that loses its session to a copy of itself does not delete that session's objects, because the copy may
//! have committed them. A uuid gets its session again only with the same host, mount point and process id.

use crate::apply::outcome::Verdict;
use crate::store::records::Slot;
use crate::store::slot_record::SlotRecord;
use crate::store::{StoreError, keys, txn::Txn};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, mutation::Op};

/// How a mutation's seq compares with the slot's last one.
#[derive(Debug, PartialEq, Eq)]
pub enum Seen {
    New,
    /// A retry of the last mutation, and how that one ended.
    Again(Verdict),
    OutOfOrder,
}

pub fn look(txn: &Txn<'_>, mutation: &pb::Mutation) -> Result<Seen, StoreError> {
    let stored = SlotRecord::find(txn, mutation.session, mutation.slot)?;
    if stored.as_ref().is_some_and(|stored| is_of_another(stored, mutation)) {
        // The session stays with the process that came first. The sender drops its unsaved data, and opens a new one.
        return Ok(Seen::Again(Verdict::Failed(pb::FailureCode::SessionLost)));
    }
    let stored = stored.map(|stored| stored.slot);
    let last_seq = stored.as_ref().map_or(0, |slot| slot.seq);
    Ok(match stored {
        Some(slot) if slot.seq == mutation.seq && bugs::planted(Bug::NoDedup) => Seen::New,
        Some(slot) if slot.seq == mutation.seq => Seen::Again(match slot.result {
            Ok(reply) => Verdict::Reply(reply),
            Err(errno) => Verdict::Refused(errno),
        }),
        _ if last_seq.checked_add(1) == Some(mutation.seq) => Seen::New,
        _ => Seen::OutOfOrder,
    })
}

/// The seq of the last mutation in the slot of this one. 0: the slot is unused.
pub fn last_seq(txn: &Txn<'_>, mutation: &pb::Mutation) -> Result<u64, StoreError> {
    Ok(SlotRecord::find(txn, mutation.session, mutation.slot)?.map_or(0, |stored| stored.slot.seq))
}

/// Whether another process has used this seq: a fork, or a restored virtual machine.
fn is_of_another(stored: &SlotRecord, mutation: &pb::Mutation) -> bool {
    // With this operation, the next process of a mount asks for the answers that the last one has missed.
    let is_probe = || mutation.op == Some(Op::ReturnLocks(pb::ReturnLocksOp::default()));
    let differs = ![0, mutation.fingerprint].contains(&stored.fingerprint) && mutation.fingerprint != 0;
    stored.slot.seq == mutation.seq && differs && !is_probe()
}

/// Stores how a mutation ended. A failure is not stored: the client may correct the request and use the same seq again.
pub fn remember(txn: &mut Txn<'_>, mutation: &pb::Mutation, verdict: &Verdict) {
    remember_at(txn, 0, mutation, verdict);
}

/// The same at a feature level.
pub(in crate::apply) fn remember_at(txn: &mut Txn<'_>, level: u32, mutation: &pb::Mutation, verdict: &Verdict) {
    let result = match verdict {
        Verdict::Reply(reply) => Ok(reply.clone()),
        Verdict::Refused(errno) => Err(*errno),
        Verdict::Failed(_) => return,
    };
    let fingerprint = if Feature::CopiedSessions.is_at(level) { mutation.fingerprint } else { 0 };
    let record = SlotRecord { fingerprint, slot: Slot { seq: mutation.seq, result } };
    txn.put(&keys::slot(mutation.session, mutation.slot), &record);
}
