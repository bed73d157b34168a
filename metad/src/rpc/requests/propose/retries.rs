//! Lets the retry of a mutation wait for its original, so that a slow cluster gets no further load. This only saves
//! work: `apply` recognises each retry that passes.

use super::ReplyTo;
use holdfast_proto::pb;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

/// Most open streams that wait for one mutation. A client has one, and for a moment the one before.
const RETRIES_MAX: usize = 8;

/// The number of a stream, and the id of a request in it.
type Sender = (u64, u64);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Identity {
    /// The key is bound to the caller, so nobody else can wait for this answer.
    InSession {
        session: u64,
        key: u64,
        slot: u32,
        seq: u64,
        fingerprint: u64,
    },
    InStream(Sender),
}

impl Identity {
    /// None: this node itself proposes it.
    pub fn of(reply_to: &ReplyTo, mutation: &pb::Mutation) -> Option<Identity> {
        let sender = sender(reply_to)?;
        let pb::Mutation { session, key, slot, seq, fingerprint, .. } = *mutation;
        Some(match session {
            0 => Identity::InStream(sender),
            _ => Identity::InSession { session, key, slot, seq, fingerprint },
        })
    }
}

fn sender(reply_to: &ReplyTo) -> Option<Sender> {
    match reply_to {
        ReplyTo::Stream { outbox, request, .. } => Some((outbox.number(), *request)),
        ReplyTo::Local(_) => None,
    }
}

pub enum Sorted {
    /// It must be proposed, and `Retries::end` be called for it.
    Original(ReplyTo),
    Retry,
    TooMany(ReplyTo),
}

struct Waiting {
    original: Sender,
    retries: Vec<ReplyTo>,
}

#[derive(Default)]
pub struct Retries(HashMap<Identity, Waiting>);

impl Retries {
    pub fn sort(&mut self, identity: Option<&Identity>, reply_to: ReplyTo, bytes: usize) -> Sorted {
        let (Some(identity), ReplyTo::Stream { outbox, request, .. }) = (identity, &reply_to) else {
            return Sorted::Original(reply_to);
        };
        let from = (outbox.number(), *request);
        let waiting = match self.0.entry(identity.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(Waiting { original: from, retries: Vec::new() });
                return Sorted::Original(reply_to);
            }
        };
        if waiting.original == from || waiting.retries.iter().any(|retry| sender(retry) == Some(from)) {
            outbox.forget_copy(bytes);
            return Sorted::Retry;
        }
        waiting.retries.retain(|retry| matches!(retry, ReplyTo::Stream { outbox, .. } if !outbox.is_closed()));
        if waiting.retries.len() >= RETRIES_MAX {
            return Sorted::TooMany(reply_to);
        }
        waiting.retries.push(reply_to);
        Sorted::Retry
    }

    /// The original has its outcome. Returns who else waits for that.
    pub fn end(&mut self, identity: Option<&Identity>) -> Vec<ReplyTo> {
        identity.and_then(|identity| self.0.remove(identity)).map(|waiting| waiting.retries).unwrap_or_default()
    }
}
