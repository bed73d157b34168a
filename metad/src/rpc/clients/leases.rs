//! Leases: which clients may answer questions about a directory by themselves. A lease covers the names in a directory,
//! its attributes, and those of the files whose names are all in it.
//!
//! - A client trusts its leases until a moment that the leader promises anew with each frame. The leader never promises
//!   more than it is sure to lead. So a new leader finds no lease alive, and needs no table of its predecessor.
//! - When a log entry changes a directory, the leader recalls it from all others who hold it. Until they have confirmed
//!   that, or their promise has run out, no answer leaves this node that shows the new state of that volume.
//! - A promise that follows a recall also reaches the client after it. So each recall has a deadline that no later
//!   promise moves.
//!
//! So no client sees what is new while another one still answers with what was. Only the table is here: `outbox` has
//! the streams, and the state machine reports the changes before anybody can see them.

use super::barriers::{ANY_VOLUME, Barriers};
use super::outbox::Outbox;
use holdfast_proto::faults::{self, Bug};
use holdfast_proto::pb::{self, push};
use holdfast_rules::apply::{EVERY_DIR, Outcome};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Directories of one client. With more, it starts again from none.
const DIRS_MAX: usize = 16_384;
/// A directory that clients took from each other is not leased for so long. Each time the pause doubles.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Remembered directories with a pause.
const PAUSES_MAX: usize = 16_384;
/// A client that keeps renewing its promise gets this long to confirm a recall. A mount needs up to 150 ms for the
/// names in its kernel (client/fuse/src/adapter/names.rs).
const CONFIRM_WITHIN: Duration = Duration::from_millis(200);
const LOOKS_EVERY: Duration = Duration::from_millis(5);
const FOLLOWER_LOOKS_EVERY: Duration = Duration::from_millis(1);

/// A volume and a directory in it.
pub type Dir = (u32, u64);

struct Client {
    outbox: Arc<Outbox>,
    promised_until: Instant,
    dirs: HashSet<Dir>,
    /// Counts how often the client started again from none.
    generation: u32,
    /// It gets no new promise. When the old one has run out, it starts again from none.
    is_full: bool,
    /// Those that it has not confirmed. Their log indexes and deadlines ascend.
    recalls: VecDeque<Recall>,
}

struct Recall {
    index: u64,
    volume: u32,
    /// The promises from before the recall have run out by then.
    deadline: Instant,
}

/// The recalled directories of each client.
type Recalled = BTreeMap<u64, Vec<Dir>>;

struct Pause {
    until: Instant,
    length: Duration,
}

#[derive(Default)]
struct Table {
    /// Log index of the newest change.
    latest: u64,
    clients: BTreeMap<u64, Client>,
    holders: HashMap<Dir, BTreeSet<u64>>,
    pauses: HashMap<Dir, Pause>,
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
    /// A client that can hold leases has connected.
    pub fn join(&self, outbox: &Arc<Outbox>) {
        let client = Client {
            outbox: outbox.clone(),
            promised_until: Instant::now(),
            dirs: HashSet::new(),
            generation: 1,
            is_full: false,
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
        let Some(client) = table.clients.get_mut(&outbox.number()) else { return };
        if !client.is_full {
            client.promise(frame, now, lasts);
        } else if client.promised_until <= now {
            table.forget_dirs(outbox.number());
        }
        table.end_recalls(outbox.number(), |recall| recall.index <= recalled);
        self.publish(&table);
    }

    /// Leases the directories that an answer shows, read at `index`. Returns the generation of the lease; 0: none.
    pub fn grant(&self, outbox: &Outbox, dirs: &[Dir], index: u64) -> u32 {
        if dirs.is_empty() || !self.in_use.load(Ordering::Relaxed) {
            return 0;
        }
        let now = Instant::now();
        let mut table = self.table.lock();
        let is_paused = |dir: &Dir| table.pauses.get(dir).is_some_and(|pause| now < pause.until);
        // Since the answer was read, something has changed.
        if index < table.latest || dirs.iter().any(is_paused) {
            return 0;
        }
        let Table { clients, holders, .. } = &mut *table;
        let Some(client) = clients.get_mut(&outbox.number()).filter(|client| !client.is_full) else { return 0 };
        client.is_full = client.dirs.len() + dirs.len() > DIRS_MAX;
        if client.is_full {
            return 0;
        }
        for dir in dirs.iter().filter(|dir| client.dirs.insert(**dir)) {
            holders.entry(*dir).or_default().insert(outbox.number());
        }
        client.generation
    }

    /// A log entry changes the state, and nobody can see it yet. `sender`: the session that sent a mutation. It forgets
    /// by itself what its operation changes.
    pub fn changed(&self, index: u64, outcomes: &[Outcome], sender: impl Fn(usize) -> u64) {
        if !self.in_use.load(Ordering::SeqCst) || faults::planted(Bug::SilentRecall) {
            return;
        }
        let now = Instant::now();
        let mut table = self.table.lock();
        table.latest = index;
        let mut recalls = Recalled::new();
        for (at, Outcome { effects, .. }) in outcomes.iter().enumerate() {
            let every = effects.dirs.contains(&EVERY_DIR).then(|| table.leased(effects.volume));
            for dir in every.as_ref().unwrap_or(&effects.dirs) {
                table.take_back((effects.volume, *dir), sender(at), now, &mut recalls);
            }
        }
        if recalls.is_empty() {
            return;
        }
        for (number, dirs) in recalls {
            table.recall(number, &dirs, index, now);
        }
        self.expire(&mut table, now);
        self.waits.notify_one();
    }

    /// Sends answers, except those that some client may still contradict. They wait.
    pub fn answer(&self, outbox: &Arc<Outbox>, responses: Vec<pb::Response>) {
        self.answer_in(ANY_VOLUME, outbox, responses);
    }

    /// The same for answers that show only one volume.
    pub(crate) fn answer_in(&self, volume: u32, outbox: &Arc<Outbox>, responses: Vec<pb::Response>) {
        let newest = responses.iter().map(|response| response.log_index).max().unwrap_or(0);
        if newest < self.contradicted_from.load(Ordering::SeqCst) {
            return outbox.respond(responses);
        }
        let mut table = self.table.lock();
        let pass = |answer: pb::Response| table.barriers.pass(volume, answer.log_index, (outbox.clone(), answer));
        let go: Vec<_> = responses.into_iter().filter_map(pass).collect();
        drop(table);
        outbox.respond(go.into_iter().map(|(_, answer)| answer));
    }

    /// Up to this log index, no client contradicts the state any more.
    pub fn undisputed(&self, applied: u64) -> u64 {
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
            table.end_recalls(number, |recall| end(recall) <= now);
            let next = table.clients.get(&number).and_then(|client| client.recalls.front()).map(end);
            table.looks.extend(next.map(|at| (at, number)));
        }
        while let Some(number) = pop_due(&mut table.gone, now) {
            table.end_recalls(number, |_| true);
            table.forget_dirs(number);
            table.clients.remove(&number);
        }
        self.publish(table);
    }

    fn publish(&self, table: &Table) {
        self.contradicted_from.store(table.barriers.first(ANY_VOLUME), Ordering::SeqCst);
    }
}

fn pop_due(times: &mut BTreeSet<(Instant, u64)>, now: Instant) -> Option<u64> {
    times.first().filter(|(at, _)| *at <= now)?;
    times.pop_first().map(|(_, number)| number)
}

impl Client {
    fn promise(&mut self, frame: &pb::ClientFrame, now: Instant, lasts: Duration) {
        self.promised_until = self.promised_until.max(now + lasts);
        let (moment_us, lasts_us) = (frame.moment_us, lasts.as_micros() as u32);
        let promise = pb::Promise { moment_us, lasts_us, generation: self.generation };
        self.outbox.promise(promise, frame.requests.is_empty());
    }
}

impl Table {
    /// All directories of a volume that somebody holds.
    fn leased(&self, volume: u32) -> Vec<u64> {
        self.holders.keys().filter(|dir| dir.0 == volume).map(|dir| dir.1).collect()
    }

    /// Takes a directory from all who hold it, except from the sender of the change.
    fn take_back(&mut self, dir: Dir, sender: u64, now: Instant, recalls: &mut Recalled) {
        let Some(holders) = self.holders.get_mut(&dir) else { return };
        let clients = &mut self.clients;
        let before = holders.len();
        holders.retain(|number| {
            let Some(client) = clients.get_mut(number) else { return false };
            if sender != 0 && client.outbox.session() == sender {
                return true;
            }
            client.dirs.remove(&dir);
            recalls.entry(*number).or_default().push(dir);
            false
        });
        let (after, is_empty) = (holders.len(), holders.is_empty());
        if is_empty {
            self.holders.remove(&dir);
        }
        if after < before {
            self.pause(dir, now);
        }
    }

    /// Tells a client, and holds back the new state for as long as it may trust its leases without having heard that.
    fn recall(&mut self, number: u64, dirs: &[Dir], index: u64, now: Instant) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        let recall = pb::Recall { log_index: index, dirs: dirs.iter().map(|dir| dir.1).collect() };
        client.outbox.push(pb::Push { event: Some(push::Event::Recall(recall)) });
        if client.promised_until <= now {
            return;
        }
        let deadline = client.promised_until.max(now + CONFIRM_WITHIN);
        self.looks.insert((client.promised_until, number));
        for volume in dirs.iter().map(|dir| dir.0).collect::<BTreeSet<_>>() {
            client.recalls.push_back(Recall { index, volume, deadline });
            self.barriers.open(volume, index);
        }
    }

    /// Ends the oldest recalls of a client, and sends the answers that waited only for them.
    fn end_recalls(&mut self, number: u64, is_over: impl Fn(&Recall) -> bool) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        while let Some(Recall { index, volume, .. }) = client.recalls.pop_front_if(|recall| is_over(recall)) {
            self.barriers.close(volume, index, |(outbox, answer)| outbox.respond([answer]));
        }
    }

    fn pause(&mut self, dir: Dir, now: Instant) {
        if self.pauses.len() >= PAUSES_MAX {
            self.pauses.clear();
        }
        let pause = self.pauses.entry(dir).or_insert(Pause { until: now, length: PAUSE_MIN / 2 });
        // Clients that read a directory four times as long as it pauses are worth the recall.
        let is_contended = now < pause.until + 4 * pause.length;
        pause.length = if is_contended { (2 * pause.length).min(PAUSE_MAX) } else { PAUSE_MIN };
        pause.until = now + pause.length;
    }

    fn forget_dirs(&mut self, number: u64) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        for dir in client.dirs.drain() {
            let Some(holders) = self.holders.get_mut(&dir) else { continue };
            holders.remove(&number);
            if holders.is_empty() {
                self.holders.remove(&dir);
            }
        }
        (client.generation, client.is_full) = (client.generation + 1, false);
    }
}

#[cfg(test)]
#[path = "leases_test.rs"]
mod tests;
