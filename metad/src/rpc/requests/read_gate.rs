//! ReadGate: answers queries from a state that is certainly new enough. If this node leads and its tenure is valid,
//! that is at once. Otherwise one round serves all queries that wait: a leader asks a quorum whether it still leads,
//! and a follower asks the leader for its log index.
//!
//! A follower's state may be newer than that index, and a client may still contradict the newest changes
//! (rpc/clients/leases). Such an answer waits until the leader has named its index as well.

use super::leader_index::LeaderIndex;
use super::prefetches::{Asker, Prefetches};
use super::propose::Clients;
use super::status;
use crate::error::Fatal;
use crate::raft::node::{RaftNode, ReadError};
use crate::rpc::clients::leases::Leases;
use crate::rpc::clients::outbox::{Outbox, response_bytes};
use crate::rpc::clients::owners::Owners;
use crate::rpc::clients::push::Hub;
use crate::rpc::clients::{page_bases, subscriptions, unsaved, who};
use crate::sealing::Sealing;
use crate::store::failure::with_causes;
use crate::store::image_dir::is_damage;
use holdfast_daemon::process::metrics as recorder;
use holdfast_daemon::process::task;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::op::ask_name;
use holdfast_proto::{ROOT_INO, pb};
use holdfast_rules::apply::Verdict;
use holdfast_rules::apply::sessions::access;
use holdfast_rules::query;
use holdfast_rules::query::depends::{self, Depends};
use holdfast_rules::query::prefetch::Walk;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, read};
use parking_lot::Mutex;
use prost::Message;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A stream with many queries, such as of large directories, lets others go first after this time. A request
/// waits for one such turn of each busy stream on its way in, and again on its way out.
const TURN: Duration = Duration::from_micros(300);
/// Most queries that wait for a quorum round. Beyond it, clients are told to retry.
const WAITING_MAX: usize = 65_536;
/// Most bytes of a follower's answers that wait. Beyond it, clients are told to ask the leader.
const EARLY_BYTES_MAX: usize = 64 << 20;
/// Pause between rounds that only wait for a client which is silent, and may still contradict the newest changes.
const SILENCE_PAUSE: Duration = Duration::from_millis(1);
/// The leader holds back by itself what clients may contradict (`Leases::answer`).
const ALL: u64 = u64::MAX;

/// A query, and where its answer goes.
pub struct Ask {
    pub outbox: Arc<Outbox>,
    pub request: u64,
    pub query: pb::Query,
}

impl Ask {
    fn is_prefetch(&self) -> bool {
        matches!(self.query.ask, Some(pb::query::Ask::Prefetch(_))) && self.outbox.can_lease()
    }

    fn precedes_deletions(&self) -> bool {
        matches!(self.query.ask, Some(pb::query::Ask::DeletedSlices(ask)) if ask.unneeded_only)
    }
}

/// Answers for one stream.
type Run = (Arc<Outbox>, Vec<pb::Response>);

struct Answered {
    volume: u32,
    /// Log index of the state.
    index: u64,
    verdict: Verdict,
    /// Others who own what the answer shows, each with a directory.
    owned: Vec<(u64, u64)>,
}

#[derive(Default)]
struct State {
    waiting: Vec<Ask>,
    /// A follower's answers that are too new to be sent.
    early: Vec<(Arc<Outbox>, pb::Response)>,
    early_bytes: usize,
    round: bool,
}

pub struct ReadGate {
    node: Arc<RaftNode>,
    fatal: Fatal,
    sealing: Arc<Sealing>,
    hub: Arc<Hub>,
    leases: Arc<Leases>,
    owners: Arc<Owners>,
    leader: LeaderIndex,
    prefetches: Prefetches,
    state: Mutex<State>,
}

impl ReadGate {
    pub fn new(
        node: Arc<RaftNode>,
        fatal: Fatal,
        sealing: Arc<Sealing>,
        Clients { hub, leases, owners }: Clients,
        leader: LeaderIndex,
    ) -> Arc<ReadGate> {
        let (prefetches, state) = (Prefetches::new(), Mutex::default());
        Arc::new(ReadGate { node, fatal, sealing, hub, leases, owners, leader, prefetches, state })
    }

    /// Answers queries whose shape was checked, now or after a quorum round.
    pub async fn ask(self: &Arc<Self>, asks: Vec<Ask>) {
        if asks.is_empty() {
            return;
        }
        if self.node.tenure_is_sure() || bugs::planted(Bug::StaleReads) {
            return self.answer_all(asks, ALL).await;
        }
        if !self.node.leadership().is_self && !asks.iter().all(|ask| ask.outbox.only_reads()) {
            return self.fail_all(asks, || status::not_leader(&self.node));
        }
        self.queue(asks);
    }

    /// The log index for `LeaderIndex`, on the leader. No client contradicts it, and no answer so far is newer.
    ///
    /// # Errors
    /// This node does not lead, or no quorum answered in time.
    pub(crate) async fn undisputed(&self) -> Result<u64, ReadError> {
        if !self.node.tenure_is_sure() {
            self.node.read_index().await?;
        }
        let applied = self.node.store().view(crate::raft::state::state_machine::applied_index);
        let applied = applied.map_err(|error| {
            self.fatal.raise(format!("read the applied log index: {}", with_causes(&error)));
            ReadError::NoQuorum
        })?;
        Ok(self.leases.undisputed_and_current(applied).await)
    }

    fn queue(self: &Arc<Self>, asks: Vec<Ask>) {
        let mut state = self.state.lock();
        if state.waiting.len() + asks.len() > WAITING_MAX {
            drop(state);
            let busy = || status::failure(pb::FailureCode::Unavailable, String::new(), "too many queries wait");
            return self.fail_all(asks, busy);
        }
        state.waiting.extend(asks);
        self.begin_rounds(&mut state);
    }

    fn begin_rounds(self: &Arc<Self>, state: &mut State) {
        if !std::mem::replace(&mut state.round, true) {
            let this = self.clone();
            task::spawn(async move { this.rounds().await });
        }
    }

    /// Makes rounds until nothing waits. A round serves only what waited before it began.
    async fn rounds(self: Arc<Self>) {
        loop {
            let (asks, early) = {
                let mut state = self.state.lock();
                let State { waiting, early, early_bytes, round } = &mut *state;
                (*round, *early_bytes) = (!waiting.is_empty() || !early.is_empty(), 0);
                (std::mem::take(waiting), std::mem::take(early))
            };
            if asks.is_empty() && early.is_empty() {
                return;
            }
            metrics::counter!(crate::metrics::READ_INDEX_ROUNDS).increment(1);
            match self.round().await {
                Ok(undisputed) => {
                    let is_stuck = asks.is_empty() && early.iter().all(|(_, answer)| answer.log_index > undisputed);
                    for (outbox, response) in early {
                        self.send((outbox, vec![response]), undisputed);
                    }
                    self.answer_by_stream(asks, undisputed);
                    if is_stuck {
                        tokio::time::sleep(SILENCE_PAUSE).await;
                    }
                }
                Err(error) => {
                    let failure = || status::of_read_error(&self.node, &error);
                    early.into_iter().for_each(|(outbox, late)| outbox.respond([status::failed(late.id, failure())]));
                    self.fail_all(asks, failure);
                }
            }
        }
    }

    /// Makes sure that this node's state is new enough. Returns up to which log index answers may be sent.
    async fn round(&self) -> Result<u64, ReadError> {
        if self.node.leadership().is_self {
            self.node.read_index().await.map(|()| ALL)
        } else {
            self.leader.reach().await
        }
    }

    /// Starts one task for each stream, so that a client that reads no answers does not hold up the others.
    fn answer_by_stream(self: &Arc<Self>, asks: Vec<Ask>, undisputed: u64) {
        let mut asks = asks.into_iter().peekable();
        while let Some(first) = asks.next() {
            let outbox = first.outbox.clone();
            let mut run = vec![first];
            while let Some(next) = asks.next_if(|ask| Arc::ptr_eq(&ask.outbox, &outbox)) {
                run.push(next);
            }
            let this = self.clone();
            task::spawn(async move { this.answer_all(run, undisputed).await });
        }
    }

    async fn answer_all(self: &Arc<Self>, asks: Vec<Ask>, undisputed: u64) {
        metrics::counter!(crate::metrics::READS).increment(asks.len() as u64);
        let mut started = Instant::now();
        let mut last = started;
        let mut answered: Option<Run> = None;
        for ask in asks {
            let response = match self.answer(&ask) {
                Ok(Answered { volume, owned, .. }) if !owned.is_empty() => {
                    self.park(ask, volume, owned);
                    continue;
                }
                Ok(answered)
                    if ask.is_prefetch() && matches!(answered.verdict, Verdict::Reply(_)) && undisputed == ALL =>
                {
                    task::spawn(self.clone().prefetch(ask, answered));
                    continue;
                }
                Ok(answered) if ask.precedes_deletions() && undisputed == ALL => {
                    task::spawn(self.clone().respond_with_unneeded(ask, answered));
                    continue;
                }
                Ok(answered) if undisputed == ALL => match self.with_file_use(&ask, answered) {
                    Ok(answered) => self.respond(&ask, answered, ALL),
                    Err(error) => Some(self.store_failed(&ask, &error)),
                },
                Ok(answered) => self.respond(&ask, answered, undisputed),
                Err(error) => Some(self.store_failed(&ask, &error)),
            };
            let now = Instant::now();
            let name = ask.query.ask.as_ref().map_or("none", ask_name);
            recorder::record(crate::metrics::QUERY_SECONDS, name, now - std::mem::replace(&mut last, now));
            match &mut answered {
                Some((outbox, responses)) if Arc::ptr_eq(outbox, &ask.outbox) => responses.extend(response),
                _ => self.flush(answered.replace((ask.outbox.clone(), Vec::from_iter(response))), undisputed),
            }
            if started.elapsed() > TURN {
                self.flush(answered.take(), undisputed);
                ask.outbox.wait_for_sending().await;
                tokio::task::yield_now().await;
                started = Instant::now();
                last = started;
            }
        }
        self.flush(answered, undisputed);
    }

    /// Stops this node.
    fn store_failed(&self, ask: &Ask, error: &StoreError) -> pb::Response {
        tracing::error!(%error, "{}", failure_message(error));
        self.fatal.raise(format!("answer a query: {}", with_causes(error)));
        status::failed(ask.request, status::failure(pb::FailureCode::Unavailable, String::new(), "this node stops"))
    }

    /// Fills the empty answer to a prefetch, and sends it.
    async fn prefetch(self: Arc<Self>, ask: Ask, Answered { volume, index, .. }: Answered) {
        let Ask { outbox, query, request } = &ask;
        let Some(wire @ pb::query::Ask::Prefetch(prefetch)) = &query.ask else { return };
        // If the generation changes meanwhile, the client ignores the whole answer.
        let (mut walk, lease, began) = (Walk::new(query, prefetch), self.leases.generation(outbox), Instant::now());
        let (store, session) = (self.node.store(), query.session);
        let asker = Asker { store, hub: &self.hub, leases: &self.leases, outbox, session, volume };
        let index = match self.prefetches.walk(&mut walk, asker).await {
            Ok(last) => last.max(index),
            Err(error) => return outbox.respond([self.store_failed(&ask, &error)]),
        };
        recorder::record(crate::metrics::QUERY_SECONDS, ask_name(wire), began.elapsed());
        let verdict = Verdict::Reply(walk.into_reply().encode_to_vec().into());
        let depends = depends::of_query(wire, &verdict);
        let response = pb::Response { lease, ..status::response(*request, index, status::of_verdict(verdict)) };
        outbox.respond(self.leases.pass_query(volume, outbox, response, || depends));
    }

    /// Sends a list of deleted slices, without those that a mount still needs.
    async fn respond_with_unneeded(self: Arc<Self>, ask: Ask, mut answered: Answered) {
        if let Verdict::Reply(reply) = &mut answered.verdict {
            let mut deleted = pb::DeletedSlicesReply::decode(reply.clone()).unwrap_or_default();
            let store = self.node.store();
            match page_bases::withhold_needed(&self.hub, store, answered.volume, &mut deleted.slices).await {
                Ok(()) => *reply = deleted.encode_to_vec().into(),
                Err(error) => return ask.outbox.respond([self.store_failed(&ask, &error)]),
            }
        }
        ask.outbox.respond(self.respond(&ask, answered, ALL));
    }

    /// Adds to the answer about a file which sessions are using it, or may be.
    fn with_file_use(&self, Ask { query, .. }: &Ask, mut answered: Answered) -> Result<Answered, StoreError> {
        if let Some(pb::query::Ask::OrphanUse(ask)) = &query.ask
            && let Verdict::Reply(reply) = &mut answered.verdict
            && pb::OrphanUseReply::decode(reply.clone()).is_ok_and(|found| found.is_orphan)
        {
            let is_shared = self.hub.is_shared(self.node.store(), answered.volume, query.session, ask.ino)?;
            *reply = pb::OrphanUseReply { is_orphan: true, is_unshared: !is_shared }.encode_to_vec().into();
        }
        if let (Some(pb::query::Ask::Who(ask)), Verdict::Reply(reply)) = (&query.ask, &answered.verdict) {
            let known = pb::WhoHasReply::decode(reply.clone()).unwrap_or_default();
            answered.verdict = who::answer(&self.hub, self.node.store(), answered.volume, (query, ask), known)?;
        }
        Ok(answered)
    }

    /// None: the leader holds the answer back, and sends it when no client can contradict it.
    fn respond(
        &self,
        ask: &Ask,
        Answered { volume, index, mut verdict, .. }: Answered,
        undisputed: u64,
    ) -> Option<pb::Response> {
        let lease = self.lease(ask, volume, index, &mut verdict);
        let response =
            pb::Response { lease, ..status::response(ask.request, index, status::of_verdict(verdict.clone())) };
        let depends = || ask.query.ask.as_ref().map_or(Depends::OnVolume, |ask| depends::of_query(ask, &verdict));
        if undisputed == ALL { self.leases.pass_query(volume, &ask.outbox, response, depends) } else { Some(response) }
    }

    /// An answer that another session's work may change waits for that work. A follower leaves it to the leader.
    fn park(self: &Arc<Self>, ask: Ask, volume: u32, owned: Vec<(u64, u64)>) {
        if !self.node.leadership().is_self {
            return self.fail_all(vec![ask], || status::not_leader(&self.node));
        }
        let this = self.clone();
        task::spawn(async move {
            this.owners.returned(volume, ask.query.session, &owned).await;
            this.queue(vec![ask]);
        });
    }

    /// Answers one query from one state.
    fn answer(&self, Ask { query, outbox, .. }: &Ask) -> Result<Answered, StoreError> {
        self.node.store().view(|view| {
            let index = crate::raft::state::state_machine::applied_index(view)?;
            let volume = read::session(view, query.session)?.map_or(0, |session| session.volume);
            let verdict = query::answer_with(view, query, &|storage| self.sealing.open(storage))?;
            if !outbox.only_reads() {
                self.hub.interests.answered(query, &verdict);
            }
            let owned = query::owned::in_the_way(view, query, &verdict)?;
            Ok(Answered { volume, index, verdict: self.with_memory(view, volume, query, verdict), owned })
        })
    }

    /// Adds what clients have told the leader, and notes what they tell it. The state does not know that.
    fn with_memory(&self, view: &dyn KvRead, volume: u32, query: &pb::Query, verdict: Verdict) -> Verdict {
        let status = match (&query.ask, &verdict) {
            (Some(pb::query::Ask::Group(ask)), Verdict::Reply(reply)) => {
                let now = (self.node.leadership().term, Instant::now());
                return self.hub.fleet.groups.lock().answer(volume, ask, reply.clone(), now);
            }
            (Some(pb::query::Ask::Follow(ask)), Verdict::Reply(reply)) => {
                let mut reply = pb::FollowReply::decode(reply.clone()).unwrap_or_default();
                let mut subscriptions = self.hub.notices.subscriptions.lock();
                ask.closed.iter().for_each(|ino| subscriptions.remove(query.session, *ino));
                reply.followed.retain(|ino| subscriptions.add(volume, query.session, *ino));
                return Verdict::Reply(reply.encode_to_vec().into());
            }
            (Some(pb::query::Ask::Changes(_)), Verdict::Reply(_)) => {
                self.hub.notices.subscriptions.lock().add(volume, query.session, subscriptions::CHANGE_LOG);
                None
            }
            (Some(pb::query::Ask::Volume(ask)), Verdict::Reply(reply)) if !ask.without_sessions => {
                pb::VolumeStatusReply::decode(reply.clone()).ok()
            }
            _ => None,
        };
        let Some(mut status) = status else { return verdict };
        let volume = status.settings.as_ref().map_or(0, |settings| settings.id);
        status.unsaved = unsaved::of_volume(&self.hub.unsaved.all(), volume);
        status.fenced = self.hub.fenced.of(&status.sessions);
        status.waiting_jobs = self.hub.fleet.waiting_jobs.of(volume);
        let groups = self.hub.fleet.groups.lock().status(Some(volume), Instant::now());
        status.cache_groups = groups.into_iter().map(|(_, group)| group).collect();
        hide_others(view, &query.identity, &mut status);
        Verdict::Reply(status.encode_to_vec().into())
    }

    /// Leases what covers an answer, and appends the terms to it. Returns the lease's generation; 0: none.
    fn lease(&self, Ask { outbox, query, .. }: &Ask, volume: u32, index: u64, verdict: &mut Verdict) -> u32 {
        let Some(ask) = query.ask.as_ref().filter(|_| outbox.can_lease()) else { return 0 };
        let Some(inodes) = query::leased::inodes(ask, verdict) else { return 0 };
        let is_entry = matches!(ask, pb::query::Ask::Lookup(_) | pb::query::Ask::Getattr(_));
        let may_be_path = is_entry && matches!(verdict, Verdict::Reply(_));
        let of_paths = if may_be_path { self.leases.grant_paths(outbox, volume, &inodes, index) } else { None };
        let (generation, mut terms) = match (self.leases.grant_inodes(outbox, volume, &inodes, index), of_paths) {
            (Some(granted), _) => granted,
            (None, Some(generation)) => (generation, pb::LeaseTerms { only_paths: true, ..Default::default() }),
            (None, None) => return 0,
        };
        terms.covers_paths = of_paths == Some(generation);
        if let Verdict::Reply(reply) = verdict
            && terms != pb::LeaseTerms::default()
        {
            *reply = [&reply[..], &terms.encode_to_vec()].concat().into();
        }
        generation
    }

    fn flush(self: &Arc<Self>, answered: Option<Run>, undisputed: u64) {
        if let Some(run) = answered {
            self.send(run, undisputed);
        }
    }

    /// Sends answers up to the log index `undisputed`. The others wait for a further round.
    fn send(self: &Arc<Self>, (outbox, responses): Run, undisputed: u64) {
        let (go, early): (Vec<_>, Vec<_>) =
            responses.into_iter().partition(|response| response.log_index <= undisputed);
        outbox.respond(go);
        if !early.is_empty() {
            let mut state = self.state.lock();
            state.early_bytes += early.iter().map(response_bytes).sum::<usize>();
            if state.early_bytes > EARLY_BYTES_MAX {
                drop(state);
                let much = || status::failure(pb::FailureCode::Unavailable, String::new(), "too many answers wait");
                return outbox.respond(early.into_iter().map(|response| status::failed(response.id, much())));
            }
            state.early.extend(early.into_iter().map(|response| (outbox.clone(), response)));
            self.begin_rounds(&mut state);
        }
    }

    fn fail_all(&self, asks: Vec<Ask>, failure: impl Fn() -> pb::Failure) {
        for ask in asks {
            ask.outbox.respond([status::failed(ask.request, failure())]);
        }
    }
}

/// Removes the machines of others from the leader's additions, unless the caller has a grant for the whole volume.
fn hide_others(view: &dyn KvRead, identity: &str, status: &mut pb::VolumeStatusReply) {
    let name = status.settings.as_ref().map_or("", |settings| &settings.name);
    if matches!(access::of(view, identity, name), Ok(Some(granted)) if granted.root == ROOT_INO) {
        return;
    }
    let is_own = |session| status.sessions.iter().any(|info| info.session == session && info.identity == identity);
    status.unsaved.retain(|unsaved| is_own(unsaved.session));
    status.fenced.retain(|fenced| is_own(fenced.session));
    status.cache_groups.clear();
}

/// The log line for a query that the store could not answer. A full disk must not send the operator looking for damage.
fn failure_message(error: &StoreError) -> &'static str {
    if is_damage(error) {
        "a query found damaged data; this node stops"
    } else {
        "a query could not read the state; this node stops"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_stopped_on_a_full_disk_is_not_called_damaged() {
        let full = StoreError::Poisoned("write journal.tmp: No space left on device".to_owned());
        assert!(!failure_message(&full).contains("damaged"));
        let damaged = StoreError::Damaged { what: "image", detail: "wrong checksum".to_owned() };
        assert!(failure_message(&damaged).contains("damaged"));
    }
}
