//! Owners: what touches a directory that another session owns waits here, until its owner has sent what it did there
//! and returned it. From an owner that does not answer in time, the cluster takes everything
//! (rules/src/apply/writeback/owner.rs).

use super::push::Hub;
use crate::raft::node::RaftNode;
use crate::rpc::requests::propose::Proposer;
use futures::future::{Either, join_all, select};
use holdfast_daemon::credentials::token;
use holdfast_proto::pb::{self, push::Event};
use holdfast_proto::{Op, limits};
use holdfast_rules::apply::writeback::owner;
use holdfast_rules::apply::{EVERY_DIR, Outcome};
use holdfast_rules::store::{KvCommit, read};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// An owner that has not returned a directory, and has sent nothing for so long, has lost everything.
const ANSWER_DEADLINE: Duration = Duration::from_millis(limits::OWNER_ANSWER_MS);
/// The owner is asked again, because it may have a new stream.
const ASKS_EVERY: Duration = Duration::from_millis(250);
const LOOKS_EVERY: Duration = Duration::from_millis(50);
/// Longer than an owner waits for an object store that takes nothing.
const RECALL_ALL_MAX: Duration = Duration::from_secs(35);

/// A token cannot keep others waiting by sending more. Its mount has no step that waits for an upload.
const TOKEN_DEADLINE: Duration = Duration::from_millis(limits::TOKEN_RETURN_MS);
/// A token that has kept others waiting for `ANSWER_DEADLINE` gets no directory for so long.
const BARRED_FOR: Duration = Duration::from_secs(60);

/// A directory for which others wait.
struct Wanted {
    since: Instant,
    /// When the owner was first asked for it, or has sent something since.
    heard: Instant,
    asked: Instant,
    /// The owner's identity, if it is a token.
    token: Option<String>,
}

impl Wanted {
    fn is_late(&self) -> bool {
        self.heard.elapsed() >= ANSWER_DEADLINE || (self.token.is_some() && self.since.elapsed() >= TOKEN_DEADLINE)
    }
}

pub struct Owners {
    node: Arc<RaftNode>,
    hub: Arc<Hub>,
    /// By session and directory.
    wanted: Mutex<BTreeMap<(u64, u64), Wanted>>,
    /// Identities of tokens, and since when.
    barred: Mutex<BTreeMap<String, Instant>>,
    /// Some session owns less than before.
    returned: Notify,
    /// The table is not empty any more.
    begins: Notify,
}

impl Owners {
    pub fn new(node: Arc<RaftNode>, hub: Arc<Hub>) -> Arc<Owners> {
        let (returned, begins) = <_>::default();
        Arc::new(Owners { node, hub, wanted: Mutex::default(), barred: Mutex::default(), returned, begins })
    }

    /// A log entry was applied.
    pub fn note(&self, outcomes: &[Outcome]) {
        if outcomes.iter().any(|outcome| outcome.effects.returned) {
            self.returned.notify_waiters();
        }
    }

    /// Steps of an owner have arrived, or are done. It may have more to send before it can return a directory.
    pub(crate) fn heard(&self, session: u64) {
        let now = Instant::now();
        self.wanted.lock().range_mut((session, 0)..=(session, u64::MAX)).for_each(|(_, wanted)| wanted.heard = now);
    }

    /// Whether a client may not become an owner now.
    pub(crate) fn is_barred(&self, identity: &str) -> bool {
        self.barred.lock().get(identity).is_some_and(|since| since.elapsed() < BARRED_FOR)
    }

    fn token_of(&self, session: u64) -> Option<String> {
        // A state that cannot be read stops the node elsewhere.
        let details = self.node.store().view(|view| read::session_details(view, session)).ok()??;
        Some(details.info.identity).filter(|identity| token::id_in(identity).is_some())
    }

    /// Waits until no other session owns these directories, or this node does not lead any more. `owned`: each owner
    /// with a directory.
    pub async fn returned(&self, volume: u32, session: u64, owned: &[(u64, u64)]) {
        let dirs: Vec<u64> = owned.iter().map(|(_, dir)| *dir).collect();
        let mut left = owned.to_vec();
        while !left.is_empty() && self.node.leadership().is_self {
            let mut returned = pin!(self.returned.notified());
            // Registered first, so that no return is missed.
            returned.as_mut().enable();
            let now_left = self.node.store().view(|view| owner::of_others(view, volume, session, &dirs));
            // A state that cannot be read stops the node elsewhere.
            left = now_left.unwrap_or_default();
            self.ask_for(&left);
            if !left.is_empty() {
                // After the timeout it is asked for again.
                let _ = tokio::time::timeout(ASKS_EVERY, returned).await;
            }
        }
    }

    /// Asks the mounts of a volume for all their directories, and waits until none has sent anything for so long that
    /// it has returned them, or is cut off and has stopped. For some seconds they take no new ones. False: one of
    /// them is still sending, or this node does not lead any more.
    pub(crate) async fn recall_all(&self, volume: u32) -> bool {
        let recall = || {
            let owners = self.node.store().view(|view| owner::in_volume(view, volume)).unwrap_or_default();
            // The others may be about to become owners.
            let attached = self.hub.attached().into_iter().filter(|stream| stream.volume == volume);
            let sessions = attached.map(|stream| stream.session).chain(owners.iter().copied());
            self.ask_for(&sessions.map(|session| (session, EVERY_DIR)).collect::<Vec<_>>());
            owners
        };
        self.until_silent(recall).await
    }

    /// Repeats `recall` until the sessions that it returns are silent. False: the time is over, or another node leads.
    async fn until_silent(&self, recall: impl Fn() -> Vec<u64>) -> bool {
        let began = Instant::now();
        let is_silent = |session: u64| self.wanted.lock().get(&(session, EVERY_DIR)).is_some_and(Wanted::is_late);
        while self.node.leadership().is_self && began.elapsed() < RECALL_ALL_MAX {
            if recall().into_iter().all(is_silent) {
                return true;
            }
            tokio::time::sleep(LOOKS_EVERY).await;
        }
        false
    }

    /// Asks these sessions for all their directories, and waits as `recall_all` does. Then it takes the rest from them,
    /// also from one that never stops sending.
    pub(crate) async fn take_all_from(&self, sessions: &[u64], proposer: &Arc<Proposer>) {
        let everything: Vec<_> = sessions.iter().map(|session| (*session, EVERY_DIR)).collect();
        let recall = || {
            self.ask_for(&everything);
            sessions.to_vec()
        };
        self.until_silent(recall).await;
        for &session in sessions {
            let Ok(Some(owner)) = self.node.store().view(|view| read::owner(view, session)) else { continue };
            if let Err(failure) = proposer.propose_local(pb::SeizeOp { owner: owner.id }.into_wire()).await {
                tracing::debug!(session, why = failure.message, "take the directories of a session");
            }
        }
    }

    fn ask_for(&self, owned: &[(u64, u64)]) {
        let now = Instant::now();
        let mut asks = BTreeMap::<u64, Vec<u64>>::new();
        let mut wanted = self.wanted.lock();
        for (session, dir) in owned {
            let known = wanted.get_mut(&(*session, *dir));
            if known.as_ref().is_some_and(|known| now.duration_since(known.asked) < ASKS_EVERY) {
                continue;
            }
            match known {
                Some(known) => known.asked = now,
                None => {
                    let new = Wanted { since: now, heard: now, asked: now, token: self.token_of(*session) };
                    wanted.insert((*session, *dir), new);
                }
            }
            asks.entry(*session).or_default().push(*dir);
        }
        drop(wanted);
        for (session, dirs) in asks {
            self.hub.push_to(session, Event::RecallOwned(pb::RecallOwned { dirs }));
        }
        self.begins.notify_one();
    }

    /// A session has a new stream. It hears of what others wait for before it gets any answer. So an answer to an owner
    /// that was not asked for anything shows that its time is not running out.
    pub(crate) fn remind(&self, session: u64) {
        let dirs: Vec<u64> =
            self.wanted.lock().range((session, 0)..=(session, u64::MAX)).map(|(key, _)| key.1).collect();
        if !dirs.is_empty() {
            self.hub.push_to(session, Event::RecallOwned(pb::RecallOwned { dirs }));
        }
    }

    /// Takes everything from owners that do not answer. Runs until the process ends.
    pub async fn run(self: Arc<Self>, proposer: Arc<Proposer>) {
        // An owner sends one batch at a time. While that waits here, the delay is the cluster's.
        let excuse_waiting = async || {
            tokio::time::sleep(LOOKS_EVERY).await;
            proposer.sessions_with_steps().into_iter().for_each(|session| self.heard(session));
        };
        loop {
            self.begins.notified().await;
            while !self.wanted.lock().is_empty() {
                excuse_waiting().await;
                let seizures = self.overdue().into_iter().map(|session| self.seize(session, &proposer));
                let mut seized = pin!(join_all(seizures));
                while matches!(select(&mut seized, pin!(excuse_waiting())).await, Either::Right(_)) {}
            }
        }
    }

    /// Forgets what was returned. Returns the sessions whose time is over.
    fn overdue(&self) -> Vec<u64> {
        let leads = self.node.leadership().is_self;
        let is_owner = |session: u64, dir: u64| {
            self.node.store().view(|view| {
                let volume = read::session(view, session)?.map_or(0, |session| session.volume);
                Ok::<_, holdfast_rules::store::StoreError>(owner::of(view, volume, dir)? == Some(session))
            })
        };
        let mut wanted = self.wanted.lock();
        wanted.retain(|(session, dir), wanted| match *dir {
            EVERY_DIR => leads && wanted.asked.elapsed() < ANSWER_DEADLINE,
            dir => leads && is_owner(*session, dir).unwrap_or_default(),
        });
        let mut barred = self.barred.lock();
        barred.retain(|_, since| since.elapsed() < BARRED_FOR);
        let slow =
            wanted.iter().filter(|((_, dir), wanted)| *dir != EVERY_DIR && wanted.since.elapsed() >= ANSWER_DEADLINE);
        barred.extend(slow.filter_map(|(_, wanted)| Some((wanted.token.clone()?, Instant::now()))));
        let late = wanted.iter().filter(|((_, dir), wanted)| *dir != EVERY_DIR && wanted.is_late());
        let mut sessions: Vec<u64> = late.map(|((session, _), _)| *session).collect();
        sessions.dedup();
        sessions
    }

    async fn seize(&self, session: u64, proposer: &Arc<Proposer>) {
        let Ok(Some(owner)) = self.node.store().view(|view| read::owner(view, session)) else { return };
        tracing::warn!(
            session,
            "a mount with --writeback did not return a directory in time: what it had not sent is lost"
        );
        if let Err(failure) = proposer.propose_local(pb::SeizeOp { owner: owner.id }.into_wire()).await {
            tracing::warn!(session, why = failure.message, "its directories are not taken yet");
        }
    }
}
