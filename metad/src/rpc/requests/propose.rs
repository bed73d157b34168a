//! Proposer: gathers the mutations of all streams into log entries. With at most two entries outstanding, the next
//! entry takes all that is queued, or else fair shares of it. If nothing else is queued, an entry has one mutation and
//! does not wait. Answers come on Raft's thread as entries are applied.

mod pending;
mod retries;

use super::fair_queue::Lane;
use super::grouped::Grouped;
use super::status;
use super::step_order::StepOrder;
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
use holdfast_daemon::process::metrics as recorder;
use holdfast_proto::pb::{self, FailureCode};
use holdfast_proto::{FsErrno, Op};
use holdfast_rules::apply::{Outcome, Verdict};
use holdfast_rules::store::records::Access;
use holdfast_rules::store::{KvCommit, read};
use parking_lot::Mutex;
use pending::{Batch, Pending};
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// A proposal waits for the disks as long as a quorum answers heartbeats. After this much silence, it is answered with
/// "unknown". A leader that is cut off would otherwise keep it for ever.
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
    state: Mutex<Pending>,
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
            state: Mutex::default(),
            step_order: StepOrder::default(),
        })
    }

    /// The clock that stamps log entries.
    pub fn clock(&self) -> Arc<ClusterClock> {
        self.clock.clone()
    }

    /// Queues mutations whose shape was checked. Each request id is answered exactly once.
    pub(crate) fn submit(self: &Arc<Self>, mutations: impl IntoIterator<Item = (ReplyTo, pb::Mutation)>) {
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

    /// The owners whose steps have arrived here, and have no outcome yet.
    pub(crate) fn sessions_with_steps(&self) -> BTreeSet<u64> {
        self.state.lock().sessions_with_steps()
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
                state.take_batch(self.entry_time(), tight, self.node.leadership().term)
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
                let batch = self.state.lock().end_batch(id);
                // The next entry goes out first, because it does not depend on these answers.
                self.launch();
                let waiters = batch.as_ref().map_or(&[][..], |batch| &batch.waiters);
                self.hub.applied(&outcomes, |at| waiters.get(at).map_or(0, ReplyTo::session));
                self.owners.note(&outcomes);
                if let Some(mut batch) = batch {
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
                    self.answer(&mut batch, log_index, outcomes);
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
            let batch = state.batch(id);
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
                    if this.state.lock().batch(id).is_some() {
                        this.send(id, entry);
                    }
                });
            }
            None => self.drop_batch(id, || status::not_leader(&self.node)),
        }
    }

    fn drop_batch(&self, id: u64, failure: impl Fn() -> pb::Failure) {
        let batch = self.state.lock().end_batch(id);
        if let Some(batch) = batch {
            self.fail_all(batch.into_all_waiters(), failure);
        }
    }

    fn answer(self: &Arc<Self>, batch: &mut Batch, index: u64, outcomes: Vec<Outcome>) {
        let Batch { waiters, retries, entry, tight, .. } = batch;
        let retries = retries.drain(..).filter_map(|(at, retry)| Some((at, (retry, outcomes.get(at)?.clone()))));
        let retries: Vec<_> = retries.collect();
        let mut to_streams = Grouped::new(&self.leases);
        for (at, (waiter, outcome)) in waiters.drain(..).zip(outcomes).enumerate().chain(retries) {
            match waiter {
                waiter if !outcome.effects.owned.is_empty() => self.park(waiter, entry, at, outcome),
                ReplyTo::Stream { outbox, request, opens, asked } => {
                    if let Some(asked) = asked {
                        self.audit.ended(*asked, &outcome.verdict);
                    }
                    if opens {
                        self.attach(&outbox, &outcome.verdict);
                    }
                    let tight = *tight && matches!(outcome.verdict, Verdict::Refused(FsErrno::NoSpc));
                    let is_retry = outcome.effects.volume == 0 && !opens;
                    let response = status::response(request, index, status::of_outcome(outcome));
                    to_streams.add_answer(at, is_retry, outbox, pb::Response { tight, ..response });
                }
                // The receiver may be gone.
                ReplyTo::Local(sender) => drop(sender.send(Ok(outcome))),
            }
        }
        to_streams.flush();
    }

    /// Proposes a mutation again when others have returned the directories that it needs.
    fn park(self: &Arc<Self>, waiter: ReplyTo, entry: &Bytes, at: usize, outcome: Outcome) {
        // This node has encoded the entry.
        let mutations = pb::LogEntry::decode(entry.clone()).unwrap_or_default().mutations;
        let Some(mutation) = mutations.into_iter().nth(at) else { return };
        let (this, volume) = (self.clone(), outcome.effects.volume);
        self.runtime.spawn(async move {
            this.owners.returned(volume, mutation.session, &outcome.effects.owned).await;
            this.submit([(waiter, mutation)]);
        });
    }

    fn attach(&self, outbox: &Arc<Outbox>, verdict: &Verdict) {
        if let Verdict::Reply(reply) = verdict
            && let Ok(opened) = pb::OpenSessionReply::decode(reply.clone())
        {
            let access = Access { root: opened.root, read_only: opened.read_only };
            self.hub.attach(opened.session, opened.volume, access, outbox);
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
    pub(crate) async fn sweep(self: Arc<Self>) {
        loop {
            let is_idle = self.state.lock().is_idle();
            tokio::time::sleep(if is_idle { IDLE_SWEEP_INTERVAL } else { SWEEP_INTERVAL }).await;
            let confirmed_term = self.node.confirmed_term(DEADLINE);
            let (unknown, undone) = self.state.lock().take_expired(confirmed_term, Instant::now());
            self.fail_all(unknown, || {
                status::failure(FailureCode::Unknown, String::new(), "no quorum answered in time")
            });
            self.fail_all(undone, || status::failure(FailureCode::Unavailable, String::new(), "no quorum answers"));
            self.launch();
        }
    }
}
