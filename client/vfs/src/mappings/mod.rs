//! The guard for files through whose mappings the processes of one machine share memory. Two machines do not see each
//! other's changes to such a file, and would lose commits in silence (docs/internals/locks.md).
//!
//! A mount cannot see a mapping. It knows the file by its name, and a process that *attaches* by the lock of one byte.
//! `table` has the files; `sqlite` and `lmdb` say what attaching means.

mod lmdb;
mod lmdb_access;
mod sqlite;
mod table;

pub(crate) use table::Table;
pub use table::is_guarded;

use crate::locks::LockKind;
use crate::ops::set_lock::LockRequest;
use crate::{Caller, FileHandle, NameInDir, Vfs};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;
use table::Kind;

impl<M: MetaApi> Vfs<M> {
    /// The kernel moves the name that it has cached, so no lookup would tell the guard of the new one.
    pub(crate) async fn guard_rename(&self, caller: Caller, to: &NameInDir) {
        let Some(kernel) = self.kernel().filter(|_| is_guarded(&to.name)) else { return };
        // For an open that overtakes the drop.
        if self.lookup(caller, to.parent, to.name.clone()).await.is_ok_and(|to| to.kind() == pb::FileKind::Regular) {
            kernel.drop_name(to.parent, &to.name);
        }
    }

    /// Takes a lock, which may attach its process.
    pub(crate) async fn guarded_lock(
        &self,
        caller: Caller,
        handle: &FileHandle,
        (request, waits): (&LockRequest, bool),
    ) -> Result<(), ClientError> {
        let attaches = attached_by(request, waits).and_then(|kind| Some((kind, self.mappings.get(handle.ino, kind)?)));
        if attaches.is_some() {
            self.probe_session_if_idle().await;
            handle.check_attached(self.session_after_reclaim().await?)?;
        }
        match attaches {
            Some((Kind::Sqlite, file)) => Box::pin(self.attach_sqlite((caller, handle), &file, request)).await,
            Some((_, file)) => Box::pin(self.attach_lmdb((caller, handle), &file, (request, waits))).await,
            None => self.lock(caller, handle, request, waits).await,
        }
    }
}

/// The kind of file to which this lock would attach a process.
fn attached_by(request: &LockRequest, waits: bool) -> Option<Kind> {
    match request.first {
        _ if request.kind != LockKind::Range || request.first != request.last => None,
        sqlite::ATTACHED_BYTE if request.mode == pb::LockMode::Shared && !waits => Some(Kind::Sqlite),
        0 => Some(Kind::LmdbLock),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::sqlite::ATTACHED_BYTE;
    use super::*;
    use crate::Fh;

    #[test]
    fn only_the_byte_that_attaches_counts() {
        let (kind, mode) = (LockKind::Range, pb::LockMode::Shared);
        let attach = LockRequest { fh: Fh(1), owner: 2, kind, mode, first: ATTACHED_BYTE, last: ATTACHED_BYTE, pid: 3 };
        assert_eq!(attached_by(&attach, false), Some(Kind::Sqlite));
        let others = [
            LockRequest { last: ATTACHED_BYTE + 1, ..attach },
            LockRequest { first: ATTACHED_BYTE - 5, last: ATTACHED_BYTE - 5, ..attach },
            LockRequest { mode: pb::LockMode::Exclusive, ..attach },
            LockRequest { kind: LockKind::Flock, ..attach },
        ];
        for other in others {
            assert_eq!(attached_by(&other, false), None, "{other:?}");
        }
    }
}
