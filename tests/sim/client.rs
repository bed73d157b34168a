//! Simulated clients. Each has a session, and does one operation after the other in a small tree. It retries an
//! operation with the same (session, slot, seq) until it has an answer. Questions and answers go into the history. Some
//! clients work ahead of the cluster (ahead.rs), and all do some upkeep (upkeep.rs).

use crate::ahead::Ahead;
use crate::carry::Port;
use crate::history::{Answer, Answered, History, Key, Mutated, ReadBack};
use crate::line::Line;
use crate::net::address;
use crate::planted::Planted;
use crate::progress::Calls;
use crate::tally::{self, Tally};
use bytes::Bytes;
use holdfast_meta::config::{RESEND_AFTER, SUSPICION};
use holdfast_proto::pb::meta_client::MetaClient;
use holdfast_proto::pb::{self, ClientFrame, FailureCode, mutation, query, request, response};
use holdfast_proto::places::places;
use holdfast_proto::session_key;
use holdfast_rules::store::KvCommit;
use metad::raft::node::RaftNode;
use metad::raft::peers::dial::PeerChannel;
use metad::raft::state::state_machine::applied_index;
use parking_lot::Mutex;
use prost::Message;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio_stream::wrappers::UnboundedReceiverStream;

const PATIENCE: Duration = Duration::from_millis(900);
/// Pauses between turns. No fault slows the clients of a calm run, which would do much more work than others.
const PAUSE_MS_MAX: u64 = 30;
const CALM_PAUSE_MS_MAX: u64 = 150;
const LASTING_PAUSE_MS_MAX: u64 = 2_000;
const BURST_MAX: u32 = 12;
/// One time in so many, a client that works ahead stands still until its directories may have been taken.
const STOPS: u32 = 50;
const STOPPED: Duration = Duration::from_millis(2_500);
const ROOT: u64 = 1;
const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
pub const VOLUME: &str = "sim";
/// The first volume of a cluster.
pub const VOLUME_ID: u32 = 1;

pub fn volume_settings() -> pb::VolumeSettings {
    let storage = pb::Storage { kind: "file".into(), url: "/none".into(), ..Default::default() };
    pb::VolumeSettings {
        name: VOLUME.into(),
        uuid: vec![7; 16].into(),
        storage: Some(storage),
        block_size: holdfast_proto::limits::BLOCK_BYTES_DEFAULT,
        ..Default::default()
    }
}

/// Shared by all clients.
pub struct Crowd {
    pub now: AtomicU64,
    pub stop: AtomicBool,
    pub done: AtomicU64,
    pub tally: Tally,
    pub history: Mutex<History>,
    pub planted: Planted,
    /// Nothing fails in this run, and no client stands still.
    pub is_calm: bool,
    /// For a planted bug: reads go directly to any of these nodes.
    pub nodes: Mutex<BTreeMap<u64, Arc<RaftNode>>>,
    pub calls: Mutex<Calls>,
}

pub struct Client {
    pub id: u64,
    port: Arc<Port>,
    servers: Vec<u64>,
    pub crowd: Arc<Crowd>,
    pub rng: StdRng,
    target: u64,
    pub line: Option<Line>,
    /// To a follower that answers questions.
    reader: Option<Line>,
    requests: u64,
    pub session: u64,
    /// The last number of each slot. Slot 1 is for what was done ahead.
    seqs: [u64; 2],
    number: u64,
    /// Slices that it has numbered.
    pub slices: u64,
    /// Directories and files that this client knows.
    dirs: Vec<u64>,
    files: Vec<u64>,
    /// Only if it works ahead.
    pub ahead: Option<Ahead>,
    pub home: Option<u64>,
}

impl Client {
    pub fn new(id: u64, port: Arc<Port>, servers: Vec<u64>, crowd: Arc<Crowd>, mut rng: StdRng) -> Client {
        let ahead = (id > 0 && rng.random()).then(Ahead::new);
        let target = servers[id as usize % servers.len()];
        Client {
            id,
            port,
            servers,
            crowd,
            rng,
            target,
            line: None,
            reader: None,
            requests: 0,
            session: 0,
            seqs: [0; 2],
            number: 0,
            slices: 0,
            dirs: vec![ROOT],
            files: Vec::new(),
            ahead,
            home: None,
        }
    }

    pub async fn run(mut self) {
        if self.begin().await.is_some() {
            while !self.crowd.stop.load(Ordering::SeqCst) {
                let pause_max = self.pause_ms_max();
                let pause = Duration::from_millis(self.rng.random_range(0..pause_max));
                self.maybe_keep_up().await;
                if self.ahead.is_some() {
                    match self.home.is_none() || self.rng.random() {
                        true => self.work_at_home().await,
                        false => self.turn_ahead().await,
                    }
                    match self.rng.random_ratio(1, STOPS) && !self.crowd.is_calm {
                        true => tokio::time::sleep(STOPPED).await,
                        false => self.listen(pause).await,
                    }
                } else {
                    self.turn().await;
                    tokio::time::sleep(pause).await;
                }
            }
            if self.ahead.is_some() {
                self.retire().await;
            }
        }
        self.crowd.done.fetch_add(1, Ordering::SeqCst);
    }

    fn pause_ms_max(&self) -> u64 {
        match self.crowd.calls.lock().are_timed {
            true => LASTING_PAUSE_MS_MAX,
            false if self.crowd.is_calm => CALM_PAUSE_MS_MAX,
            false => PAUSE_MS_MAX,
        }
    }

    async fn turn(&mut self) {
        if self.rng.random_bool(0.3) {
            let ask = self.some_ask();
            self.read(ask).await;
        } else {
            let op = self.some_op();
            self.mutate(op, 0).await;
        }
    }

    /// What is done ahead costs nothing, so there is more of it.
    async fn turn_ahead(&mut self) {
        for _ in 0..self.rng.random_range(1..BURST_MAX) {
            if self.rng.random_bool(0.3) {
                let ask = self.some_ask();
                if !self.knows(&ask).await {
                    self.read(ask).await;
                }
            } else {
                let op = self.some_op();
                self.work_ahead(op).await;
            }
        }
    }

    pub fn now(&self) -> u64 {
        self.crowd.now.load(Ordering::SeqCst)
    }

    /// Formats the volume (each client tries) and opens a session. None: the server refused the session.
    pub async fn begin(&mut self) -> Option<()> {
        let format = mutation::Op::FormatVolume(pb::FormatVolumeOp { settings: Some(volume_settings()), root: None });
        self.ask(|_| request::Body::Mutation(pb::Mutation { op: Some(format.clone()), ..Default::default() })).await;
        // The key is the first half of the uuid, and 0 for all clients.
        let uuid = u128::from(self.id + 1).to_be_bytes().to_vec();
        let open = pb::OpenSessionOp { uuid: uuid.into(), volume: VOLUME.into(), ..Default::default() };
        let open = mutation::Op::OpenSession(open);
        let opened =
            self.ask(|_| request::Body::Mutation(pb::Mutation { op: Some(open.clone()), ..Default::default() })).await;
        match opened.1.answer {
            Answer::Reply(reply) => self.session = pb::OpenSessionReply::decode(reply).ok()?.session,
            Answer::Errno(errno) => {
                self.crowd.history.lock().wrong.push(format!("client {}: no session: errno {errno}", self.id));
                return None;
            }
        }
        Some(())
    }

    pub fn last_key(&self, slot: usize) -> Key {
        (self.session, slot as u32, self.seqs[slot])
    }

    /// Also returns when the answered request was sent.
    pub async fn mutate(&mut self, op: mutation::Op, slot: usize) -> (u64, Answered) {
        self.number += 1;
        self.seqs[slot] += 1;
        let at = {
            let mut history = self.crowd.history.lock();
            let (meant, key) = ((self.id, self.number), self.last_key(slot));
            let inos = places(&op).into_iter().map(|(ino, _)| ino).collect();
            history.mutated.push(Mutated { meant, keys: vec![key], inos, answered: None });
            history.mutated.len() - 1
        };
        let (asked, answered) = self
            .ask(|this| {
                let key = this.last_key(slot);
                let keys = &mut this.crowd.history.lock().mutated[at].keys;
                if !keys.contains(&key) {
                    keys.push(key);
                }
                let creds = Some(pb::Creds::default());
                let (session, slot, seq) = key;
                let op = Some(op.clone());
                request::Body::Mutation(pb::Mutation { session, slot, seq, creds, op, ..Default::default() })
            })
            .await;
        self.learn(&answered.answer);
        self.crowd.history.lock().mutated[at].answered = Some(answered.clone());
        (asked, answered)
    }

    /// Remembers the directory or file of an answer.
    pub fn learn(&mut self, answer: &Answer) {
        let Answer::Reply(reply) = answer else { return };
        let Ok(pb::EntryReply { attr: Some(attr), .. }) = pb::EntryReply::decode(reply.clone()) else { return };
        let known = match attr.kind() {
            pb::FileKind::Directory => &mut self.dirs,
            pb::FileKind::Regular => &mut self.files,
            _ => return,
        };
        if !known.contains(&attr.ino) {
            known.push(attr.ino);
        }
    }

    pub fn some_name(&mut self) -> Bytes {
        Bytes::from_static(NAMES[self.rng.random_range(0..NAMES.len())].as_bytes())
    }

    pub fn some_dir(&mut self) -> u64 {
        // Often the root, so that clients use the same names.
        let share = if self.ahead.is_some() { 0.15 } else { 0.6 };
        if self.rng.random_bool(share) { ROOT } else { self.dirs[self.rng.random_range(0..self.dirs.len())] }
    }

    pub fn some_ino(&mut self) -> u64 {
        match self.files.len() {
            0 => ROOT,
            count => self.files[self.rng.random_range(0..count)],
        }
    }

    fn some_op(&mut self) -> mutation::Op {
        let (parent, name) = (self.some_dir(), self.some_name());
        let has_own = self.ahead.is_none() || self.dirs.len() > 1;
        match if has_own { self.rng.random_range(0..13) } else { 3 } {
            0..3 => mutation::Op::Create(pb::CreateOp { parent, name, mode: 0o644, exclusive: true, umask: 0 }),
            3 => mutation::Op::Mkdir(pb::MkdirOp { parent, name, mode: 0o755, umask: 0 }),
            4..6 => mutation::Op::Unlink(pb::UnlinkOp { parent, name, ..Default::default() }),
            6 => mutation::Op::Rmdir(pb::RmdirOp { parent, name, remover: None }),
            7 => {
                let (new_parent, new_name) = (self.some_dir(), self.some_name());
                mutation::Op::Rename(pb::RenameOp { parent, name, new_parent, new_name, ..Default::default() })
            }
            8 => mutation::Op::Link(pb::LinkOp {
                ino: self.some_ino(),
                new_parent: parent,
                new_name: name,
                from_trash: false,
            }),
            9..12 => {
                let ino = self.some_ino();
                self.write_to(ino)
            }
            _ => {
                let mode = Some(self.rng.random_range(0..0o1000));
                mutation::Op::Setattr(pb::SetattrOp { ino: self.some_ino(), mode, ..Default::default() })
            }
        }
    }

    fn some_ask(&mut self) -> query::Ask {
        let (parent, name) = (self.some_dir(), self.some_name());
        match self.rng.random_range(0..3) {
            0 => query::Ask::Getattr(pb::GetattrQuery { ino: self.some_ino() }),
            1 => query::Ask::Getattr(pb::GetattrQuery { ino: parent }),
            _ => query::Ask::Lookup(pb::LookupQuery { parent, name }),
        }
    }

    async fn read(&mut self, ask: query::Ask) {
        let creds = Some(pb::Creds::default());
        let query = pb::Query { session: self.session, creds, ask: Some(ask), ..Default::default() };
        // The query as the node sees it, with the session's key.
        let bound = pb::Query { key: session_key::bound(query.key, ""), ..query.clone() };
        let (asked, answered) = match self.crowd.planted == Planted::StaleReads {
            true => match self.read_anywhere(&bound) {
                Some(read) => read,
                None => return,
            },
            false => match self.ask_follower(&query).await {
                Some(read) => read,
                None => self.ask(|_| request::Body::Query(query.clone())).await,
            },
        };
        self.learn(&answered.answer);
        self.crowd.history.lock().reads.push(ReadBack { client: self.id, asked, query: bound, answered });
    }

    /// Planted bug: any node answers from its own state, without checking that it leads.
    fn read_anywhere(&mut self, query: &pb::Query) -> Option<(u64, Answered)> {
        let nodes: Vec<Arc<RaftNode>> = self.crowd.nodes.lock().values().cloned().collect();
        let node = nodes.get(self.rng.random_range(0..nodes.len().max(1)))?;
        let (index, verdict) = node
            .store()
            .view(|view| Some((applied_index(view).ok()?, holdfast_rules::query::answer(view, query).ok()?)))?;
        let answer = crate::oracle::answer_of(&verdict)?;
        Some((self.now(), Answered { at: self.now(), index, answer }))
    }

    /// Asks a follower every second time, as `--read-from any` does. None: the leader must be asked.
    async fn ask_follower(&mut self, query: &pb::Query) -> Option<(u64, Answered)> {
        if self.rng.random() {
            return None;
        }
        let asked = self.now();
        let mut line = self.reader.take();
        if line.is_none() {
            let target = self.servers[self.rng.random_range(0..self.servers.len())];
            line = tokio::time::timeout(PATIENCE, self.attach(target, pb::Hello { reads: true, ..Default::default() }))
                .await
                .ok()?;
        }
        let (mut line, body) = (line?, request::Body::Query(query.clone()));
        self.requests += 1;
        let response = tokio::time::timeout(PATIENCE, line.ask(self.requests, body, false)).await.ok()??;
        let answer = match response.result? {
            response::Result::Reply(reply) => Answer::Reply(reply),
            response::Result::Errno(errno) => Answer::Errno(errno),
            response::Result::Failure(_) => return None,
        };
        self.crowd.tally.count(tally::FOLLOWED);
        self.reader = Some(line);
        Some((asked, Answered { at: self.now(), index: response.log_index, answer }))
    }

    /// Retries until there is an answer. Also returns when the answered request was sent.
    pub async fn ask(&mut self, body: impl Fn(&mut Client) -> request::Body) -> (u64, Answered) {
        loop {
            let asked = self.now();
            let body = body(self);
            let is_mutation = matches!(&body, request::Body::Mutation(mutation) if mutation.session != 0);
            let mut unknown = false;
            self.crowd.calls.lock().begin(self.id, asked, &body);
            let is_timed = self.crowd.calls.lock().are_timed;
            let response = match is_timed {
                true => self.ask_leader(body).await,
                false => tokio::time::timeout(PATIENCE, self.try_ask(body)).await.ok().flatten(),
            };
            match response {
                Some(pb::Response { log_index: index, result: Some(result), .. }) => {
                    let answer = match result {
                        response::Result::Reply(reply) => Ok(Answer::Reply(reply)),
                        response::Result::Errno(errno) => Ok(Answer::Errno(errno)),
                        response::Result::Failure(failure) => Err(failure),
                    };
                    match answer {
                        Ok(answer) => {
                            self.crowd.calls.lock().end(self.id);
                            return (asked, Answered { at: self.now(), index, answer });
                        }
                        Err(failure) => self.redirect(&failure),
                    }
                }
                _ if self.is_asked_for_more() => {
                    Box::pin(self.give_back()).await;
                    continue;
                }
                _ => {
                    // The request may have been sent.
                    unknown = self.line.is_some();
                    self.leave();
                }
            }
            if unknown && is_mutation && self.crowd.planted == Planted::NoDedup {
                self.seqs[0] += 1;
            }
            let pause = self.rng.random_range(5..60);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    fn leave(&mut self) {
        self.line = None;
        self.target = self.servers[self.rng.random_range(0..self.servers.len())];
    }

    fn redirect(&mut self, failure: &pb::Failure) {
        match failure.code() {
            FailureCode::NotLeader | FailureCode::Unavailable | FailureCode::Unknown => {}
            // With a planted bug, the client may have skipped sequence numbers, or be behind.
            FailureCode::Sequence if self.crowd.planted == Planted::NoDedup => {
                let seq = &mut self.seqs[0];
                *seq = if self.rng.random_ratio(1, 8) { *seq + 4 } else { seq.saturating_sub(1) };
            }
            code => self.crowd.history.lock().wrong.push(format!("client {} got the failure {code:?}", self.id)),
        }
        let leader = self.servers.iter().copied().find(|id| address(*id) == failure.leader);
        self.leave();
        self.target = leader.unwrap_or(self.target);
    }

    async fn try_ask(&mut self, body: request::Body) -> Option<pb::Response> {
        if self.line.is_none() {
            self.line = Some(self.attach(self.target, pb::Hello::default()).await?);
        }
        self.requests += 1;
        let obliges = self.ahead.as_ref().is_some_and(|ahead| !ahead.sends);
        self.line.as_mut()?.ask(self.requests, body, obliges).await
    }

    /// As the real client does: waits for the leader until another node leads, and repeats the request meanwhile.
    async fn ask_leader(&mut self, body: request::Body) -> Option<pb::Response> {
        let crowd = self.crowd.clone();
        let leader = crowd.calls.lock().leader?;
        let answered = async {
            if self.line.is_none() || self.target != leader {
                self.target = leader;
                self.line = self.attach(leader, pb::Hello::default()).await;
            }
            self.requests += 1;
            loop {
                let asked = self.line.as_mut()?.ask(self.requests, body.clone(), false);
                if let Ok(response) = tokio::time::timeout(RESEND_AFTER, asked).await {
                    return response;
                }
            }
        };
        let replaced = async {
            while crowd.calls.lock().leader.is_none_or(|now| now == leader) {
                tokio::time::sleep(SUSPICION).await;
            }
        };
        tokio::select! {
            biased;
            response = answered => response,
            () = replaced => None,
        }
    }

    /// To any node.
    pub async fn attach_for_leases(&mut self) -> Option<Line> {
        self.leave();
        self.attach(self.target, pb::Hello { leases: true, ..Default::default() }).await
    }

    async fn attach(&self, target: u64, hello: pb::Hello) -> Option<Line> {
        let channel = PeerChannel::Carried { carrier: self.port.clone(), addr: address(target).into() };
        let (frames, body) = tokio::sync::mpsc::unbounded_channel();
        let newest_level = holdfast_proto::version::levels().newest;
        let hello = pb::Hello { protocol: holdfast_proto::version::PROTOCOL, newest_level, ..hello };
        frames.send(ClientFrame { hello: Some(hello), ..Default::default() }).ok()?;
        let inbound = MetaClient::new(channel).attach(UnboundedReceiverStream::new(body)).await.ok()?.into_inner();
        Some(Line { frames, inbound, recalled: Vec::new(), level: 0 })
    }
}
