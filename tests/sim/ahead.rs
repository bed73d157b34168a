//! A client that works ahead of the cluster in directories that it owns. The engine is that of real mounts
//! (client/meta/src/writeback/engine.rs). Here it has a client that does one thing after the other.

use crate::client::{Client, VOLUME_ID};
use crate::history::{Answer, Answered, Key};
use crate::tally;
use holdfast_meta::writeback::TRUST;
use holdfast_meta::writeback::engine::{Asked, Engine, Tried};
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, mutation, query, request};
use holdfast_proto::places::places;
use holdfast_rules::apply::EVERY_DIR;
use holdfast_rules::store::records::Stamp;
use prost::Message;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Idle for so long, every directory is returned.
const FOREVER: Duration = Duration::from_secs(3600);
const LATER: Duration = Duration::from_millis(10);

/// An operation that was answered ahead of the cluster.
#[derive(Clone, Debug)]
pub struct Step {
    pub client: u64,
    /// When it was answered.
    pub at: u64,
    pub inos: Vec<u64>,
    /// The request with which the cluster did it. None: it was lost.
    pub sent: Option<Key>,
}

/// An owner has answered a question about a directory itself.
#[derive(Clone, Debug)]
pub struct OwnRead {
    pub client: u64,
    pub at: u64,
    pub dir: u64,
    /// Log index from which on the directory was owned.
    pub since: u64,
}

pub struct Ahead {
    engine: Engine,
    began: Instant,
    /// When the last request was sent that the cluster took from an owner.
    heard: u64,
    /// Places in the history of operations that wait.
    waiting: VecDeque<usize>,
    /// Log indexes at which directories became this client's.
    since: BTreeMap<u64, u64>,
    /// It sends what waits, so it cannot do anything else.
    pub sends: bool,
}

impl Ahead {
    pub fn new() -> Ahead {
        let (engine, began) = (Engine::default(), Instant::now());
        Ahead { engine, began, heard: 0, waiting: VecDeque::new(), since: BTreeMap::new(), sends: false }
    }
}

impl Client {
    fn ours(&mut self) -> &mut Ahead {
        self.ahead.as_mut().expect("a client that works ahead")
    }

    fn engine(&mut self) -> &mut Engine {
        &mut self.ours().engine
    }

    fn instant(&self) -> Instant {
        let began = self.ahead.as_ref().map_or_else(Instant::now, |ahead| ahead.began);
        began + Duration::from_millis(self.now())
    }

    /// Whether other clients have steps that the cluster has not confirmed.
    pub fn others_are_ahead(&self) -> bool {
        self.crowd.history.lock().unsent() > self.ahead.as_ref().map_or(0, |ahead| ahead.waiting.len())
    }

    /// Whether others wait for a directory, and this client can do something about it.
    pub fn is_asked_for_more(&self) -> bool {
        let is_asked = self.line.as_ref().is_some_and(|line| !line.recalled.is_empty());
        is_asked && self.ahead.as_ref().is_some_and(|ahead| !ahead.sends)
    }

    /// Does what a mount does all the time: returns directories that others ask for.
    pub async fn listen(&mut self, pause: Duration) {
        let until = tokio::time::Instant::now() + pause;
        while let Some(line) = &mut self.line {
            match tokio::time::timeout_at(until, line.hear()).await {
                Ok(Some(_)) => self.give_back().await,
                Ok(None) => break,
                Err(_) => return,
            }
        }
        self.line = None;
        tokio::time::sleep_until(until).await;
    }

    pub async fn give_back(&mut self) {
        let dirs = self.line.as_mut().map(|line| std::mem::take(&mut line.recalled)).unwrap_or_default();
        if dirs.is_empty() || self.ahead.is_none() {
            return;
        }
        if dirs.contains(&EVERY_DIR) {
            let unsent = self.ours().waiting.len();
            self.crowd.tally.count_many(tally::REPAIR_RECALLED, unsent);
        }
        let now = self.instant();
        let dirs = self.engine().recalled(&dirs, now);
        self.engine().forgotten(&dirs);
        self.flush().await;
    }

    async fn flush(&mut self) {
        while self.engine().has_work() {
            self.send_batch().await;
        }
    }

    /// Before anything is answered here, this client must know that nothing was taken from it.
    async fn prove(&mut self) {
        self.give_back().await;
        while self.engine().is_owner() && self.now() >= self.ours().heard + TRUST.as_millis() as u64 {
            self.send_batch().await;
        }
    }

    async fn send_batch(&mut self) {
        let batch = self.engine().batch();
        self.ours().sends = true;
        let (asked, Answered { answer, .. }) = self.mutate(mutation::Op::Ahead(batch.op.clone()), 1).await;
        self.ours().sends = false;
        let reply = match answer {
            Answer::Reply(reply) => pb::AheadReply::decode(reply).expect("decodes"),
            Answer::Errno(_) => return self.lose(batch.op.owner),
        };
        let (now, later) = (self.instant(), reply.later);
        let done: Vec<usize> = self.ours().waiting.drain(..reply.done as usize).collect();
        let key = self.last_key(1);
        done.into_iter().for_each(|at| self.crowd.history.lock().steps[at].sent = Some(key));
        self.ours().heard = asked;
        let step = batch.op.steps.get(reply.done as usize).cloned();
        if !self.engine().confirmed(&batch.op, reply, now) {
            self.crowd.history.lock().wrong.push(format!("the cluster has another result than client: {step:?}"));
            self.lose(batch.op.owner);
        } else if later {
            tokio::time::sleep(LATER).await;
        }
    }

    fn lose(&mut self, owner: u64) {
        self.crowd.tally.count(tally::SEIZED);
        self.crowd.history.lock().robbed.push(owner);
        self.engine().lose();
        let lost = std::mem::take(&mut self.ours().waiting).len();
        self.crowd.history.lock().lost += lost;
        self.ours().since.clear();
    }

    /// Does an operation here if that is possible, and otherwise in the cluster, after everything that waits.
    pub async fn work_ahead(&mut self, op: mutation::Op) -> Answer {
        if self.engine().session() != self.session {
            let session = self.session;
            self.engine().set_volume(VOLUME_ID);
            self.engine().begin(session);
        }
        let mut owned = None;
        loop {
            self.prove().await;
            let (now, ms) = (self.instant(), self.now());
            let time = Stamp { sec: (ms / 1000) as i64, nsec: (ms % 1000) as u32 * 1_000_000 };
            let before = self.engine().queue.count();
            match self.engine().attempt(&pb::Creds::default(), &op, time, now) {
                Tried::Done(reply) => {
                    self.note(&op, reply.clone(), before);
                    return Answer::Reply(reply);
                }
                Tried::Refused(errno) => return Answer::Errno(errno.number()),
                Tried::Full => self.send_batch().await,
                Tried::Own(dir) if owned != Some(dir) => {
                    owned = Some(dir);
                    self.own(dir).await;
                }
                Tried::Own(_) | Tried::Unsure => break,
            }
        }
        let moved = self.directories_behind(&op).await;
        let now = self.instant();
        assert!(self.engine().begins(&op, &moved, now), "nothing else is under way");
        self.flush().await;
        let (_, answered) = self.mutate(op.clone(), 0).await;
        let attr = match &answered.answer {
            Answer::Reply(reply) => pb::EntryReply::decode(reply.clone()).ok().and_then(|reply| reply.attr),
            Answer::Errno(_) => None,
        };
        let now = self.instant();
        self.engine().ended(&op, &moved, attr.as_ref(), now);
        answered.answer
    }

    fn note(&mut self, op: &mutation::Op, reply: bytes::Bytes, before: u64) {
        let mut inos: Vec<u64> = places(op).into_iter().map(|(ino, _)| ino).collect();
        if let Ok(pb::EntryReply { attr: Some(attr), .. }) = pb::EntryReply::decode(reply.clone()) {
            inos.push(attr.ino);
        }
        self.learn(&Answer::Reply(reply));
        if self.engine().queue.count() == before {
            return;
        }
        self.crowd.tally.count(tally::AHEAD);
        let place = {
            let mut history = self.crowd.history.lock();
            history.steps.push(Step { client: self.id, at: self.now(), inos, sent: None });
            history.steps.len() - 1
        };
        self.ours().waiting.push_back(place);
    }

    /// The directories behind the names of a rename or rmdir.
    async fn directories_behind(&mut self, op: &mutation::Op) -> Vec<u64> {
        let mut found = Vec::new();
        if !matches!(op, mutation::Op::Rename(_) | mutation::Op::Rmdir(_)) {
            return found;
        }
        for (parent, name) in places(op) {
            let ask = query::Ask::Lookup(pb::LookupQuery { parent, name: name.cloned().unwrap_or_default() });
            let reply = match self.engine().ask(&pb::Creds::default(), &ask) {
                Asked::Known(reply) => reply.ok(),
                Asked::Flush | Asked::Ask => self.ask_cluster(ask).await,
            };
            let entry = reply.and_then(|reply| pb::EntryReply::decode(reply).ok());
            found.extend(entry.and_then(|entry| entry.attr).map(|attr| attr.ino));
        }
        found
    }

    pub async fn ask_cluster(&mut self, ask: query::Ask) -> Option<bytes::Bytes> {
        let (session, creds) = (self.session, Some(pb::Creds::default()));
        let query = pb::Query { session, creds, ask: Some(ask), ..Default::default() };
        match self.ask(|_| request::Body::Query(query.clone())).await.1.answer {
            Answer::Reply(reply) => Some(reply),
            Answer::Errno(_) => None,
        }
    }

    async fn own(&mut self, dir: u64) {
        let now = self.instant();
        if !self.engine().starts_loading(dir, now) {
            return;
        }
        self.flush().await;
        let (asked, answered) = self.mutate(mutation::Op::Own(pb::OwnOp { ino: dir }), 0).await;
        // The cluster may have raised its level after the welcome.
        let level = self.line.as_ref().map_or(0, |line| line.level).max(Feature::Owners.level());
        let now = self.instant();
        let is_granted = match answered.answer {
            Answer::Reply(reply) => self.engine().granted(pb::OwnReply::decode(reply).expect("decodes"), level, now),
            Answer::Errno(_) => false,
        };
        let pairs = if is_granted { self.records(dir).await } else { None };
        if pairs.is_some() {
            let heard = &mut self.ours().heard;
            *heard = asked.max(*heard);
            self.ours().since.insert(dir, answered.index);
        }
        let now = self.instant();
        if !self.engine().loaded(dir, pairs, now) {
            self.engine().forgotten(&[dir]);
        }
    }

    /// None: the directory was taken meanwhile.
    async fn records(&mut self, dir: u64) -> Option<Vec<pb::StatePair>> {
        let (mut pairs, mut after) = (Vec::new(), 0);
        loop {
            let ask = query::Ask::Owned(pb::OwnedQuery { ino: dir, after });
            let page = pb::OwnedReply::decode(self.ask_cluster(ask).await?).expect("decodes");
            pairs.extend(page.pairs);
            after = page.reached;
            if after == 0 {
                return Some(pairs);
            }
        }
    }

    /// Whether this client has answered a question itself. If not, the cluster has done everything that it depends on.
    pub async fn knows(&mut self, ask: &query::Ask) -> bool {
        self.prove().await;
        match self.engine().ask(&pb::Creds::default(), ask) {
            Asked::Known(_) => {}
            Asked::Flush => {
                self.flush().await;
                return false;
            }
            Asked::Ask => return false,
        }
        self.crowd.tally.count(tally::AHEAD_READ);
        let dir = match ask {
            query::Ask::Lookup(ask) => ask.parent,
            query::Ask::Getattr(ask) => ask.ino,
            _ => return true,
        };
        if let Some(since) = self.ours().since.get(&dir).copied() {
            let (client, at) = (self.id, self.now());
            self.crowd.history.lock().own_reads.push(OwnRead { client, at, dir, since });
        }
        true
    }

    /// Returns everything. After this, nothing may be missing.
    pub async fn retire(&mut self) {
        debug_assert!(self.crowd.stop.load(Ordering::SeqCst));
        self.give_back().await;
        let later = self.instant() + FOREVER;
        let dirs = self.engine().tidy(later);
        self.engine().forgotten(&dirs);
        self.flush().await;
    }
}
