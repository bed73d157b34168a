//! Hub: the sessions attached to this node, their timeouts, and the messages pushed to them. Everything is in memory
//! and may be lost: clients ask again on a new stream, and a new leader gives every session a full timeout.

use super::jobs::{Offer, Waiting};
use super::outbox::Outbox;
use super::unsaved::Unsaved;
use holdfast_daemon::gateway_name;
use holdfast_proto::ROOT_INO;
use holdfast_proto::pb::{self, push};
use holdfast_rules::apply::Outcome;
use holdfast_rules::apply::sessions::access;
use holdfast_rules::query::background::SessionState;
use holdfast_rules::store::records::Access;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The timeout of a gateway whose stream has ended. A living one connects again at once. Others wait for the locks of a
/// dead one, and unlike a mount, a gateway loses nothing with its session that it has acknowledged.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(3);

struct Member {
    volume: u32,
    expires: Instant,
    /// When its stream ended, if the session has been silent since.
    left: Option<Instant>,
    outbox: Option<Arc<Outbox>>,
    /// Log index of the question about orphans that this stream has not answered yet.
    asked_through: u64,
    /// The session has answered for the orphans up to this log index without a log entry.
    answered_through: u64,
    /// A session that may not write everywhere may not delete objects either.
    may_clean: bool,
}

impl Member {
    fn new(volume: u32, expires: Instant) -> Member {
        Member { volume, expires, left: None, outbox: None, asked_through: 0, answered_through: 0, may_clean: false }
    }
}

/// A session with a stream to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attached {
    pub session: u64,
    pub volume: u32,
    pub asked_through: u64,
}

pub struct Hub {
    /// A session that is silent for longer expires.
    pub timeout: Duration,
    members: Mutex<BTreeMap<u64, Member>>,
    /// Volume and session of each member whose stream wanted notices of changes. Locked after `members`.
    listeners: Mutex<BTreeSet<(u32, u64)>>,
    /// Counts the calls of `close_all`.
    closings: AtomicU64,
    /// Notified when there may be orphans to ask about or to reclaim.
    pub orphans: Notify,
    /// Number of frames with requests of clients so far.
    pub asked_count: AtomicU64,
    pub unsaved: Unsaved,
    pub(crate) waiting_jobs: Waiting,
}

fn push(event: push::Event) -> pb::Push {
    pb::Push { event: Some(event) }
}

impl Hub {
    pub fn new(timeout: Duration) -> Hub {
        let (members, listeners, closings, orphans, asked_count, unsaved, waiting_jobs) = Default::default();
        Hub { timeout, members, listeners, closings, orphans, asked_count, unsaved, waiting_jobs }
    }

    /// Call it before the welcome of a stream is made. After a later `close_all`, it ends when it attaches.
    pub fn greet(&self, outbox: &Outbox) {
        outbox.closings_before.store(self.closings.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// Attaches a stream to a session. It replaces an earlier stream of that session.
    pub fn attach(&self, session: u64, (volume, access): (u32, Access), outbox: &Arc<Outbox>) {
        outbox.set_session(session);
        outbox.set_volume(volume);
        if access.root != ROOT_INO {
            // Notices of changes contain names that this session may not see.
            outbox.set_quiet();
        }
        let fresh = Member::new(volume, Instant::now() + self.timeout);
        let member = Member { outbox: Some(outbox.clone()), may_clean: access == access::ALL, ..fresh };
        let mut members = self.members.lock();
        let answered_through = members.get(&session).map_or(0, |earlier| earlier.answered_through);
        members.insert(session, Member { answered_through, ..member });
        self.listeners.lock().extend(outbox.wants_changes().then_some((volume, session)));
        drop(members);
        if outbox.closings_before.load(Ordering::SeqCst) != self.closings.load(Ordering::SeqCst) {
            outbox.close(tonic::Status::unavailable("the leader or the feature level has changed since the welcome"));
        }
        self.orphans.notify_one();
    }

    /// Forgets a stream that has ended. The session of a mount keeps its timeout.
    pub fn detach(&self, outbox: &Arc<Outbox>) {
        if let Some(member) = self.members.lock().get_mut(&outbox.session())
            && member.outbox.as_ref().is_some_and(|current| Arc::ptr_eq(current, outbox))
        {
            (member.outbox, member.left) = (None, Some(Instant::now()));
        }
    }

    /// Renews the timeout of a session.
    pub fn renew(&self, session: u64) {
        if let Some(member) = self.members.lock().get_mut(&session) {
            (member.expires, member.left) = (Instant::now() + self.timeout, None);
        }
    }

    /// Updates the known sessions from the state. New ones get a full timeout. Returns those whose timeout has expired.
    pub fn reconcile(&self, state: &[SessionState]) -> Vec<u64> {
        let now = Instant::now();
        let known: BTreeMap<u64, u32> = state.iter().map(|known| (known.info.session, known.info.volume)).collect();
        // Session ids ascend, so a higher id belongs to a session that was opened after the list was read.
        let newest = known.keys().next_back().copied().unwrap_or(0);
        let mut members = self.members.lock();
        members.retain(|session, _| *session > newest || known.contains_key(session));
        self.listeners.lock().retain(|(_, session)| members.contains_key(session));
        for (session, volume) in &known {
            members.entry(*session).or_insert_with(|| Member::new(*volume, now + self.timeout));
        }
        for gateway in state.iter().filter(|known| gateway_name::is_one(&known.info.mountpoint)) {
            if let Some(Member { expires, left: Some(left), .. }) = members.get_mut(&gateway.info.session) {
                *expires = (*left + GATEWAY_TIMEOUT).min(*expires);
            }
        }
        let silent = members.iter().filter(|(session, member)| member.expires <= now && known.contains_key(session));
        silent.map(|(session, _)| *session).collect()
    }

    /// Gives every session a full timeout, after a change of leader or a pause of this process.
    pub fn renew_all(&self) {
        let now = Instant::now();
        for member in self.members.lock().values_mut() {
            // A gateway whose stream has ended gets its own short timeout again.
            (member.expires, member.left) = (now + self.timeout, member.left.map(|_| now));
        }
    }

    /// Ends all streams with a session, because their welcome is outdated: it has the leader and the feature level.
    pub fn close_all(&self, why: &str) {
        self.closings.fetch_add(1, Ordering::SeqCst);
        let members = std::mem::take(&mut *self.members.lock());
        for outbox in members.into_values().filter_map(|member| member.outbox) {
            outbox.close(tonic::Status::unavailable(why));
        }
    }

    pub fn is_attached(&self, session: u64) -> bool {
        self.members.lock().get(&session).is_some_and(|member| member.outbox.is_some())
    }

    pub fn attached(&self) -> Vec<Attached> {
        let members = self.members.lock();
        let streams = members.iter().filter(|(_, member)| member.outbox.is_some());
        streams
            .map(|(session, member)| Attached {
                session: *session,
                volume: member.volume,
                asked_through: member.asked_through,
            })
            .collect()
    }

    /// The attached sessions that may do background jobs, by volume and by session.
    pub(crate) fn offers(&self) -> BTreeMap<u32, Vec<(u64, Offer)>> {
        let mut offers = BTreeMap::<_, Vec<_>>::new();
        for (session, member) in self.members.lock().iter().filter(|(_, member)| member.may_clean) {
            if let Some(outbox) = &member.outbox {
                offers.entry(member.volume).or_default().push((*session, *outbox.offer.lock()));
            }
        }
        offers
    }

    /// Pushes a question about orphans. A session has one open question at a time, so that answers cannot overtake each
    /// other.
    pub fn ask(&self, session: u64, question: pb::OrphanQuestion) {
        if let Some(member) = self.members.lock().get_mut(&session)
            && let Some(outbox) = &member.outbox
        {
            member.asked_through = question.through_index;
            outbox.push(push(push::Event::Orphaned(question)));
        }
    }

    /// A stream says that its session uses none of the orphans of a question. That counts only as far as it was asked.
    pub(crate) fn answered(&self, outbox: &Arc<Outbox>, through_index: u64) {
        if let Some(member) = self.members.lock().get_mut(&outbox.session())
            && member.outbox.as_ref().is_some_and(|current| Arc::ptr_eq(current, outbox))
        {
            member.answered_through = member.answered_through.max(through_index.min(member.asked_through));
        }
    }

    /// Up to which log index a session has answered for orphans, and whether it can be asked about more. `logged`: its
    /// watermark in the state.
    pub(crate) fn answers_of(&self, session: u64, logged: u64) -> (u64, bool) {
        self.members.lock().get(&session).map_or((logged, false), |member| {
            let through = logged.max(member.answered_through);
            (through, member.outbox.is_some() && through >= member.asked_through)
        })
    }

    pub fn tell_lost(&self, session: u64) {
        self.push_to(session, push::Event::SessionLost(pb::SessionLost { session }));
    }

    pub fn push_to(&self, session: u64, event: push::Event) {
        if let Some(outbox) = self.members.lock().get(&session).and_then(|member| member.outbox.as_ref()) {
            outbox.push(push(event));
        }
    }

    /// Tells clients what one applied log entry changed. `origin`: the session that sent a mutation. Runs on Raft's
    /// thread, and costs little if nobody has to be told.
    pub fn publish(&self, outcomes: &[Outcome], origin: impl Fn(usize) -> u64) {
        for session in outcomes.iter().flat_map(|outcome| &outcome.effects.ended) {
            self.tell_lost(*session);
            self.members.lock().remove(session);
            self.unsaved.ended(*session);
        }
        if outcomes.iter().any(|outcome| !outcome.effects.orphaned.is_empty()) {
            self.orphans.notify_one();
        }
        for (session, wait) in outcomes.iter().flat_map(|outcome| &outcome.effects.granted) {
            self.push_to(*session, push::Event::LockGranted(pb::LockGranted { waits: vec![*wait] }));
        }
        for (session, recall) in outcomes.iter().flat_map(|outcome| &outcome.effects.recalled_locks) {
            self.push_to(*session, push::Event::RecallLocks(*recall));
        }
        let volumes: BTreeSet<u32> = outcomes.iter().map(|outcome| outcome.effects.volume).collect();
        let (members, listeners) = (self.members.lock(), self.listeners.lock());
        for (volume, session) in
            volumes.into_iter().flat_map(|volume| listeners.range((volume, 0)..=(volume, u64::MAX)))
        {
            let outbox = members.get(session).and_then(|member| member.outbox.as_ref());
            let Some(outbox) = outbox.filter(|outbox| outbox.wants_changes()) else { continue };
            if let Some(changes) = changes_for(*session, *volume, outcomes, &origin) {
                outbox.push(push(push::Event::Invalidate(changes)));
            }
        }
    }
}

/// The changes of an entry in one volume, without those by this session itself.
fn changes_for(
    session: u64,
    volume: u32,
    outcomes: &[Outcome],
    origin: impl Fn(usize) -> u64,
) -> Option<pb::Invalidate> {
    let mut changes = pb::Invalidate::default();
    for (at, Outcome { effects, .. }) in outcomes.iter().enumerate() {
        if effects.volume == volume && origin(at) != session {
            changes.inos.extend_from_slice(&effects.inos);
            changes.dentries.extend_from_slice(&effects.dentries);
        }
    }
    (!changes.inos.is_empty() || !changes.dentries.is_empty()).then_some(changes)
}

#[cfg(test)]
#[path = "push_test.rs"]
mod tests;
