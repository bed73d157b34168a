//! Leases: which clients may answer questions about a directory by themselves. A lease covers the names in a directory,
//! its attributes, and those of the files whose names are all in it.
//!
//! - A client trusts its leases until a moment that the leader promises anew with each frame. The leader never promises
//!   more than it is sure to lead. So a new leader finds no lease alive, and needs no table of its predecessor.
//! - When a log entry changes a directory, the leader recalls it from all others who hold it. Until they have confirmed
//!   that, or their promise has run out, no answer leaves this node that shows the new state.
//!
//! So no client sees what is new while another one still answers with what was. Only the table is here: `outbox` has
//! the streams, and the state machine reports the changes before anybody can see them.

use super::outbox::Outbox;
use holdfast_proto::faults::{self, Bug};
use holdfast_proto::pb::{self, push};
use holdfast_rules::apply::{EVERY_DIR, Outcome};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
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
const LOOKS_EVERY: Duration = Duration::from_millis(5);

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
    /// Log indexes of the changes whose recalls it has not confirmed.
    recalls: VecDeque<u64>,
}

struct Pause {
    until: Instant,
    length: Duration,
}

#[derive(Default)]
struct Table {
    /// Log index of the newest change.
    latest: u64,
    clients: BTreeMap<u64, Client>,
    holders: HashMap<Dir, Vec<u64>>,
    pauses: HashMap<Dir, Pause>,
    /// Answers that wait.
    held: Vec<(Arc<Outbox>, pb::Response)>,
}

pub struct Leases {
    table: Mutex<Table>,
    in_use: AtomicBool,
    /// Some client may still contradict answers from this log index on.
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
        table.forget_gone();
        table.clients.insert(outbox.number(), client);
        self.in_use.store(true, Ordering::SeqCst);
    }

    /// A stream has ended. Its client may trust its leases until the promise runs out.
    pub fn leave(&self) {
        self.table.lock().forget_gone();
    }

    /// The client sent this frame, and has confirmed the recalls that it names. It may trust its leases for `lasts`
    /// from the moment on at which it sent the frame.
    pub fn renew(&self, outbox: &Outbox, frame: &pb::ClientFrame, lasts: Duration) {
        let (now, recalled) = (Instant::now(), frame.recalled);
        let mut table = self.table.lock();
        let Some(client) = table.clients.get_mut(&outbox.number()) else { return };
        let has_confirmed = client.recalls.front().is_some_and(|first| *first <= recalled);
        client.recalls.retain(|index| *index > recalled);
        if !client.is_full {
            client.promise(frame, now, lasts);
        } else if client.promised_until <= now {
            table.forget_dirs(outbox.number());
        }
        if has_confirmed {
            self.let_go(&mut table, now);
        }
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
            holders.entry(*dir).or_default().push(outbox.number());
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
        let mut recalls = BTreeMap::<u64, Vec<u64>>::new();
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
            let Some(client) = table.clients.get_mut(&number) else { continue };
            let event = push::Event::Recall(pb::Recall { log_index: index, dirs });
            client.outbox.push(pb::Push { event: Some(event) });
            client.recalls.push_back(index);
        }
        self.let_go(&mut table, now);
        self.waits.notify_one();
    }

    /// Sends answers, except those that some client may still contradict. They wait.
    pub fn answer(&self, outbox: &Arc<Outbox>, responses: Vec<pb::Response>) {
        let newest = responses.iter().map(|response| response.log_index).max().unwrap_or(0);
        if newest < self.contradicted_from.load(Ordering::SeqCst) {
            return outbox.respond(responses);
        }
        let mut table = self.table.lock();
        let from = self.contradicted_from.load(Ordering::SeqCst);
        let (wait, go): (Vec<_>, Vec<_>) = responses.into_iter().partition(|response| response.log_index >= from);
        table.held.extend(wait.into_iter().map(|response| (outbox.clone(), response)));
        drop(table);
        outbox.respond(go);
    }

    /// Up to this log index, no client contradicts the state any more. All answers that were sent are older.
    pub fn undisputed(&self, applied: u64) -> u64 {
        applied.min(self.contradicted_from.load(Ordering::SeqCst) - 1)
    }

    /// Sends what waits for clients that are silent, once their promises have run out. Runs until the process ends.
    pub async fn watch(self: Arc<Self>) {
        loop {
            self.waits.notified().await;
            while self.contradicted_from.load(Ordering::SeqCst) != u64::MAX {
                tokio::time::sleep(LOOKS_EVERY).await;
                self.let_go(&mut self.table.lock(), Instant::now());
            }
        }
    }

    /// Notes what may still be contradicted, and sends the answers that may not.
    fn let_go(&self, table: &mut Table, now: Instant) {
        for client in table.clients.values_mut().filter(|client| client.promised_until <= now) {
            // It gets these recalls before its next promise.
            client.recalls.clear();
        }
        let unconfirmed = table.clients.values().filter_map(|client| client.recalls.front());
        let from = unconfirmed.min().copied().unwrap_or(u64::MAX);
        self.contradicted_from.store(from, Ordering::SeqCst);
        let (go, wait) = std::mem::take(&mut table.held).into_iter().partition(|(_, answer)| answer.log_index < from);
        table.held = wait;
        let go: Vec<(Arc<Outbox>, pb::Response)> = go;
        go.into_iter().for_each(|(outbox, answer)| outbox.respond([answer]));
    }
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
    fn take_back(&mut self, dir: Dir, sender: u64, now: Instant, recalls: &mut BTreeMap<u64, Vec<u64>>) {
        let Some(holders) = self.holders.get_mut(&dir) else { return };
        let clients = &mut self.clients;
        let before = holders.len();
        holders.retain(|number| {
            let Some(client) = clients.get_mut(number) else { return false };
            if sender != 0 && client.outbox.session() == sender {
                return true;
            }
            client.dirs.remove(&dir);
            recalls.entry(*number).or_default().push(dir.1);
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
            holders.retain(|holder| *holder != number);
            if holders.is_empty() {
                self.holders.remove(&dir);
            }
        }
        (client.generation, client.is_full) = (client.generation + 1, false);
    }

    /// Forgets clients whose stream has ended, once their promises have run out.
    fn forget_gone(&mut self) {
        let now = Instant::now();
        let is_gone = |client: &Client| client.outbox.is_closed() && client.promised_until <= now;
        let gone: Vec<u64> = self.clients.iter().filter(|(_, c)| is_gone(c)).map(|(number, _)| *number).collect();
        for number in gone {
            self.forget_dirs(number);
            self.clients.remove(&number);
        }
    }
}
