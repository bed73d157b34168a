//! Permits: `dispatch` does nothing without one, and only this file makes them. So no operation and no step can go
//! around the grant of its session (rules/src/apply/sessions/access.md).

use super::access;
use super::reach::Reach;
use crate::apply::attributes::flags;
use crate::apply::budget::Budget;
use crate::apply::context::{Context, Ruling};
use crate::apply::tokens::holder;
use crate::apply::tree::{home, trash};
use crate::apply::writeback::owner;
use crate::store::inode_record::Inode;
use crate::store::owner_record::InoRange;
use crate::store::records::{self, Session};
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::account::Account;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::QUOTAS_TOLD_MAX;
use holdfast_proto::op::{Sender, op_sender};
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_proto::{FsErrno, ROOT_INO};
use std::collections::BTreeSet;

/// An operation that its sender may do.
#[derive(Clone, Copy)]
pub(in crate::apply) struct Permit<'a> {
    op: &'a Op,
    /// The sender is limited to a directory, and the cluster has `Feature::StrictGrants`.
    is_confined: bool,
}

impl<'a> Permit<'a> {
    /// For an operation of a session. EROFS or EACCES if its grant does not allow the operation.
    pub(crate) fn of_session(
        view: &dyn KvRead,
        cx: &mut Context<'_>,
        session: &Session,
        op: &'a Op,
    ) -> Ruling<Permit<'a>> {
        access::check_op(view, (cx.session, session), op, &mut cx.work.budget)?;
        let confinement = Confinement::at(cx.level, cx.session, session);
        if let Some(confinement) = &confinement {
            confinement.check_op(view, op, &mut cx.work.budget)?;
        }
        Ok(Permit { op, is_confined: confinement.is_some() })
    }

    /// For a step. `confinement`: None if the session may write to the whole volume, or the level has no such check.
    pub fn of_step(
        view: &dyn KvRead,
        confinement: Option<&mut Confinement>,
        op: &'a Op,
        budget: &mut Budget,
    ) -> Ruling<Permit<'a>> {
        let Some(confinement) = confinement else { return Ok(Permit { op, is_confined: false }) };
        confinement.check_step(view, op, budget)?;
        Ok(Permit { op, is_confined: true })
    }

    /// For an operation whose sender the leader has checked before the log. None: the operation needs a session.
    pub(crate) fn without_session(op: &'a Op) -> Option<Permit<'a>> {
        match op_sender(op) {
            Sender::Anyone | Sender::Admin | Sender::Leader => Some(Permit { op, is_confined: false }),
            Sender::User | Sender::Session => None,
        }
    }

    /// For a mount that tries an operation on its own copy of the records. The nodes check the step later.
    pub(crate) fn of_rehearsal(op: &'a Op) -> Permit<'a> {
        Permit { op, is_confined: false }
    }

    pub fn op(self) -> &'a Op {
        self.op
    }

    /// Records the slice ids that the operation has used, so that its session cannot use them again.
    pub(crate) fn note_slices(self, txn: &mut Txn<'_>, volume: u32) {
        if self.is_confined {
            for slice_id in new_slices(self.op) {
                txn.put_bytes(&keys::used_slice(volume, slice_id), records::marker());
            }
        }
    }
}

/// The ids of the slices with objects that an operation adds to the volume.
pub(in crate::apply) fn new_slices(op: &Op) -> impl Iterator<Item = u64> {
    let pieces = match op {
        Op::CommitWrite(op) => op.slices.as_slice(),
        Op::Pack(op) => op.slice.as_slice(),
        _ => &[],
    };
    // Not `has_objects`: it believes the piece's origin, which a commit ignores.
    pieces.iter().filter(|piece| piece.slice_len != 0).map(|piece| piece.slice_id)
}

/// The checks of `Feature::StrictGrants`, for one request of a session that is limited to a directory.
pub(in crate::apply) struct Confinement {
    id: u64,
    session: Session,
    /// Directories that earlier steps have found inside the grant. No step can move them out.
    inside: BTreeSet<u64>,
    /// Before the log: the inode numbers that the steps may give to new files. None: each step meets its own state.
    reserved: Option<[InoRange; 2]>,
}

impl Confinement {
    /// For `apply`. None: there is nothing to check at this level, or for this session.
    pub fn at(level: u32, id: u64, session: &Session) -> Option<Confinement> {
        let is_due = Feature::StrictGrants.is_at(level) && session.access.root != ROOT_INO;
        is_due.then(|| Confinement { id, session: *session, inside: BTreeSet::new(), reserved: None })
    }

    /// For the leader, which checks all steps on the state before the first one.
    pub(crate) fn before_log(view: &dyn KvRead, id: u64, session: &Session) -> Result<Confinement, StoreError> {
        let reserved = read::owner(view, id)?.map(|owner| owner.inos).unwrap_or_default();
        Ok(Confinement { id, session: *session, inside: BTreeSet::new(), reserved: Some(reserved) })
    }

    /// EACCES for operations that `access::check_op` allows, although they harm or show something outside the grant.
    pub fn check_op(&self, view: &dyn KvRead, op: &Op, budget: &mut Budget) -> Ruling<()> {
        match op {
            Op::Pack(op) => self.check_pack(view, op)?,
            Op::ContinueClone(op) => self.check_clone(view, op.id, budget)?,
            _ => {}
        }
        new_slices(op).try_for_each(|slice_id| self.check_unused(view, slice_id))
    }

    /// No node can tell whether the new slice has the old bytes. So a pack counts as a write.
    fn check_pack(&self, view: &dyn KvRead, op: &pb::PackOp) -> Ruling<()> {
        let inos: BTreeSet<u64> = op.pieces.iter().map(|piece| piece.key.unwrap_or_default().ino).collect();
        for ino in inos {
            let file = read::inode(view, self.session.volume, ino)?;
            allow_if(file.is_some_and(|file| !flags::is_frozen(&file)))?;
        }
        Ok(())
    }

    /// A clone copies its source as it is at the end of the survey. The source may have left the grant by then.
    fn check_clone(&self, view: &dyn KvRead, id: u64, budget: &mut Budget) -> Ruling<()> {
        let jobs = read::clones(view, self.session.volume)?;
        match jobs.iter().find(|job| job.id == id && job.session == self.id && job.surveys) {
            Some(job) => allow_if(self.reach().has(view, job.source, budget)?),
            None => Ok(()),
        }
    }

    /// A second use of a slice id would upset its reference count. Removing one file would then delete the objects of
    /// another one, which may lie outside the grant by now. Slices from before the feature have no USED_SLICE key.
    fn check_unused(&self, view: &dyn KvRead, slice_id: u64) -> Ruling<()> {
        for key in [keys::used_slice, keys::slice_refs, keys::deleted] {
            allow_if(view.get(&key(self.session.volume, slice_id))?.is_none())?;
        }
        Ok(())
    }

    /// A step passes the same checks as an operation that comes alone.
    pub(crate) fn check_step(&mut self, view: &dyn KvRead, op: &Op, budget: &mut Budget) -> Ruling<()> {
        let mut reach = self.reach();
        access::check_op_by(self.session.access, op, |ino| self.step_reaches(view, &mut reach, ino, budget))?;
        self.check_op(view, op, budget)
    }

    fn reach(&self) -> Reach {
        Reach::of((self.id, &self.session))
    }

    fn step_reaches(&mut self, view: &dyn KvRead, reach: &mut Reach, ino: u64, budget: &mut Budget) -> Ruling<bool> {
        if self.inside.contains(&ino) {
            return Ok(true);
        }
        let Some(inode) = read::inode(view, self.session.volume, ino)? else {
            // Before the log, another session may still make an inode with any number that is not reserved.
            let has_it = |range: &InoRange| (range.first..range.end).contains(&ino);
            return Ok(self.reserved.is_none_or(|ranges| ranges.iter().any(has_it)));
        };
        let is_inside = self.inside.contains(&inode.parent)
            || reach.has_below(view, ino, budget)?
            || self.owns_too_deep(view, &inode)?;
        if !is_inside || holder::was_removed_before(view, self.id, &self.session, ino)? {
            return reach.has(view, ino, budget);
        }
        let dir = if inode.is_dir() { ino } else { inode.parent };
        if dir != 0 && !trash::is_own(dir) {
            self.inside.insert(dir);
        }
        Ok(true)
    }

    /// A mount may acknowledge work in a tree that it has made deeper than `home::is_below` looks.
    fn owns_too_deep(&self, view: &dyn KvRead, inode: &Inode) -> Result<bool, StoreError> {
        let volume = self.session.volume;
        let is_owned = !trash::holds(inode) && owner::of(view, volume, owner::home(inode))? == Some(self.id);
        Ok(is_owned && !home::is_below(view, volume, inode.ino, ROOT_INO)?)
    }

    /// Those of the quotas that the session may see: of users and groups, of its directories, and the one that counts
    /// its root.
    pub(crate) fn visible_quotas(
        &self,
        view: &dyn KvRead,
        wanted: &[u64],
        budget: &mut Budget,
    ) -> Result<Vec<u64>, StoreError> {
        let volume = self.session.volume;
        let root = self.session.access.root;
        let of_root = read::inode(view, volume, root)?.map(|root| root.quota);
        let mut subtree = home::Subtree::new(volume, root);
        let mut visible = Vec::new();
        for &quota in wanted.iter().filter(|quota| **quota != 0).take(QUOTAS_TOLD_MAX) {
            if Account::of(quota).is_some() || Some(quota) == of_root || subtree.has(view, quota, budget)? == Some(true)
            {
                visible.push(quota);
            }
        }
        Ok(visible)
    }
}

fn allow_if(is_allowed: bool) -> Ruling<()> {
    if is_allowed { Ok(()) } else { Err(FsErrno::Access.into()) }
}
