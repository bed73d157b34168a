//! For the model: the rules of the cluster on a state in memory, with one file and one client. Each log entry takes a
//! second.

use crate::session_id::SessionId;
use bytes::Bytes;
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::{Ask, FsErrno, Op, ROOT_INO, pb, session_key, version};
use holdfast_rules::apply::{self, Verdict};
use holdfast_rules::store::KvCommit;
use holdfast_rules::store::mem_store::MemStore;
use prost::Message;

/// Of all sessions of the client.
const KEY: u64 = 7;

#[derive(Default)]
pub struct Cluster {
    store: MemStore,
    log_index: u64,
    session: u64,
    seq: u64,
    pub ino: u64,
}

fn decode<R: Message + Default>(verdict: Verdict) -> Result<R, FsErrno> {
    match verdict {
        Verdict::Reply(bytes) => Ok(R::decode(bytes).expect("decodes")),
        Verdict::Refused(errno) => Err(errno),
        Verdict::Failed(code) => panic!("the cluster fails with {code:?}"),
    }
}

impl Cluster {
    pub fn new(block_size: u32) -> Cluster {
        let mut cluster = Cluster::default();
        cluster.administer(pb::RaiseLevelOp { level: version::levels().newest });
        let uuid = Bytes::from_static(&[7; 16]);
        let storage = Some(pb::Storage::default());
        let settings = pb::VolumeSettings { name: "v".into(), uuid, storage, block_size, ..Default::default() };
        cluster.administer(pb::FormatVolumeOp { settings: Some(settings), root: None });
        cluster.open_session();
        let created = cluster.mutate(pb::CreateOp { parent: ROOT_INO, name: "f".into(), ..Default::default() });
        cluster.ino = created.expect("creates").attr.expect("attr").ino;
        cluster
    }

    pub fn session(&self) -> SessionId {
        SessionId::new(self.session)
    }

    /// A time between the last log entry and the next one.
    pub fn now(&self) -> pb::TimeSpec {
        pb::TimeSpec { sec: self.log_index as i64, nsec: 1 }
    }

    fn key() -> u64 {
        session_key::bound(KEY, "")
    }

    fn apply<O: Op>(&mut self, session: u64, seq: u64, op: O) -> Result<O::Reply, FsErrno> {
        self.log_index += 1;
        let creds = Some(pb::Creds::default());
        let op = Some(op.into_wire());
        let mutation = pb::Mutation { session, seq, key: Cluster::key(), creds, op, ..Default::default() };
        let time = Some(pb::TimeSpec { nsec: 0, ..self.now() });
        let entry = pb::LogEntry { time, mutations: vec![mutation], ..Default::default() };
        let mut applied = self.store.view(|view| apply::apply_entry(view, self.log_index, &entry)).expect("applies");
        self.store.commit(self.log_index, applied.batch).expect("commits");
        decode(applied.outcomes.remove(0).verdict)
    }

    fn administer<O: Op>(&mut self, op: O) -> O::Reply {
        self.apply(0, 0, op).expect("is done")
    }

    fn open_session(&mut self) {
        let uuid = session_key::uuid_with(KEY, u128::from(self.log_index).to_be_bytes());
        let op = pb::OpenSessionOp { uuid: Bytes::copy_from_slice(&uuid), volume: "v".into(), ..Default::default() };
        self.session = self.administer(op).session;
        self.seq = 0;
    }

    /// Without `timed_out`, this is an eviction.
    pub fn replace_session(&mut self, timed_out: bool) {
        self.administer(pb::ExpireSessionsOp { sessions: vec![self.session], timed_out });
        self.open_session();
    }

    pub fn mutate<O: Op>(&mut self, op: O) -> Result<O::Reply, FsErrno> {
        self.seq += 1;
        self.apply(self.session, self.seq, op)
    }

    fn ask<Q: Ask>(&self, ask: Q) -> Q::Reply {
        let creds = Some(pb::Creds::default());
        let ask = Some(ask.into_wire());
        let query = pb::Query { session: self.session, key: Cluster::key(), creds, ask, ..Default::default() };
        decode(self.store.view(|view| holdfast_rules::query::answer(view, &query)).expect("reads")).expect("answers")
    }

    pub fn attr(&self) -> pb::Attr {
        self.ask(pb::GetattrQuery { ino: self.ino }).attr.expect("attr")
    }

    pub fn slices(&self) -> Vec<pb::Piece> {
        self.ask(pb::ReadSlicesQuery { ino: self.ino, from: 0, to: FILE_BYTES_MAX, ahead: 0 }).slices
    }

    pub fn truncate(&mut self, size: u64) {
        self.mutate(pb::SetattrOp { ino: self.ino, size: Some(size), ..Default::default() }).expect("truncates");
    }

    /// Panics if the state is damaged, for example in its counts of slices.
    pub fn check(&self) {
        let problems = self.store.view(|view| apply::invariants::check(view)).expect("reads");
        assert!(problems.is_empty(), "{problems:?}");
    }
}
