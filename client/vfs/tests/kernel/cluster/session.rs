//! One session of the simulated cluster. Its requests take time, wait for owners, and are never lost.

use super::{Client, Cluster};
use crate::dice;
use crate::writeback::{Connection, WritebackClient};
use async_trait::async_trait;
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::config::NO_DEADLINE;
use holdfast_meta::requests::clock::ClusterClock;
use holdfast_meta::{Answer, Deadline, Leasing, MetaApi, MutationContext, NameCache, Notice, Reply, WorkingAhead};
use holdfast_notes::Notes;
use holdfast_proto::{pb, session_key};
use holdfast_rules::apply::Verdict;
use holdfast_rules::store::lock_record::FileLocks;
use holdfast_rules::store::{KvCommit, read};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// The leader repeats its recall of an owned directory so often.
const RECALLS_EVERY: Duration = Duration::from_millis(250);

/// A request is not done, because another session owns the directory.
struct Held;

/// How long a mutation takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    Usual,
    /// The answer comes at once.
    Quick,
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
        let client = Client {
            seq: 0,
            pushes,
            cache: None,
            leased_from: Instant::now(),
            writeback: Weak::new(),
            silent_since: None,
            seizures_count: 0,
        };
        cluster.clients.insert(session, client);
        cluster.volume = volume;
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
            Pace::Quick => {}
            Pace::Slow if dice::one_in(6) => dice::sleep(150).await,
            _ => dice::pause().await,
        }
        if self.is_replaced() {
            std::future::pending().await
        }
    }

    /// The leader's part of a mutation. One that waits for an owner never happens once `is_withdrawn`.
    pub async fn apply(
        &self,
        creds: &pb::Creds,
        op: pb::mutation::Op,
        is_withdrawn: impl Fn() -> bool,
    ) -> Result<Answer<Reply>, ClientError> {
        self.past_owner(|cluster| {
            let Some(client) = cluster.clients.get(&self.session()).filter(|_| !is_withdrawn()) else {
                return Ok(Err(ClientError::SessionLost));
            };
            let seq = client.seq + 1;
            let mutation = pb::Mutation { seq, creds: Some(creds.clone()), op: Some(op.clone()), ..self.blank.clone() };
            let verdict = cluster.apply(mutation);
            if verdict == Verdict::Failed(pb::FailureCode::Owned) {
                return Err(Held);
            }
            cluster.clients.entry(self.session()).and_modify(|client| client.seq = seq);
            Ok(cluster.answer(verdict))
        })
        .await
    }

    /// The leader's part of a query.
    pub async fn answer(&self, creds: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        let pb::Mutation { session, key, .. } = self.blank.clone();
        let query = pb::Query { session, key, creds: Some(creds.clone()), ask: Some(ask), ..Default::default() };
        self.past_owner(|cluster| {
            if !cluster.clients.contains_key(&session) {
                return Ok(Err(ClientError::SessionLost));
            }
            let verdict = cluster.store.view(|view| holdfast_rules::query::answer(view, &query)).expect("answers");
            let owned = cluster.store.view(|view| holdfast_rules::query::owned::in_the_way(view, &query, &verdict));
            if owned.expect("reads").is_empty() { Ok(cluster.answer(verdict)) } else { Err(Held) }
        })
        .await
    }

    /// Repeats an attempt until no owner is in its way.
    async fn past_owner<T>(&self, attempt: impl Fn(&mut Cluster) -> Result<T, Held>) -> T {
        loop {
            let returned = {
                let mut cluster = self.cluster.lock();
                if let Ok(done) = attempt(&mut cluster) {
                    return done;
                }
                let returned = cluster.returns.clone().notified_owned();
                cluster.recall();
                returned
            };
            let _ = timeout(RECALLS_EVERY, returned).await;
        }
    }

    /// The size of a file as the nodes have it, without the steps that an owner has not sent.
    pub fn durable_size(&self, ino: Ino) -> u64 {
        let inode = self.cluster.lock().store.view(|view| read::inode(view, self.volume, ino.get()));
        inode.expect("reads").expect("it exists").size
    }

    /// Whether the nodes have done a change that set the root's mtime to so many seconds.
    pub fn root_had_mtime(&self, seconds: i64) -> bool {
        self.cluster.lock().root_mtimes.contains(&seconds)
    }

    /// How often the leader has taken the directory from this session. None: the session has ended.
    pub fn seizures_count(&self) -> Option<u32> {
        self.cluster.lock().clients.get(&self.session()).map(|client| client.seizures_count)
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
        let answer = self.apply(creds, op, || false).await;
        self.travel(self.pace).await;
        self.mutations_count.fetch_sub(1, Relaxed);
        answer
    }

    async fn send_query(&self, creds: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        self.travel(Pace::Usual).await;
        let answer = self.answer(creds, ask).await;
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

#[async_trait]
impl Connection for Session {
    async fn one_way(&self) {
        self.travel(Pace::Usual).await;
    }

    async fn exchange_frame(&self) {
        self.one_way().await;
        self.one_way().await;
    }

    fn attach(&self, writeback: Weak<WritebackClient>) {
        self.cluster.lock().clients.entry(self.session()).and_modify(|client| client.writeback = writeback);
    }

    fn volume(&self) -> u32 {
        self.volume
    }

    fn deadline(&self) -> Duration {
        NO_DEADLINE
    }
}

/// One lease covers all, unless somebody owns the directory. No answer is cached.
impl Leasing for Session {
    fn has_lease(&self, _: u64) -> bool {
        let is_owned = self.cluster.lock().owner.is_some();
        !is_owned && self.client(|client| client.leased_from <= Instant::now())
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
