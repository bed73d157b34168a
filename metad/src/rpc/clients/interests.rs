//! The inodes that this node's answers have shown to each session. An inode is added before a later change can remove
//! it. The set of a session is complete only once the client has declared what other nodes showed it (`Hub::declare`).

use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::interest::Interest;
use holdfast_proto::pb;
use holdfast_rules::apply::{Outcome, Verdict};
use holdfast_rules::query::shown::Shows;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// By session. Readers take a copy of the pointer, so that they hold the lock for no time.
#[derive(Default)]
pub struct Interests(Mutex<BTreeMap<u64, Arc<Interest>>>);

impl Interests {
    pub fn add(&self, session: u64, mut ranges: Vec<(u64, u64)>) {
        // In order, the files of a listing join into few ranges before any must be widened.
        ranges.sort_unstable();
        let mut all = self.0.lock();
        let interest = all.entry(session).or_default();
        for range in ranges {
            if !interest.covers(range) {
                Arc::make_mut(interest).add(range);
            }
        }
    }

    /// Call it while the state that gave the answer cannot change.
    pub fn answered(&self, query: &pb::Query, verdict: &Verdict) {
        if let Some(ask) = query.ask.as_ref().filter(|_| !bugs::planted(Bug::UnaskedReader)) {
            self.shown(query.session, Shows::of_ask(ask), verdict);
        }
    }

    /// Call it before anybody can see the new state.
    pub fn applied(&self, entry: &pb::LogEntry, outcomes: &[Outcome]) {
        for (mutation, outcome) in entry.mutations.iter().zip(outcomes) {
            self.shown(mutation.session, mutation.op.as_ref().map(Shows::of_op).unwrap_or_default(), &outcome.verdict);
            for session in &outcome.effects.ended {
                self.0.lock().remove(session);
            }
        }
    }

    fn shown(&self, session: u64, shows: Shows, verdict: &Verdict) {
        if let Verdict::Reply(reply) = verdict
            && shows != Shows::Nothing
        {
            self.add(session, shows.ranges(reply));
        }
    }

    pub fn of(&self, session: u64) -> Option<Arc<Interest>> {
        self.0.lock().get(&session).cloned()
    }

    pub fn retain(&self, keep: impl Fn(u64) -> bool) {
        self.0.lock().retain(|session, _| keep(*session));
    }
}
