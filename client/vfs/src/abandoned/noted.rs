//! Pure: abandoned work in the notes.

use super::{Footprint, Kind};
use crate::inodes::file_locks::LockKind;
use crate::lock_request::LockRequest;
use crate::{Fh, LockOwner};
use holdfast_common::Ino;
use holdfast_notes::kinds::{Abandoned, Unlocking};
use holdfast_proto::pb;

impl Footprint {
    pub(super) fn to_note(&self) -> Abandoned {
        let mut note = Abandoned { ino: self.ino.get(), ..Default::default() };
        match self.kind {
            Kind::ChangesInode => note.changes_inode = true,
            Kind::Closes(closing) => note.closing = Some(closing),
            Kind::Unlocks(request) => note.unlocking = Some(Unlocking { fh: request.fh.0, op: request.op(self.ino) }),
            _ => {}
        }
        note
    }

    pub(crate) fn of_note(note: Abandoned) -> Footprint {
        let footprint = match (note.closing, note.unlocking) {
            (Some(closing), _) => Footprint::through(Kind::Closes(closing), Fh(closing.fh)),
            (_, Some(unlocking)) => Footprint::through(Kind::Unlocks(request_of(unlocking)), Fh(unlocking.fh)),
            _ if note.changes_inode => Footprint::of(Kind::ChangesInode),
            _ => Footprint::of(Kind::Unordered),
        };
        Footprint { ino: Ino::new(note.ino), ..footprint }
    }
}

fn request_of(Unlocking { fh, op }: Unlocking) -> LockRequest {
    let kind = if op.kind() == pb::LockKind::Flock { LockKind::Flock } else { LockKind::Range };
    let pb::LockRange { first, last } = op.range.unwrap_or_default();
    let owner = LockOwner::new(op.owner);
    LockRequest { fh: Fh(fh), owner, kind, mode: pb::LockMode::Unlock, first, last, pid: op.pid }
}
