//! Hub: the sessions attached to this node, their timeouts, and the messages pushed to them. Everything is in memory
//! and may be lost: clients ask again on a new stream, and a new leader gives every session a full timeout.

pub(crate) mod answers;

use super::fenced::Fenced;
use super::groups::Groups;
use super::interests::Interests;
use super::jobs::{Offer, Waiting};
use super::notices::Notices;
use super::outbox::{Outbox, Pool};
use super::page_bases::Removals;
use super::top::Delays;
use super::unsaved::Unsaved;
use super::who::Inquiries;
use holdfast_daemon::credentials::gateway_name;
use holdfast_proto::ROOT_INO;
use holdfast_proto::interest::Interest;
use holdfast_proto::pb::{self, push};
use holdfast_rules::apply::Outcome;
use holdfast_rules::apply::sessions::access;
use holdfast_rules::query::background::SessionState;
use holdfast_rules::store::records::Access;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The timeout of a gateway whose stream has ended. A living one connects again at once. Others wait for the locks of a
/// dead one, and unlike a mount, a gateway loses nothing with its session that it has acknowledged.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(3);

struct Member {
    volume: u32,
    /// The directory to which the session is limited.
    root: Option<u64>,
    expires: Instant,
    /// When its stream ended, if the session has been silent since.
    left: Option<Instant>,
    outbox: Option<Arc<Outbox>>,
    /// Log index of the question about orphans that this stream has not answered yet.
    asked_through: u64,
    asked_at: Instant,
    /// The session has answered for the orphans up to this log index, or cannot be using them.
    answered_through: u64,
    /// When its last stream, which has declared the client's interest, began. None: the interest is incomplete.
    declared_in: Option<answers::Reign>,
    is_gateway: bool,
    /// A session that may not write everywhere may not delete objects either.
    may_clean: bool,
    is_read_only: bool,
    /// What its last stream said at its end. True if this node has not had one.
    may_have_page_bases: bool,
}

impl Member {
    fn new(volume: u32, expires: Instant) -> Member {
        let asked_at = Instant::now();
        Member {
            volume,
            root: None,
            expires,
            left: Default::default(),
            outbox: Default::default(),
            asked_through: Default::default(),
            asked_at,
            answered_through: Default::default(),
            declared_in: Default::default(),
            is_gateway: Default::default(),
            may_clean: Default::default(),
            is_read_only: false,
            may_have_page_bases: true,
        }
    }

    fn has(&self, outbox: &Arc<Outbox>) -> bool {
        self.outbox.as_ref().is_some_and(|current| Arc::ptr_eq(current, outbox))
    }

    fn is_expired(&self, now: Instant) -> bool {
        self.expires <= now || self.left.is_some_and(|left| self.is_gateway && left + GATEWAY_TIMEOUT <= now)
    }
}

/// A session with a stream to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attached {
    pub session: u64,
    pub volume: u32,
    pub asked_through: u64,
}

#[derive(Default)]
struct Members {
    by_session: BTreeMap<u64, Member>,
    /// Counts the calls of `close_all`.
    closings: u64,
    /// It has all live sessions up to this id.
    learned_through: u64,
}

/// What the leader knows of the clients of each volume together. The hub only carries it.
#[derive(Default)]
pub(crate) struct Fleet {
    pub waiting_jobs: Waiting,
    pub groups: Mutex<Groups>,
    /// Set by each change of the grants, and cleared by the task that checks the sessions against them.
    pub grants_changed: AtomicBool,
}

pub struct Hub {
    /// A session that is silent for longer expires.
    pub timeout: Duration,
    members: Mutex<Members>,
    /// Locked after `members`, like `notices`.
    pub(crate) interests: Interests,
    pub(crate) notices: Notices,
    /// The unsent answers of all streams.
    pub(crate) pool: Arc<Pool>,
    /// Notified when there may be orphans to ask about or to reclaim.
    pub orphans: Notify,
    /// Number of frames with requests of clients so far.
    pub asked_count: AtomicU64,
    pub unsaved: Unsaved,
    pub(crate) fenced: Fenced,
    pub(crate) fleet: Fleet,
    pub(crate) removals: Removals,
    pub(crate) inquiries: Inquiries,
}

fn push(event: push::Event) -> pb::Push {
    pb::Push { event: Some(event) }
}

impl Hub {
    pub fn new(timeout: Duration) -> Hub {
        Hub {
            timeout,
            members: Default::default(),
            interests: Default::default(),
            notices: Default::default(),
            pool: Default::default(),
            orphans: Default::default(),
            asked_count: Default::default(),
            unsaved: Default::default(),
            fenced: Fenced::default(),
            fleet: Default::default(),
            removals: Removals::default(),
            inquiries: Inquiries::default(),
        }
    }

    /// Call it before the welcome of a stream is made. After a later `close_all`, it ends when it attaches.
    pub(crate) fn greet(&self, outbox: &Outbox) {
        outbox.closings_before.store(self.members.lock().closings, Ordering::SeqCst);
    }

    /// Attaches a stream to a session. It replaces an earlier stream of that session.
    pub fn attach(&self, session: u64, volume: u32, access: Access, outbox: &Arc<Outbox>) {
        outbox.set_session(session);
        outbox.set_volume(volume);
        self.notices.subscriptions.lock().forget(session);
        if access.root != ROOT_INO {
            // Notices of changes contain names that this session may not see.
            outbox.set_quiet();
        }
        let fresh = Member::new(volume, Instant::now() + self.timeout);
        let root = Some(access.root).filter(|root| *root != ROOT_INO);
        let (may_clean, is_read_only) = (access == access::ALL, access.read_only);
        let member = Member { outbox: Some(outbox.clone()), root, may_clean, is_read_only, ..fresh };
        let mut members = self.members.lock();
        let earlier = members.by_session.get(&session).map(|earlier| (earlier.answered_through, earlier.is_gateway));
        let (answered_through, is_gateway) = earlier.unwrap_or_default();
        members.by_session.insert(session, Member { answered_through, is_gateway, ..member });
        self.notices.listeners.lock().extend(outbox.wants_changes().then_some((volume, session)));
        drop(members);
        if outbox.closings_before.load(Ordering::SeqCst) != self.members.lock().closings {
            outbox.close(tonic::Status::unavailable("the leader or the feature level has changed since the welcome"));
        }
        self.orphans.notify_one();
    }

    /// Forgets a stream that has ended. The session of a mount keeps its timeout.
    pub fn detach(&self, outbox: &Arc<Outbox>) {
        if let Some(member) =
            self.members.lock().by_session.get_mut(&outbox.session()).filter(|member| member.has(outbox))
        {
            (member.outbox, member.left) = (None, Some(Instant::now()));
            member.may_have_page_bases = outbox.page_bases.has_any();
        }
    }

    /// Renews the timeout of a session.
    pub fn renew(&self, session: u64) {
        if let Some(member) = self.members.lock().by_session.get_mut(&session) {
            (member.expires, member.left) = (Instant::now() + self.timeout, None);
        }
    }

    /// Updates the known sessions from the state. New ones get a full timeout. Returns those whose timeout has expired.
    pub(crate) fn reconcile(&self, state: &[SessionState]) -> Vec<u64> {
        let known: BTreeSet<u64> = state.iter().map(|known| known.info.session).collect();
        // Session ids ascend, so a higher id belongs to a session that was opened after the list was read.
        let may_live = |session: u64| known.contains(&session) || known.last().is_none_or(|newest| session > *newest);
        let mut members = self.members.lock();
        members.by_session.retain(|session, _| may_live(*session));
        self.notices.listeners.lock().retain(|(_, session)| may_live(*session));
        self.interests.retain(may_live);
        state.iter().for_each(|known| self.learn(&mut members, known));
        drop(members);
        self.expired().into_iter().filter(|session| known.contains(session)).collect()
    }

    fn learn(&self, members: &mut Members, SessionState { info, watermark, .. }: &SessionState) {
        let new = || Member::new(info.volume, Instant::now() + self.timeout);
        let member = members.by_session.entry(info.session).or_insert_with(new);
        member.root = Some(info.root).filter(|root| *root > ROOT_INO);
        member.is_gateway = gateway_name::is_one(&info.mountpoint);
        member.is_read_only = info.read_only;
        member.answered_through = member.answered_through.max(*watermark);
    }

    /// The known sessions whose timeout has expired.
    pub(crate) fn expired(&self) -> Vec<u64> {
        let now = Instant::now();
        self.members
            .lock()
            .by_session
            .iter()
            .filter(|(_, member)| member.is_expired(now))
            .map(|(session, _)| *session)
            .collect()
    }

    /// For a session that has ended.
    pub(crate) fn forget(&self, session: u64) {
        self.notices.subscriptions.lock().forget(session);
        if let Some(member) = self.members.lock().by_session.remove(&session) {
            self.notices.listeners.lock().remove(&(member.volume, session));
        }
    }

    /// Gives every session a full timeout, after a change of leader or a pause of this process.
    pub(crate) fn renew_all(&self) {
        let now = Instant::now();
        for member in self.members.lock().by_session.values_mut() {
            // A gateway whose stream has ended gets its own short timeout again.
            (member.expires, member.left) = (now + self.timeout, member.left.map(|_| now));
        }
    }

    /// Ends all streams with a session, because their welcome is outdated: it has the leader and the feature level.
    pub(crate) fn close_all(&self, why: &str) {
        let mut members = self.members.lock();
        (members.closings, members.learned_through) = (members.closings + 1, 0);
        self.notices.forget_all();
        let ended = std::mem::take(&mut members.by_session);
        drop(members);
        for outbox in ended.into_values().filter_map(|member| member.outbox) {
            outbox.close(tonic::Status::unavailable(why));
        }
    }

    pub(crate) fn is_attached(&self, session: u64) -> bool {
        self.members.lock().by_session.get(&session).is_some_and(|member| member.outbox.is_some())
    }

    pub(crate) fn attached(&self) -> Vec<Attached> {
        let members = self.members.lock();
        let streams = members.by_session.iter().filter(|(_, member)| member.outbox.is_some());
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
        for (session, member) in self.members.lock().by_session.iter().filter(|(_, member)| member.may_clean) {
            if let Some(outbox) = &member.outbox {
                offers.entry(member.volume).or_default().push((*session, *outbox.offer.lock()));
            }
        }
        offers
    }

    /// One for each session that may have some. None: it has no stream, or the sessions are not known yet.
    pub(super) fn streams_with_page_bases(&self, volume: u32) -> Vec<Option<Arc<Outbox>>> {
        let members = self.members.lock();
        if members.learned_through == 0 {
            return vec![None];
        }
        let may_have_bases = |member: &&Member| match &member.outbox {
            Some(outbox) => outbox.page_bases.has_any(),
            None => member.may_have_page_bases,
        };
        let writers = members.by_session.values().filter(|member| member.volume == volume && !member.is_read_only);
        writers.filter(may_have_bases).map(|member| member.outbox.clone()).collect()
    }

    #[cfg(test)]
    pub(super) fn pretend_to_know_all_sessions(&self) {
        self.members.lock().learned_through = u64::MAX;
    }

    /// The volume of each session.
    pub(crate) fn volumes(&self) -> BTreeMap<u64, u32> {
        self.members.lock().by_session.iter().map(|(session, member)| (*session, member.volume)).collect()
    }

    /// The sessions that have made others wait lately, or are silent.
    pub(crate) fn delays(&self) -> BTreeMap<u64, Delays> {
        let now = Instant::now();
        let of = |member: &Member| Delays {
            unanswered_ms: match member.answered_through < member.asked_through {
                true => now.duration_since(member.asked_at).as_millis() as u64,
                false => 0,
            },
            silent_ms: (now + self.timeout).duration_since(member.expires).as_millis() as u64,
            ..member.outbox.as_ref().map(|outbox| outbox.recalls.lock().lately(now)).unwrap_or_default()
        };
        let members = self.members.lock();
        members
            .by_session
            .iter()
            .map(|(session, member)| (*session, of(member)))
            .filter(|(_, it)| it.is_notable())
            .collect()
    }

    pub(crate) fn tell_lost(&self, session: u64) {
        self.push_to(session, push::Event::SessionLost(pb::SessionLost { session }));
    }

    pub(crate) fn push_to(&self, session: u64, event: push::Event) {
        if let Some(outbox) = self.members.lock().by_session.get(&session).and_then(|member| member.outbox.as_ref()) {
            outbox.push(push(event));
        }
    }

    #[cfg(test)]
    pub(crate) fn publish(&self, outcomes: &[Outcome], origin: impl Fn(usize) -> u64) {
        self.applied(outcomes, origin);
        self.send_notices();
    }

    /// Tells clients what one applied log entry changed. `origin`: the session that sent a mutation. It runs on Raft's
    /// thread, so it only gathers the notices of changes, which may concern thousands of clients.
    pub(crate) fn applied(&self, outcomes: &[Outcome], origin: impl Fn(usize) -> u64) {
        for session in outcomes.iter().flat_map(|outcome| &outcome.effects.ended) {
            self.tell_lost(*session);
            self.forget(*session);
            self.unsaved.ended(*session);
            self.fenced.forget(*session);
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
        self.notices.gather(outcomes, origin);
    }

    /// Tells the clients of a volume that it has new settings or quotas.
    pub(crate) fn configured(&self, volume: u32, changed: pb::Changed) {
        let message = push(push::Event::Changed(changed));
        let members = self.members.lock();
        let streams =
            members.by_session.values().filter(|member| member.volume == volume).flat_map(|member| &member.outbox);
        streams.for_each(|outbox| outbox.push(message.clone()));
    }

    /// The stream of a session that wants invalidations, with its interest if that is known.
    pub(super) fn listener(&self, session: u64) -> Option<(Arc<Outbox>, Option<Arc<Interest>>)> {
        let members = self.members.lock();
        let member = members.by_session.get(&session)?;
        let outbox = member.outbox.clone().filter(|outbox| outbox.wants_changes())?;
        Some((outbox, self.answerer(session, member, (0, 0)).interest))
    }
}

#[cfg(test)]
#[path = "push_test.rs"]
mod tests;
