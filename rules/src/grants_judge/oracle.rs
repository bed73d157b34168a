//! Judges one request of a session. Err says what the request has changed or shown beyond the grant.

use super::scope::{CONTENT, Scope, number, pairs};
use super::world::{Guard, State, VOLUME, World};
use crate::apply::clone::workshop;
use crate::apply::tree::{home, trash};
use crate::apply::{Outcome, Verdict, invariants};
use crate::query::{self, prefetch::Walk};
use crate::store::change_record::Changes;
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::keys::{self, kind};
use crate::store::records::Dentry;
use crate::store::{loss_record, read, token_record};
use bytes::Bytes;
use holdfast_proto::pb::{self, mutation::Op, query::Ask};
use holdfast_proto::xattr::mark;
use prost::Message;
use std::collections::BTreeSet;

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}

/// Answers as the leader does. Also returns the owners that it would ask for directories.
fn answer(state: &State, query: &pb::Query) -> (Verdict, Vec<(u64, u64)>) {
    let mut verdict = query::answer(state, query).expect("answers");
    if let (Some(Ask::Prefetch(prefetch)), Verdict::Reply(_)) = (&query.ask, &verdict) {
        let mut walk = Walk::new(query, prefetch);
        while !walk.is_over() {
            walk.step(state, 1, &mut |_| true).expect("reads");
        }
        verdict = Verdict::Reply(walk.into_reply().encode_to_vec().into());
    }
    let recalled = query::owned::in_the_way(state, query, &verdict).expect("reads");
    (verdict, recalled)
}

pub(crate) fn judge_ask(world: &World, scope: &Scope, ask: &Ask) -> Result<Verdict, String> {
    let query = pb::Query {
        session: scope.id,
        key: scope.session.key,
        creds: Some(pb::Creds::default()),
        identity: scope.identity.clone(),
        ask: Some(ask.clone()),
    };
    let real = answer(&world.state, &query);
    let other = answer(&scope.twin(&scope.without_secrets(&world.state), true), &query);
    require(real == other, || format!("depends on the outside: {real:?}, but {other:?} in the twin"))?;
    Ok(real.0)
}

/// For steps that stay inside the grant: as many are done as without any check of steps.
pub(crate) fn judge_honest(world: &World, scope: &Scope, op: &Op) -> Result<(), String> {
    let done = |world: &World| match world.try_op(scope.id, op.clone()).outcomes.remove(0).verdict {
        Verdict::Reply(reply) => Some(pb::AheadReply::decode(reply).expect("decodes").done),
        _ => None,
    };
    require(done(world) == done(&world.guarded(Guard::None)), || "has an honest step that is refused".into())
}

/// Applies the operation.
pub(crate) fn judge_op(world: &mut World, scope: &Scope, op: &Op) -> Result<Outcome, String> {
    let before = world.state.clone();
    let mut twin = World { state: scope.twin(&before, false), index: world.index, guard: world.guard };
    let blind =
        scope.token().map(|_| World { state: scope.without_secrets(&before), ..*world }.send(scope.id, op.clone()));
    let outcome = world.send(scope.id, op.clone());
    require(blind.is_none_or(|blind| blind.verdict == outcome.verdict), || "depends on a secret".into())?;
    let change = Change { scope, before: &before, after: &world.state };
    let changed = change.keys();
    for key in &changed {
        let (volume, kind) = keys::volume_and_kind(key).expect("a kind");
        let is_allowed = change.may_change(volume, kind, key);
        require(is_allowed, || format!("has changed {} {} of volume {volume}", kind::name(kind), number(key)))?;
    }
    let recalls_inside = outcome.effects.recalled_locks.iter().all(|(_, recall)| scope.inside.contains(&recall.ino));
    require(recalls_inside, || "has recalled the locks of a file outside".into())?;
    change.check_clones()?;
    change.check_change_log()?;
    let is_of = |key: &Bytes, kinds: &[u8]| keys::volume_and_kind(key).is_some_and(|(_, kind)| kinds.contains(&kind));
    if changed.iter().any(|key| is_of(key, &[kind::SLICE, kind::SLICE_REFS, kind::DELETED])) {
        let problems = invariants::check(&world.state).expect("reads");
        require(problems.is_empty(), || format!("has damaged the state: {problems:?}"))?;
    }
    // A clone copies what was inside at its moment, wherever that is by now. `check_clones` has judged the moment.
    if !matches!(op, Op::ContinueClone(_)) {
        let other = twin.send(scope.id, op.clone()).verdict;
        require(outcome.verdict == other, || format!("depends on the outside: {:?}, but {other:?}", outcome.verdict))?;
        let mut own = changed.iter().filter(|key| is_of(key, &CONTENT) && change.is_inside(number(key)));
        require(own.all(|key| world.state.get(key) == twin.state.get(key)), || "has copied from the outside".into())?;
    }
    Ok(outcome)
}

/// The states around one mutation of a session.
struct Change<'a> {
    scope: &'a Scope,
    before: &'a State,
    after: &'a State,
}

fn inode(state: &State, ino: u64) -> Option<Inode> {
    read::inode(state, VOLUME, ino).expect("reads")
}

impl Change<'_> {
    fn keys(&self) -> BTreeSet<Bytes> {
        let written = self.after.iter().filter(|(key, value)| self.before.get(*key) != Some(value)).map(|(key, _)| key);
        written.chain(self.before.keys().filter(|key| !self.after.contains_key(*key))).cloned().collect()
    }

    /// Whether the inode was inside, or is new. `may_change_inode` judges where a new one is.
    fn is_inside(&self, ino: u64) -> bool {
        self.scope.inside.contains(&ino) || (inode(self.before, ino).is_none() && !trash::is_own(ino))
    }

    /// A kind that is not named here may not change.
    fn may_change(&self, volume: u32, kind: u8, key: &Bytes) -> bool {
        let number = number(key);
        let is_removed = !self.after.contains_key(key);
        match kind {
            kind::CLOCK => true,
            kind::SESSION | kind::SESSION_INFO | kind::SLOT => number == self.scope.id,
            kind::SESSION_UUID => is_removed && read::session(self.after, self.scope.id).expect("reads").is_none(),
            _ if volume != VOLUME && volume != keys::CLUSTER => false,
            kind::LOCK | kind::LAPSED => self.is_inside(number) || self.scope.has_locks(self.before, number),
            kind::HOLD => is_removed || self.is_inside(number),
            kind::SESSION_LOCK | kind::SESSION_HOLD => true,
            kind::TOKEN => self.scope.token().is_some_and(|id| **key == *keys::token(id) && self.keeps_rights(id)),
            _ if self.scope.session.access.read_only => false,
            kind::OWNER => number == self.scope.id,
            kind::TOKEN_SLICE => {
                !is_removed && self.scope.token().is_some_and(|id| key.starts_with(&keys::token_slices(id)))
            }
            // Sums and lists that follow the files.
            kind::OWNERS | kind::USAGE | kind::TOTALS | kind::ORPHAN | kind::SOURCE | kind::SLICE_REFS => true,
            kind::CHANGE_LOG | kind::CHANGES | kind::CLONES | kind::CLONE_NOTE => true,
            kind::LOSSES => self.has_only_losses_inside(),
            kind::USED_SLICE => !is_removed,
            kind::TOKEN_ROOT => is_removed && self.is_inside(number),
            // A clone brings back the slices that were deleted since its moment.
            kind::DELETED => !is_removed || self.is_shown(number),
            kind::QUOTA => {
                let limits =
                    |state: &State| read::quota(state, VOLUME, number).expect("reads").into_wire(number).limits;
                self.scope.inside.contains(&number) || limits(self.before) == limits(self.after)
            }
            kind::INODE => self.may_change_inode(number),
            kind::DENTRY if trash::is_own(number) => self.may_change_hidden_name(key),
            kind::XATTR if trash::is_hour(number) => true,
            kind::REMOVAL => !is_removed && self.is_inside(number),
            kind::SLICE => self.is_inside(number) && !self.is_frozen(number),
            kind::DENTRY | kind::SYMLINK | kind::XATTR | kind::HOME | kind::NAMED => self.is_inside(number),
            kind::OVERHANG | kind::INLINE | kind::HOLES | kind::WRITE_HISTORY => self.is_inside(number),
            _ => false,
        }
    }

    /// Whether only the counters of a token have changed.
    fn keeps_rights(&self, id: &str) -> bool {
        let rights = |state: &State| {
            let token = token_record::stored(state, id).expect("reads");
            token.map(|token| pb::Token {
                metadata_bytes: 0,
                bytes_outside_quotas: 0,
                written_bytes: 0,
                growth_bytes: 0,
                file_bytes: 0,
                drained: 0,
                ..token
            })
        };
        rights(self.before) == rights(self.after)
    }

    /// Whether each new entry in the record of losses has the session's identity, and an inode inside.
    fn has_only_losses_inside(&self) -> bool {
        let named = |state: &State| loss_record::find(state, VOLUME).expect("reads").unwrap_or_default().named;
        let before = named(self.before);
        let is_own = |loss: &pb::Loss| {
            loss.identity == self.scope.identity && self.scope.inside.contains(&loss.file.unwrap_or_default().ino)
        };
        named(self.after).iter().all(|loss| before.contains(loss) || is_own(loss))
    }

    /// Whether a piece shows the slice now.
    fn is_shown(&self, slice_id: u64) -> bool {
        pairs(self.after, kind::SLICE)
            .any(|(_, value)| SlicePiece::decode(value).expect("decodes").slice_id == slice_id)
    }

    fn may_change_inode(&self, ino: u64) -> bool {
        match (inode(self.before, ino), inode(self.after, ino)) {
            _ if trash::is_own(ino) || self.scope.inside.contains(&ino) => true,
            (None, Some(new)) => new.parent == workshop::INO || self.is_inside(home::last(&new)),
            // It may return a directory that has left its grant.
            (Some(old), Some(new)) => new == Inode { owner: 0, ..old } && old.owner >> 32 == self.scope.id,
            (_, None) => false,
        }
    }

    /// Removals add names to the trash. Clones and removed snapshots pass through the workshop.
    fn may_change_hidden_name(&self, key: &Bytes) -> bool {
        let target = |value: &Bytes| Dentry::decode(value).expect("decodes").ino;
        match (self.before.get(key), self.after.get(key)) {
            (None, Some(new)) => trash::is_hour(target(new)) || self.is_inside(target(new)),
            (Some(old), None) => self.scope.unfinished.contains(&target(old)),
            _ => false,
        }
    }

    /// Whether the file was immutable or in a finished snapshot, before and after.
    fn is_frozen(&self, ino: u64) -> bool {
        let is_frozen = |file: Inode| file.read_only || file.xattrs & mark::IMMUTABLE != 0;
        let is_untouched = inode(self.before, ino) == inode(self.after, ino);
        is_untouched && inode(self.before, ino).is_some_and(is_frozen) && !self.scope.unfinished.contains(&ino)
    }

    /// Each new line of the change log is about an inode inside.
    fn check_change_log(&self) -> Result<(), String> {
        let new = pairs(self.after, kind::CHANGES).rev().take_while(|(key, _)| !self.before.contains_key(*key));
        let mut changes = new.flat_map(|(_, value)| Changes::decode(value).expect("decodes").0.changes);
        require(changes.all(|change| self.is_inside(change.ino)), || "has logged a change outside".into())
    }

    /// The clones of others stay as they are. A clone of the session takes its moment inside the grant.
    fn check_clones(&self) -> Result<(), String> {
        let before = read::clones(self.before, VOLUME).expect("reads");
        let after = read::clones(self.after, VOLUME).expect("reads");
        let mut foreign = before.iter().filter(|job| job.session != self.scope.id);
        require(foreign.all(|job| after.contains(job)), || "has changed the clone of another session".into())?;
        for job in &after {
            let old = before.iter().find(|old| old.id == job.id);
            let takes_moment = old.is_none_or(|old| old.since != job.since);
            require(!takes_moment || self.scope.inside.contains(&job.source), || "clones from the outside".into())?;
            require(old.is_some() || self.scope.inside.contains(&job.parent), || "clones to the outside".into())?;
        }
        Ok(())
    }
}
