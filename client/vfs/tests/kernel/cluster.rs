//! metad's state machine with several sessions, and an object store. Answers and pushes come late, and in any order.
//!
//! As the leader does, it holds back what needs the directory of an owner, recalls the directory, and takes it from an
//! owner that stays silent. The models have only one directory, the root.

mod session;

use crate::dice;
use crate::writeback::WritebackClient;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::{Answer, NameCache, Reply};
use holdfast_proto::limits::OWNER_ANSWER_MS;
use holdfast_proto::pb::push::Event;
use holdfast_proto::{Op, ROOT_INO, pb};
use holdfast_rules::apply::{self, Verdict, owner};
use holdfast_rules::store::mem_store::MemStore;
use holdfast_rules::store::{KvCommit, read};
use parking_lot::Mutex;
pub use session::{Pace, Session};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

/// After a recall, a client has no lease for so long.
const LEASE_PAUSE: Duration = Duration::from_millis(50);

struct Client {
    /// All mutations use slot 0.
    seq: u64,
    pushes: mpsc::UnboundedSender<pb::Push>,
    cache: Option<Box<dyn NameCache>>,
    leased_from: Instant,
    /// Hears of the recalls of what the session owns.
    writeback: Weak<WritebackClient>,
    /// While others wait for its directory: when they began, or when it has last sent steps.
    silent_since: Option<Instant>,
    /// How often the directory was taken from it.
    seizures_count: u32,
}

#[derive(Default)]
pub struct Cluster {
    store: MemStore,
    log_index: u64,
    /// The id of the only volume.
    volume: u32,
    clients: BTreeMap<u64, Client>,
    /// The session that owns the root.
    owner: Option<u64>,
    /// Notified when a session owns less than before.
    returns: Arc<Notify>,
    /// Each mtime that a change has given to the root, in seconds.
    root_mtimes: BTreeSet<i64>,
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
        self.follow_owner(&entry.mutations[0], &verdict, &effects);
        self.note_root_mtimes(&entry.mutations[0], &verdict);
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

    fn follow_owner(&mut self, mutation: &pb::Mutation, verdict: &Verdict, effects: &apply::Effects) {
        if let (Some(pb::mutation::Op::Own(_)), Verdict::Reply(_)) = (&mutation.op, verdict) {
            self.owner = Some(mutation.session);
        }
        let Some(session) = self.owner else { return };
        let has_sent_steps = mutation.session == session && matches!(mutation.op, Some(pb::mutation::Op::Ahead(_)));
        if effects.returned {
            self.owner = self.store.view(|view| owner::of(view, self.volume, ROOT_INO)).expect("reads");
            self.returns.notify_waiters();
        }
        if let Some(client) = self.clients.get_mut(&session) {
            let since = client.silent_since.filter(|_| self.owner.is_some());
            client.silent_since = since.map(|since| if has_sent_steps { Instant::now() } else { since });
        }
    }

    fn note_root_mtimes(&mut self, mutation: &pb::Mutation, verdict: &Verdict) {
        let Verdict::Reply(reply) = verdict else { return };
        match &mutation.op {
            Some(pb::mutation::Op::Setattr(op)) if op.ino == ROOT_INO => {
                self.root_mtimes.extend(op.mtime.and_then(|mtime| mtime.time).map(|time| time.sec));
            }
            Some(pb::mutation::Op::Ahead(op)) => {
                let reply: pb::AheadReply = Reply::Encoded(reply.clone()).into_message().expect("decodes");
                assert!(reply.done as usize == op.steps.len() || reply.later, "a step has another result: {op:?}");
                let done = op.steps.iter().take(reply.done as usize).flat_map(|step| &step.mutation);
                done.for_each(|mutation| self.note_root_mtimes(mutation, verdict));
            }
            _ => {}
        }
    }

    /// Asks the owner for its directory, or takes it if the owner has been silent for too long.
    fn recall(&mut self) {
        let session = self.owner.expect("somebody owns what a request waits for");
        let client = self.clients.get_mut(&session).expect("an owner has a session");
        if client.silent_since.get_or_insert_with(Instant::now).elapsed() < Duration::from_millis(OWNER_ANSWER_MS) {
            client.writeback.upgrade().inspect(|writeback| writeback.recall(ROOT_INO));
            return;
        }
        dice::trace(format_args!("    session {session} loses its directory"));
        client.seizures_count += 1;
        let owner = self.store.view(|view| read::owner(view, session)).expect("reads").expect("is an owner");
        self.set_up(pb::SeizeOp { owner: owner.id });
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
