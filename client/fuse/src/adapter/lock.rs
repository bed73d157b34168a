//! Lock: locks between the kernel and vfs. flock(2) and fcntl(2) lock different things: neither sees the other's locks.

use super::Adapter;
use super::call::Asked;
use super::drive::Needs;
use super::job::Job;
use super::view::View;
use fuser::{FileHandle, LockType, ReplyEmpty, ReplyLock, Request};
use holdfast_common::Ino;
use holdfast_proto::pb;
use holdfast_vfs::abandoned::{Footprint, Kind};
use holdfast_vfs::locks::{LockKind, LockRequest};
use holdfast_vfs::{Fh, LockOwner, RequestState, Vfs};
use std::sync::Arc;

/// A lock as fuser decodes it.
#[derive(Clone, Copy, Debug)]
pub struct RawLock {
    pub fh: FileHandle,
    pub owner: fuser::LockOwner,
    pub start: u64,
    pub end: u64,
    pub typ: LockType,
    pub pid: u32,
    pub kind: LockKind,
}

impl RawLock {
    pub fn request(self) -> LockRequest {
        let mode = match self.typ {
            LockType::Read => pb::LockMode::Shared,
            LockType::Write => pb::LockMode::Exclusive,
            LockType::Unlock => pb::LockMode::Unlock,
        };
        let (fh, owner, kind) = (Fh(self.fh.0), LockOwner::new(self.owner.0), self.kind);
        LockRequest { fh, owner, kind, mode, first: self.start, last: self.end, pid: self.pid }
    }
}

impl Adapter {
    /// Runs on the runtime for data: an unlock first commits what was written under the lock.
    pub(super) fn set_lock(&self, asked: (&Request, Ino), lock: RawLock, waits: bool, reply: ReplyEmpty) {
        let lock = lock.request();
        let (request, ino) = asked;
        let caller = self.passer_by(request);
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            vfs.set_lock(state.context(), caller, lock, waits).await
        };
        // A write under the lock must not follow its end.
        let kind = if lock.mode == pb::LockMode::Unlock { Kind::Unlocks(lock) } else { Kind::Unordered };
        let job = Job::new(Needs::Data, Footprint::through(kind, lock.fh));
        self.run(job, Asked::new(request, "set_lock", ino), reply, work, View::empty);
    }
}

impl View {
    /// Replies with the conflicting lock. F_UNLCK means that there is none.
    pub fn lock(self, reply: ReplyLock, held: Option<pb::LockHeld>) {
        let Some(held) = held else { return reply.locked(0, 0, LockType::Unlock, 0) };
        let range = held.range.unwrap_or_default();
        let typ = if held.mode() == pb::LockMode::Exclusive { LockType::Write } else { LockType::Read };
        reply.locked(range.first, range.last, typ, held.pid);
    }
}
