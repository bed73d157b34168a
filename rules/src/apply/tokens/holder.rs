//! What the holder of a token may send. Everything that is not named here is refused, so a new operation is too.

use super::meter;
use crate::apply::context::{Ruling, Stop};
use crate::apply::sessions::access;
use crate::apply::sessions::permit::new_slices;
use crate::apply::tree::trash;
use crate::store::records::Session;
use crate::store::{KvRead, StoreError, keys, read, token_record};
use holdfast_daemon::credentials::token::id_in;
use holdfast_proto::features::Feature;
use holdfast_proto::op::{Sender, op_sender};
use holdfast_proto::pb::{self, mutation::Op, query::Ask};
use holdfast_proto::{FsErrno, xattr};

/// A token that is live.
pub(crate) struct Holder(pub pb::Token);

impl Holder {
    /// None: the identity is not that of a token. A token that has ended has lost its sessions.
    pub fn named(view: &dyn KvRead, identity: &str) -> Ruling<Option<Holder>> {
        let Some(id) = id_in(identity) else { return Ok(None) };
        let token = token_record::find(view, id)?.filter(token_record::is_live);
        token.map(|token| Some(Holder(token))).ok_or(Stop::Failed(pb::FailureCode::SessionLost))
    }

    /// As `named`, for the identity that has opened a session.
    pub(crate) fn of_session(view: &dyn KvRead, id: u64, session: &Session) -> Ruling<Option<Holder>> {
        // No token writes to a whole volume. So most sessions need no second lookup.
        if session.access == access::ALL {
            return Ok(None);
        }
        match read::session_details(view, id)? {
            Some(details) => Holder::named(view, &details.info.identity),
            None => Ok(None),
        }
    }

    pub fn creds(&self) -> pb::Creds {
        pb::Creds { uid: self.0.uid, gid: self.0.gid, groups: Vec::new() }
    }

    /// For a mutation or a step.
    pub fn check(&self, view: &dyn KvRead, level: u32, mutation: &pb::Mutation) -> Ruling<()> {
        let Some(op) = &mutation.op else { return Ok(()) };
        let is_its_user = op_sender(op) != Sender::User || mutation.creds == Some(self.creds());
        if !may_do(op) || !is_its_user || self.reuses_slice(view, op)? {
            return Err(FsErrno::Access.into());
        }
        if Feature::TokenRates.is_at(level) && xattr::is_denied_to_token(self.0.uid, op) {
            return Err(FsErrno::Perm.into());
        }
        if matches!(op, Op::Own(_)) && self.0.capacity_bytes > 0 && !meter::may_work_ahead(view, level, self)? {
            return Err(FsErrno::NoSpc.into());
        }
        if mutation.lacks_blocks { Err(FsErrno::Io.into()) } else { Ok(()) }
    }

    /// A proxy remembers the blocks that it has stored, and does not learn that they were deleted since.
    fn reuses_slice(&self, view: &dyn KvRead, op: &Op) -> Result<bool, StoreError> {
        for slice_id in new_slices(op) {
            if view.get(&keys::token_slice(&self.0.id, slice_id))?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether the session is that of a token, and the inode was removed before the token was created.
pub(crate) fn was_removed_before(view: &dyn KvRead, id: u64, session: &Session, ino: u64) -> Ruling<bool> {
    let inode = read::inode(view, session.volume, ino)?;
    let Some(inode) = inode.filter(|inode| inode.is_orphan() || trash::holds(inode)) else { return Ok(false) };
    if !Feature::TokenRates.is_at(read::level(view)?) {
        return Ok(false);
    }
    let Some(Holder(token)) = Holder::of_session(view, id, session)? else { return Ok(false) };
    // A later write through an open descriptor moves the ctime, but neither the hour nor the log index.
    let is_in_earlier_hour = trash::is_hour(inode.parent) && inode.parent < trash::hour_ino(token.created);
    let is_earlier_orphan = inode.is_orphan() && inode.orphaned_at < token.created_index;
    let is_unchanged_since = (inode.ctime.sec, inode.ctime.nsec) < (token.created, token.created_nsec);
    Ok(is_in_earlier_hour || is_earlier_orphan || (trash::holds(&inode) && is_unchanged_since))
}

pub(crate) fn may_do(op: &Op) -> bool {
    use Op::*;
    let on_names = matches!(op, Create(_) | Tmpfile(_) | Mkdir(_) | Mknod(_) | Symlink(_) | Link(_) | Rename(_));
    let removes = matches!(op, Unlink(_) | UnlinkMany(_) | Rmdir(_));
    let on_attributes = matches!(op, Setattr(_) | SetXattr(_) | RemoveXattr(_) | TouchAtimes(_));
    let on_data = matches!(op, CommitWrite(_) | Fallocate(_) | CopyFileRange(_) | Finish(_) | ReportLosses(_));
    let on_locks = matches!(op, SetLock(_) | CancelLock(_) | DropLocks(_) | RetakeLocks(_) | ReturnLocks(_));
    let on_session = matches!(op, Hold(_) | Release(_) | Own(_) | Ahead(_) | CloseSession(_));
    on_names || removes || on_attributes || on_data || on_locks || on_session
}

pub(crate) fn may_ask(ask: &Ask) -> bool {
    use Ask::*;
    let on_names = matches!(ask, Lookup(_) | Readdir(_) | Prefetch(_) | Owned(_) | Totals(_) | Changes(_));
    let on_attributes = matches!(ask, Getattr(_) | Open(_) | Readlink(_) | GetXattr(_) | ListXattr(_) | Statfs(_));
    let on_data = matches!(ask, ReadSlices(_) | Follow(_) | OrphanUse(_));
    let compares = match ask {
        Listings(ask) => ask.detail() == pb::ListingDetail::Digests,
        other => matches!(other, Digests(_)),
    };
    on_names || on_attributes || on_data || compares || matches!(ask, GetLock(_) | LockWait(_) | Volume(_))
}
