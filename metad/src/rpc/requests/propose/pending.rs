//! The mutations that have no outcome yet: those in the queue, and those in log entries that Raft has not applied.

use super::retries::{Identity, Retries, Sorted};
use super::{DEADLINE, ReplyTo};
use crate::cluster_clock::EntryTime;
use crate::rpc::requests::fair_queue::FairQueue;
use crate::rpc::requests::shape;
use bytes::Bytes;
use holdfast_proto::op::op_name;
use holdfast_proto::{Op, pb};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Most log entries without an answer.
const OUTSTANDING_MAX: usize = 2;
/// A second entry goes out beside the first only with at least this many mutations. Each entry costs every node a
/// flush, and as much CPU as applying a hundred mutations. So a few mutations are better gathered for the next entry.
const SECOND_ENTRY_MUTATIONS: usize = 16;
/// Limits of one log entry. Entries are applied on Raft's thread, and must not hold up heartbeats.
const ENTRY_MUTATIONS_MAX: usize = 512;
/// The same while several volumes are in use. A change waits for about three entries, so smaller ones keep a busy
/// volume from slowing the others down. They cost it some throughput.
const SHARED_ENTRY_MUTATIONS_MAX: usize = 64;
const SHARED_FOR: Duration = Duration::from_secs(1);
const ENTRY_BYTES_MAX: usize = 2 << 20;
/// A commit of many slices takes as long as the same number of mutations.
const ENTRY_SLICES_MAX: usize = 1024;
/// Most bytes of queued mutations. Beyond it, clients are told to retry. A stream with nothing queued has twice as
/// much, so that a few others cannot shut it out.
const QUEUE_BYTES_MAX: usize = 64 << 20;

struct Queued {
    reply_to: ReplyTo,
    identity: Option<Identity>,
    mutation: pb::Mutation,
    bytes: usize,
    since: Instant,
}

impl Queued {
    fn name(&self) -> &'static str {
        self.mutation.op.as_ref().map_or("none", op_name)
    }
}

pub struct Batch {
    pub waiters: Vec<ReplyTo>,
    identities: Vec<Option<Identity>>,
    /// Who else waits, each with the place of the mutation in the entry. Filled when the batch has ended.
    pub retries: Vec<(usize, ReplyTo)>,
    /// Name and start time of each waiting operation, for metrics.
    pub asked: Vec<(&'static str, Instant)>,
    pub entry: Bytes,
    /// The entry refuses what needs more space, because of the nodes' disks.
    pub tight: bool,
    pub since: Instant,
    term: u64,
}

impl Batch {
    pub(crate) fn into_all_waiters(self) -> Vec<ReplyTo> {
        self.waiters.into_iter().chain(self.retries.into_iter().map(|(_, retry)| retry)).collect()
    }
}

#[derive(Default)]
pub struct Pending {
    queue: FairQueue<Queued>,
    queue_bytes: usize,
    outstanding: BTreeMap<u64, Batch>,
    retries: Retries,
    batches: u64,
    /// The volume of the newest mutation, and when that last was another one.
    volume: u32,
    switched: Option<Instant>,
}

impl Pending {
    /// Returns who waits if there is no room.
    pub fn push(&mut self, reply_to: ReplyTo, mutation: pb::Mutation, since: Instant) -> Option<ReplyTo> {
        let (bytes, lane) = (mutation.encoded_len(), reply_to.lane());
        let identity = Identity::of(&reply_to, &mutation);
        let reply_to = match self.retries.sort(identity.as_ref(), reply_to, bytes) {
            Sorted::Original(reply_to) => reply_to,
            Sorted::Retry => return None,
            Sorted::TooMany(reply_to) => return Some(reply_to),
        };
        let all_bytes = self.queue_bytes + bytes;
        if all_bytes > QUEUE_BYTES_MAX && (self.queue.has(lane) || all_bytes > 2 * QUEUE_BYTES_MAX) {
            self.retries.end(identity.as_ref());
            return Some(reply_to);
        }
        self.queue_bytes = all_bytes;
        if lane.0 != 0 && ![0, lane.0].contains(&std::mem::replace(&mut self.volume, lane.0)) {
            self.switched = Some(since);
        }
        self.queue.push(lane, Queued { reply_to, identity, mutation, bytes, since });
        None
    }

    pub(crate) fn sessions_with_steps(&self) -> BTreeSet<u64> {
        let queued = self.queue.iter().map(|queued| (&queued.reply_to, queued.name()));
        let batches = self.outstanding.values();
        let proposed = batches.flat_map(|batch| batch.waiters.iter().zip(batch.asked.iter().map(|(op, _)| *op)));
        queued.chain(proposed).filter(|(_, op)| *op == pb::AheadOp::NAME).map(|(waiter, _)| waiter.session()).collect()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.outstanding.is_empty()
    }

    /// Whether queued mutations may be proposed now.
    pub(crate) fn has_room(&self) -> bool {
        let is_step = |queued: &Queued| matches!(queued.mutation.op, Some(pb::mutation::Op::RestoreVolume(_)));
        match self.outstanding.len() {
            0 => !self.queue.is_empty(),
            OUTSTANDING_MAX.. => false,
            // A step of a restore fills an entry alone.
            _ => self.queue.len() >= SECOND_ENTRY_MUTATIONS || self.queue.iter().any(is_step),
        }
    }

    pub(crate) fn take_batch(
        &mut self,
        EntryTime { time, sets_clock }: EntryTime,
        tight: bool,
        term: u64,
    ) -> (u64, Bytes) {
        let mut log_entry = pb::LogEntry { time: Some(time), mutations: Vec::new(), tight, sets_clock };
        let since = Instant::now();
        let mut batch = Batch {
            waiters: Default::default(),
            identities: Default::default(),
            retries: Default::default(),
            asked: Default::default(),
            entry: Default::default(),
            tight,
            since,
            term,
        };
        let (mut bytes, mut slices, mut taken) = (0, 0, Vec::new());
        let is_shared = self.switched.is_some_and(|at| since.saturating_duration_since(at) < SHARED_FOR);
        while taken.len() < if is_shared { SHARED_ENTRY_MUTATIONS_MAX } else { ENTRY_MUTATIONS_MAX }
            && slices < ENTRY_SLICES_MAX
            && let Some(queued) = self.queue.pop_if(|next| bytes == 0 || bytes + next.bytes <= ENTRY_BYTES_MAX)
        {
            bytes += queued.bytes.max(1);
            slices += shape::slices_max(&queued.mutation);
            self.queue_bytes -= queued.bytes;
            taken.push(queued);
        }
        // A stable sort by stream, so that the answers for each one form a run.
        taken.sort_by_cached_key(|queued| queued.reply_to.lane().1);
        for queued in taken {
            batch.asked.push((queued.name(), queued.since));
            log_entry.mutations.push(queued.mutation);
            batch.waiters.push(queued.reply_to);
            batch.identities.push(queued.identity);
        }
        metrics::histogram!(crate::metrics::BATCH_MUTATIONS).record(log_entry.mutations.len() as f64);
        batch.entry = log_entry.encode_to_vec().into();
        self.batches += 1;
        let (id, entry) = (self.batches, batch.entry.clone());
        self.outstanding.insert(id, batch);
        (id, entry)
    }

    pub fn batch(&self, id: u64) -> Option<&Batch> {
        self.outstanding.get(&id)
    }

    pub(crate) fn end_batch(&mut self, id: u64) -> Option<Batch> {
        let mut batch = self.outstanding.remove(&id)?;
        for (at, identity) in batch.identities.iter().enumerate() {
            batch.retries.extend(self.retries.end(identity.as_ref()).into_iter().map(|retry| (at, retry)));
        }
        Some(batch)
    }

    /// Returns who waits for proposals without an answer, and who for mutations that were never proposed.
    /// `confirmed_term`: the term in which this node leads a quorum.
    pub(crate) fn take_expired(&mut self, confirmed_term: Option<u64>, now: Instant) -> (Vec<ReplyTo>, Vec<ReplyTo>) {
        let is_expired = |batch: &Batch| confirmed_term != Some(batch.term) && now >= batch.since + DEADLINE;
        let expired: Vec<u64> =
            self.outstanding.iter().filter(|(_, batch)| is_expired(batch)).map(|(id, _)| *id).collect();
        let unknown =
            expired.into_iter().filter_map(|id| self.end_batch(id)).flat_map(Batch::into_all_waiters).collect();
        let mut undone = Vec::new();
        for queued in self.queue.take_old(|queued| confirmed_term.is_none() && now >= queued.since + DEADLINE) {
            self.queue_bytes -= queued.bytes;
            undone.push(queued.reply_to);
            undone.extend(self.retries.end(queued.identity.as_ref()));
        }
        (unknown, undone)
    }
}

#[cfg(test)]
#[path = "pending_test.rs"]
mod tests;
