//! Reach: which inodes a session may use. Those are the ones below its root, and the orphans that it holds open.

use crate::apply::budget::Budget;
use crate::apply::context::Ruling;
use crate::apply::tokens::holder;
use crate::apply::tree::home::Subtree;
use crate::store::records::Session;
use crate::store::{KvRead, keys};
use holdfast_proto::ROOT_INO;

/// For the inodes of one request, in one state.
pub(crate) struct Reach {
    id: u64,
    session: Session,
    subtree: Subtree,
}

impl Reach {
    pub fn of((id, session): (u64, &Session)) -> Reach {
        Reach { id, session: *session, subtree: Subtree::new(session.volume, session.access.root) }
    }

    pub fn has(&mut self, view: &dyn KvRead, ino: u64, budget: &mut Budget) -> Ruling<bool> {
        if self.session.access.root == ROOT_INO {
            return Ok(true);
        }
        Ok(self.has_below(view, ino, budget)? || view.get(&keys::hold(self.session.volume, ino, self.id))?.is_some())
    }

    /// The same without holds.
    pub(crate) fn has_below(&mut self, view: &dyn KvRead, ino: u64, budget: &mut Budget) -> Ruling<bool> {
        let is_below = self.subtree.has(view, ino, budget)?.ok_or_else(|| budget.refusal())?;
        Ok(is_below && !holder::was_removed_before(view, self.id, &self.session, ino)?)
    }
}

/// For one inode of a query.
pub(crate) fn reaches(view: &dyn KvRead, session: (u64, &Session), ino: u64) -> Ruling<bool> {
    let mut budget = Budget::OF_REQUEST;
    Reach::of(session).has(view, ino, &mut budget)
}
