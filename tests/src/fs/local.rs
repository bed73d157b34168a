//! LocalMeta: `MetaApi` directly on metad's state machine, with a store in memory and without Raft or a network. With
//! the client's data path and objects in memory it is a whole filesystem, fast enough for many seeds of the model test.

use super::ops_fs::OpsFs;
use async_trait::async_trait;
use bytes::Bytes;
use holdfast_blocks::object::{MemoryStore, Store};
use holdfast_common::error::ClientError;
use holdfast_data::{DataConfig, testing};
use holdfast_meta::requests::clock::ClusterClock;
use holdfast_meta::{Answer, Deadline, Leasing, MetaApi, MutationContext, Notice, Reply, WorkingAhead};
use holdfast_notes::Notes;
use holdfast_proto::version::levels;
use holdfast_proto::{Op, pb, session_key};
use holdfast_rules::apply::{self, Verdict};
use holdfast_rules::store::KvCommit;
use holdfast_rules::store::mem_store::MemStore;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc;

/// An empty volume on the bare state machine.
pub fn fresh_fs() -> OpsFs {
    let meta = Arc::new(LocalMeta::new());
    let config = DataConfig { cache_bytes_max: 64 << 20, ..DataConfig::default() };
    // The data path spawns its tasks on the runtime that makes it.
    let _inside = crate::admin::runtime().enter();
    let data = testing::data(meta.clone().into(), Store::without_retries(Arc::new(MemoryStore::default())), config);
    OpsFs::new(meta.into(), data)
}

/// One session on one volume.
#[derive(Debug)]
pub struct LocalMeta {
    state: Mutex<State>,
    session: u64,
}

#[derive(Default)]
struct State {
    store: MemStore,
    log_index: u64,
    /// All mutations use slot 0, one after the other.
    seq: u64,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "State at {}", self.log_index)
    }
}

impl State {
    /// Commits one log entry with one mutation.
    fn apply(&mut self, mutation: pb::Mutation) -> (Verdict, u64) {
        self.log_index += 1;
        let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970");
        let time = Some(pb::TimeSpec { sec: since.as_secs() as i64, nsec: since.subsec_nanos() });
        let entry = pb::LogEntry { time, mutations: vec![mutation], ..Default::default() };
        let applied = self.store.view(|view| apply::apply_entry(view, self.log_index, &entry)).expect("apply");
        self.store.commit(self.log_index, applied.batch).expect("commit");
        (applied.outcomes.into_iter().next().expect("one outcome").verdict, self.log_index)
    }

    fn unsessioned<O: Op>(&mut self, op: O) -> O::Reply {
        let mutation =
            pb::Mutation { op: Some(op.into_wire()), creds: Some(pb::Creds::default()), ..Default::default() };
        reply(self.apply(mutation)).and_then(Answer::decode).expect("set-up of the local volume").reply
    }
}

fn reply((verdict, log_index): (Verdict, u64)) -> Result<Answer<Reply>, ClientError> {
    match verdict {
        Verdict::Reply(bytes) => Ok(Answer::encoded(bytes, log_index)),
        Verdict::Refused(errno) => Err(ClientError::Refused(errno)),
        Verdict::Failed(code) => Err(ClientError::Protocol(code.as_str_name().to_string())),
    }
}

impl Default for LocalMeta {
    fn default() -> Self {
        LocalMeta::new()
    }
}

/// Uuid of the only session.
const UUID: [u8; 16] = [9; 16];

impl LocalMeta {
    pub fn new() -> LocalMeta {
        let mut state = State::default();
        state.unsessioned(pb::RaiseLevelOp { level: levels().newest });
        let uuid = Bytes::from_static(&[7; 16]);
        let storage = Some(pb::Storage { kind: "file".into(), url: "memory".into(), ..Default::default() });
        let block_size = holdfast_proto::limits::BLOCK_BYTES_DEFAULT;
        let settings =
            Some(pb::VolumeSettings { name: "local".into(), uuid, storage, block_size, ..Default::default() });
        state.unsessioned(pb::FormatVolumeOp { settings, root: None });
        let uuid = Bytes::from_static(&UUID);
        let session =
            state.unsessioned(pb::OpenSessionOp { uuid, volume: "local".into(), ..Default::default() }).session;
        LocalMeta { state: Mutex::new(state), session }
    }

    /// Reads the whole state.
    pub fn view<R>(&self, read: impl FnOnce(&dyn holdfast_rules::store::KvRead) -> R) -> R {
        self.state.lock().store.view(read)
    }
}

#[async_trait]
impl MetaApi for LocalMeta {
    async fn send_mutation(
        &self,
        _: MutationContext<'_>,
        creds: &pb::Creds,
        op: pb::mutation::Op,
        _: Deadline,
    ) -> Result<Answer<Reply>, ClientError> {
        let mut state = self.state.lock();
        state.seq += 1;
        let (session, seq) = (self.session, state.seq);
        let creds = Some(creds.clone());
        let key = session_key::stored(&UUID, "");
        reply(state.apply(pb::Mutation {
            session,
            slot: 0,
            seq,
            creds,
            key,
            fingerprint: 0,
            lacks_blocks: false,
            op: Some(op),
        }))
    }

    async fn send_query(&self, creds: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        let state = self.state.lock();
        let (session, key) = (self.session, session_key::stored(&UUID, ""));
        let query = pb::Query { session, key, creds: Some(creds.clone()), ask: Some(ask), ..Default::default() };
        let verdict = state.store.view(|view| holdfast_rules::query::answer(view, &query)).expect("query");
        reply((verdict, state.log_index))
    }

    fn notify(&self, _: Notice) -> bool {
        false
    }

    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>> {
        None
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
        self.session
    }

    fn level(&self) -> u32 {
        holdfast_proto::version::levels().newest
    }

    fn time_at(&self, moment: std::time::Instant) -> pb::TimeSpec {
        ClusterClock::default().at(moment)
    }

    fn notes(&self) -> Notes {
        Notes::default()
    }

    fn leasing(&self) -> Option<&dyn Leasing> {
        None
    }

    fn working_ahead(&self) -> Option<&dyn WorkingAhead> {
        None
    }
}
