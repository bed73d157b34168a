//! Abandoned work from one process of a mount to the next. The kernel has had its reply, and does not send the request
//! again. So the next process ends the locks, closes what was opened, and corrects the kernel's caches.

use super::{Footprint, Killable, Kind, Undelivered};
use crate::locks::LockKind;
use crate::ops::set_lock::LockRequest;
use crate::{Caller, Fh, Vfs};
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_meta::MetaApi;
use holdfast_notes::kinds::{Abandoned, Unlocking};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::pb;
use std::sync::Arc;

impl Footprint {
    pub(super) fn to_note(&self) -> Abandoned {
        let mut note = Abandoned { ino: self.ino, ..Default::default() };
        match self.kind {
            Kind::ChangesInode => note.changes_inode = true,
            Kind::Closes(closing) => note.closing = Some(closing),
            Kind::Unlocks(request) => note.unlocking = Some(Unlocking { fh: request.fh.0, op: request.op(self.ino) }),
            _ => {}
        }
        note
    }

    fn of_note(note: Abandoned) -> Footprint {
        let footprint = match (note.closing, note.unlocking) {
            (Some(closing), _) => Footprint::through(Kind::Closes(closing), Fh(closing.fh)),
            (_, Some(unlocking)) => Footprint::through(Kind::Unlocks(request_of(unlocking)), Fh(unlocking.fh)),
            _ if note.changes_inode => Footprint::of(Kind::ChangesInode),
            _ => Footprint::of(Kind::Unordered),
        };
        Footprint { ino: note.ino, ..footprint }
    }
}

fn request_of(Unlocking { fh, op }: Unlocking) -> LockRequest {
    let kind = if op.kind() == pb::LockKind::Flock { LockKind::Flock } else { LockKind::Range };
    let pb::LockRange { first, last } = op.range.unwrap_or_default();
    LockRequest { fh: Fh(fh), owner: op.owner, kind, mode: pb::LockMode::Unlock, first, last, pid: op.pid }
}

impl<M: MetaApi> Vfs<M> {
    /// `notes`: by request, oldest first.
    pub(crate) fn resume_abandoned(self: &Arc<Self>, notes: Vec<(u64, Abandoned)>) {
        for (id, note) in notes.into_iter().filter(|_| !planted(Bug::ForgottenWork)) {
            let footprint = Footprint::of_note(note);
            let work = Box::pin(self.clone().end_inherited(id, footprint.kind));
            let rest = Killable::begin(self.clone(), id, footprint).abandon(work);
            task::spawn(self.notes.request(id, true).run(rest));
        }
    }

    async fn end_inherited(self: Arc<Self>, id: u64, kind: Kind) -> Result<Undelivered, ClientError> {
        match kind {
            Kind::Closes(closing) => self.close(closing).await?,
            Kind::Unlocks(request) => self.set_lock(Caller::ROOT, request, false).await?,
            // The handle of an open has the number of its request. Other requests have no such handle.
            _ => return Ok(Undelivered::Handle(Fh(id))),
        }
        Ok(Undelivered::Nothing)
    }
}
