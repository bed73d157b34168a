//! Pure: how a directory becomes one in which this session decides. One that cannot be loaded is returned.

use super::Engine;
use holdfast_proto::limits::OWNER_ANSWER_MS;
use holdfast_proto::pb;
use holdfast_rules::apply::ahead::Rehearsal;
use holdfast_rules::store::owner_record::Owner;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// So long after `Engine::warned`, the leader may take everything: also what is loaded meanwhile.
const SEIZED_WITHIN: Duration = Duration::from_millis(2 * OWNER_ANSWER_MS);

/// A directory whose records are on their way.
#[derive(Debug, Default)]
pub(super) struct Loading {
    /// Files that the cluster has changed meanwhile.
    pub changed: HashSet<u64>,
    pub is_given_up: bool,
}

impl Engine {
    /// Begins to load a directory. False: it is owned already, somebody else loads it, or it would not stay.
    pub fn starts_loading(&mut self, dir: u64, now: Instant) -> bool {
        let would_go = self.is_leaving(dir) || self.warned.is_some_and(|at| now < at + SEIZED_WITHIN);
        if would_go || self.known.has_names(dir) || self.is_loading(dir) {
            return false;
        }
        self.loading.insert(dir, Loading::default());
        true
    }

    pub fn is_loading(&self, dir: u64) -> bool {
        self.loading.contains_key(&dir)
    }

    /// The cluster has given this session a directory. False: to another id, so it has taken everything from one of the
    /// two. The next batch finds out from which.
    pub fn granted(&mut self, reply: pb::OwnReply, level: u32, now: Instant) -> bool {
        let owner = Owner { id: reply.owner, since: reply.since, inos: <_>::default() };
        let first = Rehearsal { volume: self.volume, session: self.session, level, owner, order: reply.since };
        // The steps of the earlier process were sent before this request.
        if std::mem::take(&mut self.is_inherited) && self.owner() == Some(owner.id) {
            self.rehearsal = None;
        }
        let is_same = self.rehearsal.get_or_insert(first).owner.id == owner.id;
        if is_same {
            self.allow(reply.allowance.unwrap_or_default(), false, now);
        }
        is_same
    }

    /// An earlier process of this session has owned directories under this id.
    pub fn inherit(&mut self, id: u64) {
        let owner = Owner { id, since: 0, inos: <_>::default() };
        self.rehearsal = Some(Rehearsal { volume: self.volume, session: self.session, level: 0, owner, order: 0 });
        self.is_inherited = true;
    }

    /// Ends the loading, with the records if they have come. False: the directory is given up, so call `forgotten`.
    pub fn loaded(&mut self, dir: u64, pairs: Option<Vec<pb::StatePair>>, now: Instant) -> bool {
        let loading = self.loading.remove(&dir).unwrap_or_default();
        self.policy.loaded(dir, pairs.as_ref().map_or(0, Vec::len), now);
        self.under_way.values_mut().for_each(|requests| requests.may_be_outdated = true);
        let is_unsure = |ino| loading.changed.contains(&ino) || self.under_way.contains_key(&ino);
        let is_kept = !loading.is_given_up && pairs.is_some_and(|pairs| self.known.load(dir, pairs, is_unsure).is_ok());
        if is_kept {
            self.used.insert(dir, now);
        } else {
            self.policy.pause(dir, now);
            self.leave(dir);
        }
        is_kept
    }
}
