//! Pure: a request to lock or unlock, and its forms for the table of locks and for the cluster.

use crate::inodes::file_locks::{Claim, LockKind, Trigger};
use crate::{Fh, LockOwner};
use holdfast_common::Ino;
use holdfast_proto::range_lock::{Mode, Range};
use holdfast_proto::{FsErrno, pb};

/// A request to lock or unlock a range.
#[derive(Clone, Copy, Debug)]
pub struct LockRequest {
    pub fh: Fh,
    pub owner: LockOwner,
    pub kind: LockKind,
    pub mode: pb::LockMode,
    pub first: u64,
    pub last: u64,
    /// The process, for F_GETLK. Its thread waits.
    pub pid: u32,
}

impl LockRequest {
    fn range(&self) -> pb::LockRange {
        pb::LockRange { first: self.first, last: self.last }
    }

    pub(crate) fn claim(&self) -> Result<Claim, FsErrno> {
        let range = range_of(&self.op(Ino::NONE)).ok_or(FsErrno::Inval)?;
        let mode = Mode::from_wire(self.mode).ok_or(FsErrno::Inval)?;
        Ok(Claim { kind: self.kind, fh: self.fh, range, mode })
    }

    /// Selects the owner's locks that the claim replaces.
    pub(crate) fn replacing(&self, claim: Claim) -> Trigger {
        Trigger::Unlock { owner: self.owner, kind: claim.kind, range: claim.range }
    }

    pub(crate) fn op(&self, ino: Ino) -> pb::SetLockOp {
        pb::SetLockOp {
            ino: ino.get(),
            owner: self.owner.get(),
            kind: self.kind.to_wire().into(),
            mode: self.mode.into(),
            range: Some(self.range()),
            pid: self.pid,
            ..pb::SetLockOp::default()
        }
    }
}

/// The bytes that a request is about. None: it is invalid.
pub(crate) fn range_of(op: &pb::SetLockOp) -> Option<Range> {
    let range = op.range.as_ref().and_then(Range::from_wire)?;
    Some(if op.kind() == pb::LockKind::Flock { Range::ALL } else { range })
}
