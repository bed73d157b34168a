//! metad's state machine with several sessions, and an object store. Answers and pushes come late, and in any order.

use crate::dice;
use async_trait::async_trait;
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::requests::clock::ClusterClock;
use holdfast_meta::{Answer, Deadline, Leasing, MetaApi, MutationContext, NameCache, Notice, Reply, WorkingAhead};
use holdfast_notes::Notes;
use holdfast_proto::pb::push::Event;
use holdfast_proto::{Op, pb, session_key};
use holdfast_rules::apply::{self, Verdict};
use holdfast_rules::store::lock_record::FileLocks;
use holdfast_rules::store::mem_store::MemStore;
use holdfast_rules::store::{KvCommit, read};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// After a recall, a client has no lease for so long.
const LEASE_PAUSE: Duration = Duration::from_millis(50);

struct Client {
    /// All mutations use slot 0.
    seq: u64,
    pushes: mpsc::UnboundedSender<pb::Push>,
    cache: Option<Box<dyn NameCache>>,
    leased_from: Instant,
}

#[derive(Default)]
pub struct Cluster {
    store: MemStore,
    log_index: u64,
    clients: BTreeMap<u64, Client>,
}

impl Cluster {
    pub fn start(inline_max: u32) -> Arc<Mutex<Cluster>> {
        let mut cluster = Cluster::default();
        cluster.set_up(pb::RaiseLevelOp { level: holdfast_proto::version::levels().newest });
        let settings = pb::VolumeSettings {
            name: "v".into(),
            uuid: Bytes::from_static(&[7; 16]),
            storage: Some(pb::Storage { kind: "file".into(), url: "memory".into(), ..Default::default() }),
            block_size: holdfast_proto::limits::BLOCK_BYTES_DEFAULT,
            inline_max,
            ..Default::default()
        };
        cluster.set_up(pb::FormatVolumeOp { settings: Some(settings), ..Default::default() });
        Arc::new(Mutex::new(cluster))
    }

    /// Each log entry moves the clock.
    pub fn time(&self) -> pb::TimeSpec {
        pb::TimeSpec { sec: 1_780_000_000, nsec: self.log_index as u32 }
    }

    fn set_up<O: Op>(&mut self, op: O) -> O::Reply {
        let mutation = pb::Mutation { op: Some(op.into_wire()), creds: Some(Default::default()), ..Default::default() };
        let verdict = self.apply(mutation);
        self.answer(verdict).and_then(Answer::decode).expect("the set-up works").reply
    }

    fn apply(&mut self, mutation: pb::Mutation) -> Verdict {
        self.log_index += 1;
        let author = mutation.session;
        let entry = pb::LogEntry { time: Some(self.time()), mutations: vec![mutation], ..Default::default() };
        let mut applied = self.store.view(|view| apply::apply_entry(view, self.log_index, &entry)).expect("applies");
        self.store.commit(self.log_index, applied.batch).expect("commits");
        let apply::Outcome { verdict, effects } = applied.outcomes.remove(0);
        for (session, client) in &mut self.clients {
            let granted = effects.granted.iter().filter(|(to, _)| to == session);
            granted.for_each(|(_, wait)| client.push(Event::LockGranted(pb::LockGranted { waits: vec![*wait] })));
            let recalls = effects.recalled_locks.iter().filter(|(to, _)| to == session);
            recalls.for_each(|(_, recall)| client.push(Event::RecallLocks(*recall)));
            if *session != author && !effects.inos.is_empty() {
                client.push(Event::Changed(pb::Changed { inos: effects.inos.clone(), ..Default::default() }));
                client.leased_from = Instant::now() + LEASE_PAUSE;
                client.cache.iter().for_each(|cache| drop(cache.recalled(&effects.dirs)));
            }
        }
        verdict
    }

    fn answer(&self, verdict: Verdict) -> Result<Answer<Reply>, ClientError> {
        match verdict {
            Verdict::Reply(bytes) => Ok(Answer::encoded(bytes, self.log_index)),
            Verdict::Refused(errno) => Err(errno.into()),
            Verdict::Failed(code) => panic!("the cluster fails with {code:?}"),
        }
    }
}

impl Client {
    fn push(&self, event: Event) {
        let pushes = self.pushes.clone();
        tokio::spawn(async move {
            dice::pause().await;
            let _ = pushes.send(pb::Push { event: Some(event) });
        });
    }
}

/// How long a mutation takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    Usual,
    /// The answer comes at once, as with `--writeback`.
    Ahead,
    /// Some take longer than the mount's short timeouts.
    Slow,
}

pub struct Session {
    pace: Pace,
    notes: Notes,
    mutations_count: AtomicU32,
    /// Another server has taken the session over.
    is_replaced: AtomicBool,
    cluster: Arc<Mutex<Cluster>>,
    /// Has the session and its key.
    blank: pb::Mutation,
    volume: u32,
    pushes: Mutex<Option<mpsc::UnboundedReceiver<pb::Push>>>,
}

impl Session {
    pub fn open(shared: &Arc<Mutex<Cluster>>) -> Arc<Session> {
        Session::open_with(shared, Pace::Usual, Notes::default())
    }

    pub fn open_with(shared: &Arc<Mutex<Cluster>>, pace: Pace, notes: Notes) -> Arc<Session> {
        let mut cluster = shared.lock();
        let (uuid, (pushes, receiver)) = (u128::from(cluster.log_index).to_le_bytes(), mpsc::unbounded_channel());
        let key = session_key::stored(&uuid, "");
        let open = pb::OpenSessionOp { uuid: uuid.to_vec().into(), volume: "v".into(), ..Default::default() };
        let pb::OpenSessionReply { session, volume, .. } = cluster.set_up(open);
        cluster.clients.insert(session, Client { seq: 0, pushes, cache: None, leased_from: Instant::now() });
        let blank = pb::Mutation { session, key, ..Default::default() };
        Arc::new(Session {
            cluster: shared.clone(),
            blank,
            volume,
            pushes: Mutex::new(Some(receiver)),
            pace,
            notes,
            mutations_count: 0.into(),
            is_replaced: false.into(),
        })
    }

    /// The same session for the next server. The tasks of this one never get another answer.
    pub fn replace(&self) -> Arc<Session> {
        self.is_replaced.store(true, Relaxed);
        let (pushes, receiver) = mpsc::unbounded_channel();
        self.push_to(pushes);
        Arc::new(Session {
            pace: self.pace,
            notes: Notes::create().expect("shared memory"),
            mutations_count: 0.into(),
            is_replaced: false.into(),
            cluster: self.cluster.clone(),
            blank: self.blank.clone(),
            volume: self.volume,
            pushes: Mutex::new(Some(receiver)),
        })
    }

    pub fn is_replaced(&self) -> bool {
        self.is_replaced.load(Relaxed)
    }

    pub fn is_mutating(&self) -> bool {
        self.mutations_count.load(Relaxed) > 0
    }

    /// One way of a message.
    async fn travel(&self, pace: Pace) {
        match pace {
            Pace::Ahead => {}
            Pace::Slow if dice::one_in(6) => dice::sleep(150).await,
            _ => dice::pause().await,
        }
        if self.is_replaced() {
            std::future::pending().await
        }
    }

    pub fn mutate_now(&self, creds: &pb::Creds, op: pb::mutation::Op) -> Result<Answer<Reply>, ClientError> {
        self.client(|client| client.seq += 1);
        let seq = self.client(|client| client.seq);
        let mutation = pb::Mutation { seq, creds: Some(creds.clone()), op: Some(op), ..self.blank.clone() };
        let verdict = self.cluster.lock().apply(mutation);
        self.cluster.lock().answer(verdict)
    }

    pub fn query_now(&self, creds: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        let pb::Mutation { session, key, .. } = self.blank.clone();
        let query = pb::Query { session, key, creds: Some(creds.clone()), ask: Some(ask), ..Default::default() };
        let verdict = self.cluster.lock().store.view(|view| holdfast_rules::query::answer(view, &query));
        self.cluster.lock().answer(verdict.expect("answers"))
    }

    /// Without `timed_out`, this is an eviction.
    pub fn expire(&self, timed_out: bool) {
        let mut cluster = self.cluster.lock();
        if cluster.clients.remove(&self.session()).is_some() {
            cluster.set_up(pb::ExpireSessionsOp { sessions: vec![self.session()], timed_out });
        }
    }

    pub fn is_alive(&self) -> bool {
        self.cluster.lock().clients.contains_key(&self.session())
    }

    pub fn push_to(&self, pushes: mpsc::UnboundedSender<pb::Push>) {
        self.client(|client| client.pushes = pushes);
    }

    /// The locks of all sessions in a file.
    pub fn locks(&self, ino: Ino) -> FileLocks {
        self.cluster.lock().store.view(|view| read::locks(view, self.volume, ino.get())).expect("reads")
    }

    fn client<T>(&self, visit: impl FnOnce(&mut Client) -> T) -> T {
        visit(self.cluster.lock().clients.get_mut(&self.session()).expect("the session is open"))
    }
}

#[async_trait]
impl MetaApi for Session {
    async fn send_mutation(
        &self,
        _: MutationContext<'_>,
        creds: &pb::Creds,
        op: pb::mutation::Op,
        _: Deadline,
    ) -> Result<Answer<Reply>, ClientError> {
        self.mutations_count.fetch_add(1, Relaxed);
        self.travel(self.pace).await;
        if let pb::mutation::Op::CommitWrite(commit) = &op {
            let slices: Vec<_> = commit.slices.iter().map(|slice| (slice.chunk_offset, slice.len)).collect();
            let pb::CommitWriteOp { appended_at, late, spared, .. } = commit;
            dice::trace(format_args!("commit {slices:?} at {appended_at:?} late {late:?} spared {spared:?}"));
        }
        let answer = self.mutate_now(creds, op);
        self.travel(self.pace).await;
        self.mutations_count.fetch_sub(1, Relaxed);
        answer
    }

    async fn send_query(&self, creds: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        self.travel(Pace::Usual).await;
        let answer = self.query_now(creds, ask);
        self.travel(Pace::Usual).await;
        answer
    }

    fn notify(&self, _: Notice) -> bool {
        false
    }

    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>> {
        self.pushes.lock().take()
    }

    async fn overdue(&self) -> ClientError {
        std::future::pending().await
    }

    async fn outcomes_known(&self) -> Result<(), ClientError> {
        Ok(())
    }

    fn longest_wait(&self) -> Duration {
        Duration::ZERO
    }

    fn trouble(&self) -> String {
        String::new()
    }

    fn has_stopped(&self) -> bool {
        false
    }

    fn is_frozen(&self) -> bool {
        false
    }

    fn session(&self) -> u64 {
        self.blank.session
    }

    fn level(&self) -> u32 {
        holdfast_proto::version::levels().newest
    }

    fn time_at(&self, moment: std::time::Instant) -> pb::TimeSpec {
        ClusterClock::default().at(moment)
    }

    fn notes(&self) -> Notes {
        self.notes.clone()
    }

    fn leasing(&self) -> Option<&dyn Leasing> {
        Some(self)
    }

    fn working_ahead(&self) -> Option<&dyn WorkingAhead> {
        None
    }
}

/// One lease covers all, and no answer is cached.
impl Leasing for Session {
    fn has_lease(&self, _: u64) -> bool {
        self.client(|client| client.leased_from <= Instant::now())
    }

    fn covers(&self, file: &pb::Attr) -> bool {
        self.has_lease(file.parent)
    }

    fn directory_of(&self, file: &pb::Attr) -> u64 {
        file.parent
    }

    fn leased_attr(&self, _: u64, _: &Bytes) -> Option<pb::Attr> {
        None
    }

    fn leased_dir(&self, _: u64) -> Option<pb::Attr> {
        None
    }

    fn attr_for_path(&self, _: u64, _: Option<&Bytes>) -> Option<pb::Attr> {
        None
    }

    fn forget_slices(&self, _: u64) {}

    fn set_name_cache(&self, cache: Box<dyn NameCache>) {
        self.client(|client| client.cache = Some(cache));
    }
}
