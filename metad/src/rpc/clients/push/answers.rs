//! The hub's part in the freeing of removed files: which sessions exist, what each may be using, and how far it has
//! answered (metad/src/background/orphan_reclaim.rs). No step holds a lock for more than a batch of sessions.

use super::{Hub, Member, push};
use crate::raft::state::state_machine::{NodeStore, applied_in};
use crate::rpc::clients::outbox::Outbox;
use holdfast_proto::interest::Interest;
use holdfast_proto::pb;
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, StoreError};
use std::sync::Arc;
use std::time::Instant;

/// Sessions that one step looks at.
pub(crate) const BATCH: usize = 256;

/// A term, and the node that leads in it.
pub type Reign = (u64, u64);

/// A session, as the leader knows it at one moment.
#[derive(Clone, Debug, Default)]
pub struct Answerer {
    pub session: u64,
    pub volume: u32,
    /// The directory to which it is limited. It can hold only orphans from there.
    pub root: Option<u64>,
    /// It uses no orphan up to this log index without holding it.
    pub answered: u64,
    /// Log index of its last question.
    pub asked: u64,
    pub is_attached: bool,
    /// None: it may be using any inode.
    pub interest: Option<Arc<Interest>>,
}

impl Hub {
    /// Adds the sessions that were opened since the last call.
    pub(crate) fn learn_sessions(&self, store: &NodeStore) -> Result<(), StoreError> {
        loop {
            let after = self.members.lock().learned_through;
            let found = store.view(|view| background::sessions_after(view, after, BATCH))?;
            let mut members = self.members.lock();
            // Otherwise the table was emptied meanwhile.
            if members.learned_through == after {
                let Some(newest) = found.last() else { return Ok(()) };
                found.iter().for_each(|known| self.learn(&mut members, known));
                members.learned_through = newest.info.session;
            }
        }
    }

    /// All sessions of a state that was applied in `reign`, and maybe later ones. None: this node has stopped leading.
    pub(crate) fn answerers(&self, store: &NodeStore, reign: Reign) -> Result<Option<Vec<Answerer>>, StoreError> {
        let closings = || self.members.lock().closings;
        let (before, mut all) = (closings(), Vec::<Answerer>::new());
        self.learn_sessions(store)?;
        loop {
            let (members, count) = (self.members.lock(), all.len());
            let next = members.by_session.range(all.last().map_or(0, |last| last.session + 1)..).take(BATCH);
            all.extend(next.map(|(session, member)| self.answerer(*session, member, reign)));
            drop(members);
            if all.len() == count {
                return Ok((closings() == before).then_some(all));
            }
        }
    }

    /// Whether a session of the volume other than `asker` may be using this orphan.
    pub(crate) fn is_shared(&self, store: &NodeStore, volume: u32, asker: u64, ino: u64) -> Result<bool, StoreError> {
        let users = self.possible_users(store, volume, ino)?;
        Ok(users.is_none_or(|users| users.iter().any(|session| *session != asker)))
    }

    /// The sessions of the volume that may be using an inode. None: this node has stopped leading.
    pub(crate) fn possible_users(
        &self,
        store: &NodeStore,
        volume: u32,
        ino: u64,
    ) -> Result<Option<Vec<u64>>, StoreError> {
        let (_, reign) = store.view(applied_in)?;
        let Some(all) = self.answerers(store, reign)? else { return Ok(None) };
        let may_use = |it: &&Answerer| it.interest.as_ref().is_none_or(|interest| interest.covers((ino, ino)));
        Ok(Some(all.iter().filter(|it| it.volume == volume).filter(may_use).map(|it| it.session).collect()))
    }

    pub(super) fn answerer(&self, session: u64, member: &Member, reign: Reign) -> Answerer {
        // A later leader may have shown more to the client.
        let is_known = member.declared_in.is_some_and(|declared| declared >= reign);
        Answerer {
            session,
            volume: member.volume,
            root: member.root,
            answered: member.answered_through,
            asked: member.asked_through,
            is_attached: member.outbox.is_some(),
            interest: is_known.then(|| self.interests.of(session)).flatten(),
        }
    }

    /// A stream says what its client was shown before. `reign`: that in which the stream began.
    pub(crate) fn declare(&self, outbox: &Arc<Outbox>, interest: &pb::Interest, reign: Reign) {
        if let Some(member) =
            self.members.lock().by_session.get_mut(&outbox.session()).filter(|member| member.has(outbox))
            && let Some(ranges) = Interest::ranges_of(interest)
        {
            self.interests.add(outbox.session(), ranges);
            member.declared_in = Some(reign);
        }
    }

    /// Pushes a question about orphans. A session has one open question at a time, so that answers cannot overtake each
    /// other.
    pub fn ask(&self, session: u64, question: pb::OrphanQuestion) {
        if let Some(member) = self.members.lock().by_session.get_mut(&session)
            && let Some(outbox) = &member.outbox
        {
            (member.asked_through, member.asked_at) = (question.through_index, Instant::now());
            outbox.push(push(pb::push::Event::Orphaned(question)));
        }
    }

    /// A stream says that its session uses none of the orphans of a question. That counts only as far as it was asked.
    pub(crate) fn answered(&self, outbox: &Arc<Outbox>, through_index: u64) {
        if let Some(member) =
            self.members.lock().by_session.get_mut(&outbox.session()).filter(|member| member.has(outbox))
        {
            member.answered_through = member.answered_through.max(through_index.min(member.asked_through));
        }
    }

    /// Keeps what the leader has found out about these sessions by itself.
    pub(crate) fn note_answers(&self, answerers: &[Answerer]) {
        for batch in answerers.chunks(BATCH) {
            let mut members = self.members.lock();
            for Answerer { session, answered, .. } in batch {
                if let Some(member) = members.by_session.get_mut(session) {
                    member.answered_through = member.answered_through.max(*answered);
                }
            }
        }
    }
}
