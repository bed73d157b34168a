//! Exactly-once execution: each slot of a session stores its last seq and result, so a retry gets the stored answer
//! (RFC 8881, section 2.10.6).

use crate::apply::outcome::Verdict;
use crate::store::records::Slot;
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::faults::{self, Bug};
use holdfast_proto::pb;

/// How a mutation's seq compares with the slot's last one.
#[derive(Debug, PartialEq, Eq)]
pub enum Seen {
    New,
    /// A retry of the last mutation, and how that one ended.
    Again(Verdict),
    OutOfOrder,
}

pub fn look(txn: &Txn<'_>, mutation: &pb::Mutation) -> Result<Seen, StoreError> {
    let stored = read::slot(txn, mutation.session, mutation.slot)?;
    let last_seq = stored.as_ref().map_or(0, |slot| slot.seq);
    Ok(match stored {
        Some(slot) if slot.seq == mutation.seq && faults::planted(Bug::NoDedup) => Seen::New,
        Some(slot) if slot.seq == mutation.seq => Seen::Again(match slot.result {
            Ok(reply) => Verdict::Reply(reply),
            Err(errno) => Verdict::Refused(errno),
        }),
        _ if last_seq.checked_add(1) == Some(mutation.seq) => Seen::New,
        _ => Seen::OutOfOrder,
    })
}

/// Stores how a mutation ended. A failure is not stored: the client may correct the request and use the same seq again.
pub fn remember(txn: &mut Txn<'_>, mutation: &pb::Mutation, verdict: &Verdict) {
    let result = match verdict {
        Verdict::Reply(reply) => Ok(reply.clone()),
        Verdict::Refused(errno) => Err(*errno),
        Verdict::Failed(_) => return,
    };
    txn.put(&keys::slot(mutation.session, mutation.slot), &Slot { seq: mutation.seq, result });
}
