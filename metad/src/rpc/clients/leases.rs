//! Leases: which clients may answer questions about a directory by themselves. A lease covers the names in a directory,
//! its attributes, and those of the files whose names are all in it. Other files are leased by their link group.
//!
//! - A client trusts its leases until a moment that the leader promises anew with each frame. The leader never promises
//!   more than it is sure to lead. So a new leader finds no lease alive, and needs no table of its predecessor.
//! - When a log entry changes an inode, the leader recalls it (inodes.rs) or its lease from all others. Until they
//!   have confirmed that, or their promise has run out, no answer that depends on the change leaves (barriers.rs).
//! - A promise that follows a recall also reaches the client after it. So each recall has a deadline that no later
//!   promise moves.
//!
//! So no client sees what is new while another one still answers with what was. Only the table is here: `outbox` has
//! the streams, and the state machine reports the changes before anybody can see them.
//!
#![doc = include_str!("leases/recalls.md")]

mod budget;
mod inodes;
mod paths;
mod prefetched;
mod table;

use super::barriers::{ANY_VOLUME, Barriers, ChangeId, Needs};
use super::outbox::Outbox;
use budget::Pause;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::pb::{self, push};
use holdfast_rules::apply::Outcome;
use holdfast_rules::query::depends::{self, Depends};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Leases of one client. A recall of all of them fits into a frame.
const DIRS_MAX: usize = 196_608;
/// Clients learn how many they are from this number on.
const CROWD_MIN: usize = 100;
/// Remembered directories with a pause.
const PAUSES_MAX: usize = 16_384;
/// A client that keeps renewing its promise gets this long to confirm a recall. A mount needs up to 150 ms for the
/// names in its kernel (client/fuse/src/adapter/names.rs).
const CONFIRM_WITHIN: Duration = Duration::from_millis(200);
const LOOKS_EVERY: Duration = Duration::from_millis(5);
const FOLLOWER_LOOKS_EVERY: Duration = Duration::from_millis(1);

/// A volume and a directory or link group in it.
pub type Dir = (u32, u64);

struct Client {
    outbox: Arc<Outbox>,
    /// Its key in `Table::streams`.
    session: u64,
    promised_until: Instant,
    dirs: HashSet<Dir>,
    /// Counts how often the client started again from none.
    generation: u32,
    /// It gets no new promise. When the old one has run out, it starts again from none.
    is_full: bool,
    /// Since when it is refused further leases, because it holds its allowance.
    refused_since: Option<Instant>,
    /// Those that it has not confirmed. Their log indexes and deadlines ascend.
    recalls: VecDeque<Recall>,
}

struct Recall {
    change: ChangeId,
    sent: Instant,
    /// The promises from before the recall have run out by then.
    deadline: Instant,
    /// The session whose budget pays for the wait. None: the recall ends a lease.
    payer: Option<u64>,
}

/// What is recalled from each client.
type Recalled = BTreeMap<u64, pb::Recall>;

/// One mutation of a log entry.
struct Change<'a> {
    id: ChangeId,
    /// Its session, which forgets by itself what the operation changes. 0: none.
    sender: u64,
    op: Option<&'a pb::mutation::Op>,
    outcome: &'a Outcome,
}

impl Change<'_> {
    fn dirs(&self) -> impl Iterator<Item = Dir> {
        let effects = &self.outcome.effects;
        effects.dirs.iter().map(|dir| (effects.volume, *dir))
    }
}

#[derive(Default)]
struct Table {
    /// Log index of the newest change.
    latest: u64,
    clients: BTreeMap<u64, Client>,
    /// The newest stream of each session.
    streams: HashMap<u64, u64>,
    /// The streams that hold each lease.
    holders: HashMap<Dir, BTreeSet<u64>>,
    inodes: inodes::Inodes,
    /// Directories of all clients together, and their limit.
    leased_count: usize,
    leased_max: Option<usize>,
    pauses: HashMap<Dir, Pause>,
    last_changes: prefetched::LastChanges,
    barriers: Barriers<(Arc<Outbox>, pb::Response)>,
    /// When to look at the recalls of a client. They may be confirmed already.
    looks: BTreeSet<(Instant, u64)>,
    /// Clients whose stream has ended, by the end of their promises.
    gone: BTreeSet<(Instant, u64)>,
}

pub struct Leases {
    table: Mutex<Table>,
    in_use: AtomicBool,
    /// Some client may still contradict answers from this log index on, in some volume.
    contradicted_from: AtomicU64,
    /// Answers may begin to wait.
    waits: Notify,
}

impl Default for Leases {
    fn default() -> Leases {
        Leases {
            table: Mutex::default(),
            in_use: AtomicBool::new(false),
            contradicted_from: AtomicU64::new(u64::MAX),
            waits: Notify::default(),
        }
    }
}

impl Leases {
    pub(crate) fn set_max(&self, leased_max: usize) {
        self.table.lock().leased_max = Some(leased_max);
    }

    /// A client that can hold leases has connected.
    pub fn join(&self, outbox: &Arc<Outbox>) {
        let client = Client {
            outbox: outbox.clone(),
            session: 0,
            promised_until: Instant::now(),
            dirs: HashSet::new(),
            generation: 1,
            is_full: false,
            refused_since: None,
            recalls: VecDeque::new(),
        };
        let mut table = self.table.lock();
        self.expire(&mut table, Instant::now());
        table.clients.insert(outbox.number(), client);
        self.in_use.store(true, Ordering::SeqCst);
    }

    /// Looks for streams that have ended. Their clients may trust their leases until the promises run out.
    pub fn leave(&self) {
        let all: Vec<_> = self.table.lock().clients.values().map(|client| client.outbox.clone()).collect();
        all.iter().filter(|outbox| outbox.is_closed()).for_each(|outbox| self.left(outbox));
    }

    /// The same for one stream, which is closed.
    pub(crate) fn left(&self, outbox: &Outbox) {
        let mut table = self.table.lock();
        if let Some(until) = table.clients.get(&outbox.number()).map(|client| client.promised_until) {
            table.gone.insert((until, outbox.number()));
        }
        self.expire(&mut table, Instant::now());
    }

    /// The client sent this frame, and has confirmed the recalls that it names. It may trust its leases for `lasts`
    /// from the moment on at which it sent the frame.
    pub fn renew(&self, outbox: &Outbox, frame: &pb::ClientFrame, lasts: Duration) {
        let (now, recalled) = (Instant::now(), frame.recalled);
        let mut table = self.table.lock();
        table.set_session(outbox.number(), outbox.session());
        let crowd = Some(table.clients.len()).filter(|count| *count >= CROWD_MIN).unwrap_or(0) as u32;
        let Some(client) = table.clients.get_mut(&outbox.number()) else { return };
        if client.is_full && client.promised_until <= now {
            table.forget_dirs(outbox.number());
        }
        let leases_max = table.allowance(outbox).max(1) as u32;
        if let Some(client) = table.clients.get_mut(&outbox.number()).filter(|client| !client.is_full) {
            client.promise(frame, now, lasts, crowd, leases_max);
        }
        table.end_recalls(outbox.number(), now, true, |recall| recall.change.0 <= recalled);
        self.publish(&table);
    }

    /// A log entry changes the state, and nobody can see it yet. `sender`: the session that sent a mutation. It forgets
    /// by itself what its operation changes.
    pub fn changed(&self, index: u64, outcomes: &[Outcome], sender: impl Fn(usize) -> u64) {
        let change = |(at, outcome)| Change { id: (index, at), sender: sender(at), op: None, outcome };
        self.recall_for(index, outcomes.iter().enumerate().map(change));
    }

    /// The same, where the operations are known.
    pub(crate) fn applied(&self, index: u64, entry: &pb::LogEntry, outcomes: &[Outcome]) {
        let changes = outcomes.iter().enumerate().map(|(at, outcome)| {
            let mutation = entry.mutations.get(at);
            let sender = mutation.map_or(0, |mutation| mutation.session);
            Change { id: (index, at), sender, op: mutation.and_then(|mutation| mutation.op.as_ref()), outcome }
        });
        self.recall_for(index, changes);
    }

    fn recall_for<'a>(&self, index: u64, changes: impl Iterator<Item = Change<'a>>) {
        if !self.in_use.load(Ordering::SeqCst) || bugs::planted(Bug::SilentRecall) {
            return;
        }
        let now = Instant::now();
        let mut table = self.table.lock();
        table.latest = index;
        let mut recalls = Recalled::new();
        for change in changes {
            let effects = &change.outcome.effects;
            let volume = effects.volume;
            change.dirs().for_each(|dir| table.last_changes.note(dir, index, now));
            let mut count = match table.recall_inodes(&change, now, &mut recalls) {
                Some(count) => count,
                None => table.recall_dirs(&change, now, &mut recalls),
            };
            count += table.recall_paths(&change, now, &mut recalls);
            if count > 0 || (volume != ANY_VOLUME && table.barriers.has_open(volume)) {
                let depends = change.op.map_or(Depends::OnVolume, |op| depends::of_mutation(op, change.outcome));
                let needs = table.barriers.needs(volume, change.id, depends);
                let is_narrow = bugs::planted(Bug::NarrowBarrier);
                let inos = effects.inos.iter().chain(&effects.dirs).copied().filter(|_| !is_narrow).collect();
                table.barriers.open(volume, change.id, inos, count, needs);
            }
        }
        if recalls.is_empty() {
            return;
        }
        for (number, recall) in recalls {
            let Some(client) = table.clients.get(&number) else { continue };
            let event = push::Event::Recall(pb::Recall { log_index: index, ..recall });
            client.outbox.push(pb::Push { event: Some(event) });
        }
        self.expire(&mut table, now);
        self.waits.notify_one();
    }

    /// Sends answers that show one volume, except those that some client may still contradict. They wait.
    pub(crate) fn answer(&self, volume: u32, outbox: &Arc<Outbox>, responses: Vec<pb::Response>) {
        let pass = |response| self.pass_query(volume, outbox, response, || Depends::OnVolume);
        outbox.respond(responses.into_iter().filter_map(pass).collect::<Vec<_>>());
    }

    /// Keeps the answer to a query while it must wait, and then sends it. Returns any other.
    pub(crate) fn pass_query(
        &self,
        volume: u32,
        outbox: &Arc<Outbox>,
        response: pb::Response,
        depends: impl FnOnce() -> Depends,
    ) -> Option<pb::Response> {
        if response.log_index < self.contradicted_from.load(Ordering::SeqCst) {
            return Some(response);
        }
        let (index, depends) = (response.log_index, depends());
        let barriers = &mut self.table.lock().barriers;
        let needs = barriers.needs(volume, (index, usize::MAX), depends);
        barriers.pass(needs, index, (outbox.clone(), response)).map(|(_, response)| response)
    }

    /// The same for the answer to the mutation at this place of its log entry.
    pub(crate) fn pass_mutation(
        &self,
        at: usize,
        outbox: &Arc<Outbox>,
        response: pb::Response,
    ) -> Option<pb::Response> {
        let index = response.log_index;
        if index < self.contradicted_from.load(Ordering::SeqCst) {
            return Some(response);
        }
        let passed =
            self.table.lock().barriers.pass(Needs::These(vec![(index, at)]), index, (outbox.clone(), response));
        passed.map(|(_, response)| response)
    }

    /// Up to this log index, no client contradicts the state any more.
    pub(crate) fn undisputed(&self, applied: u64) -> u64 {
        applied.min(self.contradicted_from.load(Ordering::SeqCst) - 1)
    }

    /// The same, but not older than any answer up to `applied` that was sent. Such an answer may have passed a recall
    /// of another volume, and this waits for the end of that recall.
    pub(crate) async fn undisputed_and_current(&self, applied: u64) -> u64 {
        let passed = self.table.lock().barriers.newest_passed.min(applied);
        loop {
            let undisputed = self.undisputed(applied);
            if undisputed >= passed {
                return undisputed;
            }
            tokio::time::sleep(FOLLOWER_LOOKS_EVERY).await;
        }
    }

    /// Sends what waits for clients that are silent, once their promises have run out. Runs until the process ends.
    pub async fn watch(self: Arc<Self>) {
        loop {
            self.waits.notified().await;
            while self.contradicted_from.load(Ordering::SeqCst) != u64::MAX {
                tokio::time::sleep(LOOKS_EVERY).await;
                self.expire(&mut self.table.lock(), Instant::now());
            }
        }
    }

    /// Ends the recalls whose deadline or promise is over, and forgets clients that are gone and have no promise left.
    fn expire(&self, table: &mut Table, now: Instant) {
        while let Some(number) = pop_due(&mut table.looks, now) {
            let Some(promised_until) = table.clients.get(&number).map(|client| client.promised_until) else { continue };
            let end = |recall: &Recall| recall.deadline.min(promised_until);
            table.end_recalls(number, now, false, |recall| end(recall) <= now);
            let next = table.clients.get(&number).and_then(|client| client.recalls.front()).map(end);
            table.looks.extend(next.map(|at| (at, number)));
        }
        while let Some(number) = pop_due(&mut table.gone, now) {
            table.end_recalls(number, now, false, |_| true);
            table.forget_dirs(number);
            table.set_session(number, 0);
            table.clients.remove(&number);
        }
        self.publish(table);
    }

    fn publish(&self, table: &Table) {
        self.contradicted_from.store(table.barriers.first(), Ordering::SeqCst);
    }
}

fn pop_due(times: &mut BTreeSet<(Instant, u64)>, now: Instant) -> Option<u64> {
    times.first().filter(|(at, _)| *at <= now)?;
    times.pop_first().map(|(_, number)| number)
}

impl Client {
    fn promise(&mut self, frame: &pb::ClientFrame, now: Instant, lasts: Duration, crowd: u32, leases_max: u32) {
        self.promised_until = self.promised_until.max(now + lasts);
        let (moment_us, lasts_us) = (frame.moment_us, lasts.as_micros() as u32);
        let promise = pb::Promise { moment_us, lasts_us, generation: self.generation, crowd, leases_max };
        self.outbox.promise(promise, frame.requests.is_empty());
    }
}

#[cfg(test)]
#[path = "leases_test.rs"]
mod tests;
