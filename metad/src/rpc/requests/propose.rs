//! Proposer: gathers the mutations of all streams into log entries. With at most two entries outstanding, the next
//! entry takes all that is queued, or else fair shares of it. If nothing else is queued, an entry has one mutation and
//! does not wait. Answers come on Raft's thread as entries are applied.

use super::fair_queue::{FairQueue, Lane};
use super::grouped::Grouped;
use super::step_order::StepOrder;
use super::{shape, status};
use crate::cluster_clock::{ClusterClock, EntryTime};
use crate::disk_room::DiskRoom;
use crate::raft::node::RaftNode;
use crate::raft::types::{Command, EntryResponder, Proposed};
use crate::rpc::clients::leases::Leases;
use crate::rpc::clients::outbox::Outbox;
use crate::rpc::clients::owners::Owners;
use crate::rpc::clients::push::Hub;
use crate::rpc::file_audit::{Asked, FileAudit};
use bytes::Bytes;
use holdfast_daemon::metrics as recorder;
use holdfast_proto::op::op_name;
use holdfast_proto::pb::{self, FailureCode};
use holdfast_proto::{FsErrno, Op};
use holdfast_rules::apply::{Outcome, Verdict};
use holdfast_rules::store::records::Access;
use holdfast_rules::store::{KvCommit, read};
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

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
/// A proposal without an answer after this time is answered with "unknown". A leader that is cut off would otherwise
/// keep it for ever.
const DEADLINE: Duration = Duration::from_secs(3);
/// A new leader accepts writes a few milliseconds after it knows that it leads. A refused entry is retried for this
/// long.
const RETRY_FOR: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(5);
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// The interval while nothing waits. Less than `DEADLINE`.
const IDLE_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub type LocalResult = Result<Outcome, pb::Failure>;

/// Who gets the result of a mutation.
pub enum ReplyTo {
    Stream {
        outbox: Arc<Outbox>,
        request: u64,
        /// The mutation is an open_session, and its reply attaches the stream to the session.
        opens: bool,
        /// For the audit of files.
        asked: Option<Box<Asked>>,
    },
    Local(oneshot::Sender<LocalResult>),
}

impl ReplyTo {
    fn session(&self) -> u64 {
        match self {
            ReplyTo::Stream { outbox, .. } => outbox.session(),
            ReplyTo::Local(_) => 0,
        }
    }

    /// This node's own mutations share their turns with streams that have no session yet.
    fn lane(&self) -> Lane {
        match self {
            ReplyTo::Stream { outbox, .. } => (outbox.volume(), outbox.number()),
            ReplyTo::Local(_) => (0, 0),
        }
    }
}

struct Queued {
    reply_to: ReplyTo,
    mutation: pb::Mutation,
    bytes: usize,
    since: Instant,
}

impl Queued {
    fn name(&self) -> &'static str {
        self.mutation.op.as_ref().map_or("none", op_name)
    }
}

struct Batch {
    waiters: Vec<ReplyTo>,
    /// Name and start time of each waiting operation, for metrics.
    asked: Vec<(&'static str, Instant)>,
    entry: Bytes,
    /// The entry refuses what needs more space, because of the nodes' disks.
    tight: bool,
    since: Instant,
}

#[derive(Default)]
struct State {
    queue: FairQueue<Queued>,
    queue_bytes: usize,
    outstanding: BTreeMap<u64, Batch>,
    batches: u64,
    /// The volume of the newest mutation, and when that last was another one.
    volume: u32,
    switched: Option<Instant>,
}

/// What a leader keeps in memory about its clients.
#[derive(Clone)]
pub struct Clients {
    pub hub: Arc<Hub>,
    pub leases: Arc<Leases>,
    pub owners: Arc<Owners>,
}

pub struct Proposer {
    pub(super) node: Arc<RaftNode>,
    hub: Arc<Hub>,
    leases: Arc<Leases>,
    owners: Arc<Owners>,
    clock: Arc<ClusterClock>,
    room: Arc<DiskRoom>,
    audit: Arc<FileAudit>,
    runtime: tokio::runtime::Handle,
    state: Mutex<State>,
    step_order: StepOrder,
}

impl Proposer {
    /// `runtime` runs retries and deadlines.
    pub fn new(
        node: Arc<RaftNode>,
        Clients { hub, leases, owners }: Clients,
        clock: Arc<ClusterClock>,
        room: Arc<DiskRoom>,
        audit: Arc<FileAudit>,
        runtime: tokio::runtime::Handle,
    ) -> Arc<Proposer> {
        Arc::new(Proposer {
            node,
            hub,
            leases,
            owners,
            clock,
            room,
            audit,
            runtime,
            state: Mutex::new(State::default()),
            step_order: StepOrder::default(),
        })
    }

    /// The clock that stamps log entries.
    pub fn clock(&self) -> Arc<ClusterClock> {
        self.clock.clone()
    }

    /// Queues mutations whose shape was checked. Each is answered exactly once.
    pub fn submit(self: &Arc<Self>, mutations: impl IntoIterator<Item = (ReplyTo, pb::Mutation)>) {
        let since = Instant::now();
        let mut turned_away = Vec::new();
        let mutations =
            mutations.into_iter().map(|(reply_to, mutation)| (self.still_waits(reply_to, &mutation), mutation));
        {
            let mut state = self.state.lock();
            for (reply_to, mutation) in mutations {
                turned_away.extend(state.push(reply_to, mutation, since));
            }
        }
        self.fail_all(turned_away, || {
            status::failure(FailureCode::Unavailable, String::new(), "too many changes are queued")
        });
        self.launch();
    }

    /// Whether steps of an owner have arrived here, and have no outcome yet.
    pub(crate) fn has_steps_of(&self, session: u64) -> bool {
        self.state.lock().has_steps_of(session)
    }

    /// Proposes one mutation of this node itself, and waits for its outcome.
    ///
    /// # Errors
    /// The mutation was not applied, or its outcome is unknown.
    pub async fn propose_local(self: &Arc<Self>, op: pb::mutation::Op) -> LocalResult {
        let (sender, receiver) = oneshot::channel();
        let queue = |op| self.submit([(ReplyTo::Local(sender), pb::Mutation { op: Some(op), ..Default::default() })]);
        if let pb::mutation::Op::RestoreVolume(pb::RestoreVolumeOp { settings: Some(settings), step, .. }) = &op {
            let (volume, step) = (settings.name.clone(), *step);
            self.step_order.in_turn(&volume, step, || queue(op)).await;
        } else {
            queue(op);
        }
        receiver.await.unwrap_or_else(|_| Err(status::failure(FailureCode::Unknown, String::new(), "stopping")))
    }

    /// Proposes entries while mutations are queued and few entries are outstanding.
    fn launch(self: &Arc<Self>) {
        loop {
            let (id, entry) = {
                let mut state = self.state.lock();
                if !state.has_room() {
                    return;
                }
                let tight = self.room.refuses_growth(self.node.id, Instant::now(), || self.node.member_view());
                state.take_batch(self.entry_time(), tight)
            };
            self.send(id, entry);
        }
    }

    fn entry_time(&self) -> EntryTime {
        // A state that cannot be read stops the node elsewhere.
        let state = self.node.store().view(read::clock).unwrap_or_default();
        self.clock.entry_time(state.into())
    }

    fn send(self: &Arc<Self>, id: u64, entry: Bytes) {
        metrics::counter!(crate::metrics::PROPOSALS).increment(1);
        let this = self.clone();
        let responder = EntryResponder::new(move |end| this.finish(id, end));
        // If Raft refuses the entry, it drops the responder, which then answers.
        self.node.propose(Command(entry), responder);
    }

    /// Handles the end of one entry, on Raft's thread.
    fn finish(self: &Arc<Self>, id: u64, end: Proposed) {
        match end {
            Proposed::Applied { log_index, outcomes } => {
                let batch = self.state.lock().outstanding.remove(&id);
                // The next entry goes out first, because it does not depend on these answers.
                self.launch();
                let waiters = batch.as_ref().map_or(&[][..], |batch| &batch.waiters);
                self.hub.applied(&outcomes, |at| waiters.get(at).map_or(0, ReplyTo::session));
                self.owners.note(&outcomes);
                if let Some(batch) = batch {
                    for ((waiter, (op, since)), outcome) in batch.waiters.iter().zip(&batch.asked).zip(&outcomes) {
                        if *op == pb::AheadOp::NAME && matches!(outcome.verdict, Verdict::Reply(_)) {
                            self.owners.heard(waiter.session());
                        }
                        let (has_settings, has_quotas) = (*op == pb::ConfigVolumeOp::NAME, *op == pb::SetQuotaOp::NAME);
                        if has_settings || has_quotas {
                            self.hub.configured(
                                outcome.effects.volume,
                                pb::Changed { has_settings, has_quotas, ..Default::default() },
                            );
                        }
                        // The client logs the same index with the request that caused it.
                        tracing::debug!(log_index, op, session = waiter.session(), took = ?since.elapsed(), "applied");
                    }
                    metrics::histogram!(crate::metrics::COMMIT_SECONDS).record(batch.since.elapsed().as_secs_f64());
                    self.answer(batch.waiters, (log_index, batch.tight), &batch.entry, outcomes);
                    for (op, since) in &batch.asked {
                        recorder::record(crate::metrics::OPERATION_SECONDS, op, since.elapsed());
                    }
                }
            }
            Proposed::NotAppended => {
                self.refused(id);
                self.launch();
            }
            Proposed::Unknown => {
                self.drop_batch(id, || {
                    status::failure(FailureCode::Unknown, self.node.leader_addr(), "leadership changed meanwhile")
                });
                self.launch();
            }
        }
    }

    /// Raft did not append the entry: another node leads, or this one is about to.
    fn refused(self: &Arc<Self>, id: u64) {
        let leadership = self.node.leadership();
        let retry = {
            let state = self.state.lock();
            let batch = state.outstanding.get(&id);
            batch.filter(|batch| batch.since.elapsed() < RETRY_FOR).map(|batch| batch.entry.clone())
        };
        let soon_leader = leadership.is_self || leadership.leader.is_none();
        match retry.filter(|_| soon_leader) {
            Some(entry) => {
                let this = self.clone();
                self.runtime.spawn(async move {
                    tokio::time::sleep(RETRY_PAUSE).await;
                    // Otherwise the clients were already told that the outcome is unknown, and the entry must not be
                    // proposed again.
                    if this.state.lock().outstanding.contains_key(&id) {
                        this.send(id, entry);
                    }
                });
            }
            None => self.drop_batch(id, || status::not_leader(&self.node)),
        }
    }

    fn drop_batch(&self, id: u64, failure: impl Fn() -> pb::Failure) {
        let batch = self.state.lock().outstanding.remove(&id);
        if let Some(batch) = batch {
            self.fail_all(batch.waiters, failure);
        }
    }

    fn answer(
        self: &Arc<Self>,
        waiters: Vec<ReplyTo>,
        (index, tight): (u64, bool),
        entry: &Bytes,
        outcomes: Vec<Outcome>,
    ) {
        let mut to_streams = Grouped::new(&self.leases);
        for (at, (waiter, outcome)) in waiters.into_iter().zip(outcomes).enumerate() {
            match waiter {
                waiter if !outcome.effects.owned.is_empty() => self.park(waiter, (entry, at), outcome),
                ReplyTo::Stream { outbox, request, opens, asked } => {
                    if let Some(asked) = asked {
                        self.audit.ended(*asked, &outcome.verdict);
                    }
                    if opens {
                        self.attach(&outbox, &outcome.verdict);
                    }
                    let tight = tight && matches!(outcome.verdict, Verdict::Refused(FsErrno::NoSpc));
                    let response = status::response(request, index, status::of_verdict(outcome.verdict));
                    let is_retry = outcome.effects.volume == 0 && !opens;
                    to_streams.add_answer((at, is_retry), outbox, pb::Response { tight, ..response });
                }
                // The receiver may be gone.
                ReplyTo::Local(sender) => drop(sender.send(Ok(outcome))),
            }
        }
        to_streams.flush();
    }

    /// Proposes a mutation again when others have returned the directories that it needs.
    fn park(self: &Arc<Self>, waiter: ReplyTo, (entry, at): (&Bytes, usize), outcome: Outcome) {
        // This node has encoded the entry.
        let mutations = pb::LogEntry::decode(entry.clone()).unwrap_or_default().mutations;
        let Some(mutation) = mutations.into_iter().nth(at) else { return };
        let (this, volume) = (self.clone(), outcome.effects.volume);
        self.runtime.spawn(async move {
            this.owners.returned((volume, mutation.session), &outcome.effects.owned).await;
            this.submit([(waiter, mutation)]);
        });
    }

    fn attach(&self, outbox: &Arc<Outbox>, verdict: &Verdict) {
        if let Verdict::Reply(reply) = verdict
            && let Ok(opened) = pb::OpenSessionReply::decode(reply.clone())
        {
            let access = Access { root: opened.root, read_only: opened.read_only };
            self.hub.attach(opened.session, (opened.volume, access), outbox);
        }
    }

    fn fail_all(&self, waiters: Vec<ReplyTo>, failure: impl Fn() -> pb::Failure) {
        let mut to_streams = Grouped::new(&self.leases);
        for waiter in waiters {
            match waiter {
                ReplyTo::Stream { outbox, request, .. } => to_streams.add(outbox, status::failed(request, failure())),
                ReplyTo::Local(sender) => drop(sender.send(Err(failure()))),
            }
        }
        to_streams.flush();
    }

    /// Answers requests that have waited too long. Runs until the process ends.
    pub async fn sweep(self: Arc<Self>) {
        loop {
            let is_idle = self.state.lock().is_idle();
            tokio::time::sleep(if is_idle { IDLE_SWEEP_INTERVAL } else { SWEEP_INTERVAL }).await;
            let (unknown, undone) = self.state.lock().take_expired();
            self.fail_all(unknown, || {
                status::failure(FailureCode::Unknown, String::new(), "no quorum answered in time")
            });
            self.fail_all(undone, || status::failure(FailureCode::Unavailable, String::new(), "no quorum answers"));
            self.launch();
        }
    }
}

impl State {
    /// Returns who waits if there is no room.
    fn push(&mut self, reply_to: ReplyTo, mutation: pb::Mutation, since: Instant) -> Option<ReplyTo> {
        let (bytes, lane) = (mutation.encoded_len(), reply_to.lane());
        let all_bytes = self.queue_bytes + bytes;
        if all_bytes > QUEUE_BYTES_MAX && (self.queue.has(lane) || all_bytes > 2 * QUEUE_BYTES_MAX) {
            return Some(reply_to);
        }
        self.queue_bytes = all_bytes;
        if lane.0 != 0 && ![0, lane.0].contains(&std::mem::replace(&mut self.volume, lane.0)) {
            self.switched = Some(since);
        }
        self.queue.push(lane, Queued { reply_to, mutation, bytes, since });
        None
    }

    fn has_steps_of(&self, session: u64) -> bool {
        let queued = self.queue.iter().map(|queued| (&queued.reply_to, queued.name()));
        let batches = self.outstanding.values();
        let proposed = batches.flat_map(|batch| batch.waiters.iter().zip(batch.asked.iter().map(|(op, _)| *op)));
        queued.chain(proposed).any(|(waiter, op)| op == pb::AheadOp::NAME && waiter.session() == session)
    }

    fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.outstanding.is_empty()
    }

    /// Whether queued mutations may be proposed now.
    fn has_room(&self) -> bool {
        let is_step = |queued: &Queued| matches!(queued.mutation.op, Some(pb::mutation::Op::RestoreVolume(_)));
        match self.outstanding.len() {
            0 => !self.queue.is_empty(),
            OUTSTANDING_MAX.. => false,
            // A step of a restore fills an entry alone.
            _ => self.queue.len() >= SECOND_ENTRY_MUTATIONS || self.queue.iter().any(is_step),
        }
    }

    fn take_batch(&mut self, EntryTime { time, sets_clock }: EntryTime, tight: bool) -> (u64, Bytes) {
        let mut log_entry = pb::LogEntry { time: Some(time), mutations: Vec::new(), tight, sets_clock };
        let (waiters, asked, since) = (Vec::new(), Vec::new(), Instant::now());
        let mut batch = Batch { waiters, asked, entry: Bytes::new(), tight, since };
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
        }
        metrics::histogram!(crate::metrics::BATCH_MUTATIONS).record(log_entry.mutations.len() as f64);
        batch.entry = log_entry.encode_to_vec().into();
        self.batches += 1;
        let (id, entry) = (self.batches, batch.entry.clone());
        self.outstanding.insert(id, batch);
        (id, entry)
    }

    /// Returns who waits for proposals without an answer, and who for mutations that were never proposed.
    fn take_expired(&mut self) -> (Vec<ReplyTo>, Vec<ReplyTo>) {
        let mut unknown = Vec::new();
        self.outstanding.retain(|_, batch| {
            let keep = batch.since.elapsed() < DEADLINE;
            if !keep {
                unknown.append(&mut batch.waiters);
            }
            keep
        });
        let undone = self.queue.take_old(|queued| queued.since.elapsed() >= DEADLINE);
        self.queue_bytes -= undone.iter().map(|queued| queued.bytes).sum::<usize>();
        (unknown, undone.into_iter().map(|queued| queued.reply_to).collect())
    }
}

#[cfg(test)]
#[path = "propose_test.rs"]
mod tests;
