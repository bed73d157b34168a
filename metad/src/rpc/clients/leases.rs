//! Leases: which clients may answer questions about a directory by themselves. A lease covers the names in a directory,
//! its attributes, and those of the files whose names are all in it.
//!
//! - A client trusts its leases until a moment that the leader promises anew with each frame. The leader never promises
//!   more than it is sure to lead. So a new leader finds no lease alive, and needs no table of its predecessor.
//! - When a log entry changes a directory, the leader recalls it from all others who hold it. Until they have confirmed
//!   that, or their promise has run out, no answer leaves this node that depends on the change (barriers.rs).
//! - A promise that follows a recall also reaches the client after it. So each recall has a deadline that no later
//!   promise moves.
//!
//! So no client sees what is new while another one still answers with what was. Only the table is here: `outbox` has
//! the streams, and the state machine reports the changes before anybody can see them.

mod guessed;

use super::barriers::{ANY_VOLUME, Barriers, ChangeId, Needs};
use super::outbox::Outbox;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::pb::{self, push};
use holdfast_rules::apply::{EVERY_DIR, Outcome};
use holdfast_rules::query::depends::{self, Depends};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Directories of one client. With more, it starts again from none.
const DIRS_MAX: usize = 16_384;
/// Clients learn how many they are from this number on.
const CROWD_MIN: usize = 100;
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
    change: ChangeId,
    sent: Instant,
    /// The promises from before the recall have run out by then.
    deadline: Instant,
}

/// The recalled directories of each client.
type Recalled = BTreeMap<u64, Vec<u64>>;

struct Pause {
    until: Instant,
    length: Duration,
}

impl Pause {
    /// Clients that read a directory four times as long as it pauses are worth the recall.
    fn is_contended(&self, now: Instant) -> bool {
        now < self.until + 4 * self.length
    }
}

#[derive(Default)]
struct Table {
    /// Log index of the newest change.
    latest: u64,
    clients: BTreeMap<u64, Client>,
    holders: HashMap<Dir, BTreeSet<u64>>,
    /// Directories of all clients together, and their limit.
    leased_count: usize,
    leased_max: Option<usize>,
    pauses: HashMap<Dir, Pause>,
    last_changes: guessed::LastChanges,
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
        let crowd = Some(table.clients.len()).filter(|count| *count >= CROWD_MIN).unwrap_or(0) as u32;
        let Some(client) = table.clients.get_mut(&outbox.number()) else { return };
        if client.is_full && client.promised_until <= now {
            table.forget_dirs(outbox.number());
        }
        if let Some(client) = table.clients.get_mut(&outbox.number()).filter(|client| !client.is_full) {
            client.promise(frame, (now, lasts), crowd);
        }
        table.end_recalls(outbox.number(), (now, true), |recall| recall.change.0 <= recalled);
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
        let dirs_max = table.dirs_max();
        let Table { clients, holders, leased_count, .. } = &mut *table;
        let Some(client) = clients.get_mut(&outbox.number()).filter(|client| !client.is_full) else { return 0 };
        client.is_full = client.dirs.len() + dirs.len() > dirs_max;
        if client.is_full {
            return 0;
        }
        for dir in dirs.iter().filter(|dir| client.dirs.insert(**dir)) {
            holders.entry(*dir).or_default().insert(outbox.number());
            *leased_count += 1;
        }
        client.generation
    }

    /// A log entry changes the state, and nobody can see it yet. `sender`: the session that sent a mutation. It forgets
    /// by itself what its operation changes.
    pub fn changed(&self, index: u64, outcomes: &[Outcome], sender: impl Fn(usize) -> u64) {
        self.recall_for(index, outcomes, sender, |_| Depends::OnVolume);
    }

    /// The same, where it is known on what each mutation depends.
    pub(crate) fn applied(&self, index: u64, entry: &pb::LogEntry, outcomes: &[Outcome]) {
        let depends = |at: usize| match entry.mutations.get(at).and_then(|mutation| mutation.op.as_ref()) {
            Some(op) => depends::of_mutation(op, &outcomes[at]),
            None => Depends::OnVolume,
        };
        self.recall_for(index, outcomes, |at| entry.mutations.get(at).map_or(0, |mutation| mutation.session), depends);
    }

    fn recall_for(
        &self,
        index: u64,
        outcomes: &[Outcome],
        sender: impl Fn(usize) -> u64,
        depends: impl Fn(usize) -> Depends,
    ) {
        if !self.in_use.load(Ordering::SeqCst) || bugs::planted(Bug::SilentRecall) {
            return;
        }
        let now = Instant::now();
        let mut table = self.table.lock();
        table.latest = index;
        let mut recalls = Recalled::new();
        for (at, Outcome { effects, .. }) in outcomes.iter().enumerate() {
            let every = effects.dirs.contains(&EVERY_DIR).then(|| table.leased(effects.volume));
            let (volume, change) = (effects.volume, (index, at));
            effects.dirs.iter().for_each(|dir| table.last_changes.note((volume, *dir), index, now));
            let dirs = every.as_ref().unwrap_or(&effects.dirs).iter();
            let count = dirs.map(|dir| table.take_back((volume, *dir), (change, sender(at)), now, &mut recalls)).sum();
            if count > 0 || (volume != ANY_VOLUME && table.barriers.has_open(volume)) {
                let needs = table.barriers.needs(volume, change, depends(at));
                let is_narrow = bugs::planted(Bug::NarrowBarrier);
                let inos = effects.inos.iter().chain(&effects.dirs).copied().filter(|_| !is_narrow).collect();
                table.barriers.open((volume, change), inos, count, needs);
            }
        }
        if recalls.is_empty() {
            return;
        }
        for (client, dirs) in recalls.into_iter().filter_map(|(number, dirs)| Some((table.clients.get(&number)?, dirs)))
        {
            client.outbox.push(pb::Push { event: Some(push::Event::Recall(pb::Recall { log_index: index, dirs })) });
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
            table.end_recalls(number, (now, false), |recall| end(recall) <= now);
            let next = table.clients.get(&number).and_then(|client| client.recalls.front()).map(end);
            table.looks.extend(next.map(|at| (at, number)));
        }
        while let Some(number) = pop_due(&mut table.gone, now) {
            table.end_recalls(number, (now, false), |_| true);
            table.forget_dirs(number);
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
    fn promise(&mut self, frame: &pb::ClientFrame, (now, lasts): (Instant, Duration), crowd: u32) {
        self.promised_until = self.promised_until.max(now + lasts);
        let (moment_us, lasts_us) = (frame.moment_us, lasts.as_micros() as u32);
        let promise = pb::Promise { moment_us, lasts_us, generation: self.generation, crowd };
        self.outbox.promise(promise, frame.requests.is_empty());
    }
}

impl Table {
    /// Directories that one client may hold now. When half of the table is used, each gets an equal share of the rest.
    fn dirs_max(&self) -> usize {
        match self.leased_max {
            Some(max) if self.leased_count >= max => 0,
            Some(max) if self.leased_count >= max / 2 => (max / 2 / self.clients.len().max(1)).min(DIRS_MAX),
            _ => DIRS_MAX,
        }
    }

    /// All directories of a volume that somebody holds.
    fn leased(&self, volume: u32) -> Vec<u64> {
        self.holders.keys().filter(|dir| dir.0 == volume).map(|dir| dir.1).collect()
    }

    /// Takes a directory from all who hold it, except from the sender of the change. Returns how many may trust their
    /// leases without having heard of that.
    fn take_back(
        &mut self,
        dir: Dir,
        (change, sender): (ChangeId, u64),
        now: Instant,
        recalls: &mut Recalled,
    ) -> usize {
        let Some(holders) = self.holders.get_mut(&dir) else { return 0 };
        let (clients, looks, mut trusting) = (&mut self.clients, &mut self.looks, 0);
        let before = holders.len();
        holders.retain(|number| {
            let Some(client) = clients.get_mut(number) else { return false };
            if sender != 0 && client.outbox.session() == sender {
                return true;
            }
            client.dirs.remove(&dir);
            recalls.entry(*number).or_default().push(dir.1);
            if client.promised_until > now {
                let deadline = client.promised_until.max(now + CONFIRM_WITHIN);
                client.recalls.push_back(Recall { change, sent: now, deadline });
                looks.insert((client.promised_until, *number));
                trusting += 1;
            }
            false
        });
        let (after, is_empty) = (holders.len(), holders.is_empty());
        if is_empty {
            self.holders.remove(&dir);
        }
        if after < before {
            self.leased_count -= before - after;
            self.pause(dir, now);
        }
        trusting
    }

    /// Ends the oldest recalls of a client, and sends the answers that waited only for them.
    fn end_recalls(&mut self, number: u64, (now, is_confirmed): (Instant, bool), is_over: impl Fn(&Recall) -> bool) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        if let Some(oldest) = client.recalls.front().filter(|recall| is_over(recall)) {
            client.outbox.recalls.lock().ended(oldest.sent, now, is_confirmed);
        }
        while let Some(recall) = client.recalls.pop_front_if(|recall| is_over(recall)) {
            self.barriers.close(recall.change, |(outbox, answer)| outbox.respond([answer]));
        }
    }

    fn pause(&mut self, dir: Dir, now: Instant) {
        if self.pauses.len() >= PAUSES_MAX {
            self.pauses.clear();
        }
        let pause = self.pauses.entry(dir).or_insert(Pause { until: now, length: PAUSE_MIN / 2 });
        pause.length = if pause.is_contended(now) { (2 * pause.length).min(PAUSE_MAX) } else { PAUSE_MIN };
        pause.until = now + pause.length;
    }

    fn forget_dirs(&mut self, number: u64) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        (client.generation, client.is_full) = (client.generation + 1, false);
        std::mem::take(&mut client.dirs).into_iter().for_each(|dir| self.remove_holder(dir, number));
    }

    fn remove_holder(&mut self, dir: Dir, number: u64) {
        self.leased_count -= 1;
        if self.holders.get_mut(&dir).is_some_and(|holders| holders.remove(&number) && holders.is_empty()) {
            self.holders.remove(&dir);
        }
    }
}

#[cfg(test)]
#[path = "leases_test.rs"]
mod tests;
