//! The guard for files through whose mappings the processes of one machine share memory. Two machines do not see each
//! other's changes to such a file, and would lose commits in silence.
//!
//! A mount cannot see a mapping. It knows the file by its name, and a process that *attaches* by the lock of one byte.
//! `table` has the files; `sqlite` and `lmdb` say what attaching means.
//!
//! Invariant: the processes that may change such a file through its mapping are all on one mount.
//!
//! `table` forgets only closed files, and the kernel never caches the name of such a file.

mod lmdb;
mod lmdb_access;
mod sqlite;
mod table;

pub use table::is_guarded;

use crate::attributes::Attributes;
use crate::base::Base;
use crate::inodes::Inodes;
use crate::inodes::file_locks::LockKind;
use crate::lock_request::LockRequest;
use crate::locks::Locks;
use crate::locks::fence::Fence;
use crate::open_files::OpenFiles;
use crate::pages::PageCache;
use crate::{Caller, FileHandle, RequestContext};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Data;
use holdfast_meta::Meta;
use holdfast_notes::Found;
use holdfast_proto::pb;
use std::sync::Arc;
use table::{Kind, Table};

/// The guard of one mount.
pub(crate) struct MappingGuard {
    meta: Meta,
    data: Arc<Data>,
    inodes: Arc<Inodes>,
    pages: Arc<PageCache>,
    files: Arc<OpenFiles>,
    attributes: Arc<Attributes>,
    fence: Arc<Fence>,
    locks: Arc<Locks>,
    table: Table,
}

impl MappingGuard {
    pub(crate) fn new(base: &Base, attributes: Arc<Attributes>, fence: Arc<Fence>, locks: Arc<Locks>) -> Self {
        MappingGuard {
            meta: base.meta.clone(),
            data: base.data.clone(),
            inodes: base.inodes.clone(),
            pages: base.pages.clone(),
            files: base.files.clone(),
            attributes,
            fence,
            locks,
            table: Table::new(base.inodes.clone(), base.notes.clone()),
        }
    }

    /// Call it after the handles of the earlier process are open again.
    pub fn resume(&self, found: &Found) {
        self.table.resume(found);
    }

    /// The kernel learns to which inode a name leads.
    pub fn note(&self, parent: Ino, name: &[u8], ino: Ino) {
        self.table.note(parent, name, ino);
    }

    /// Takes a lock, which may attach its process.
    pub(crate) async fn guarded_lock(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        handle: &FileHandle,
        request: &LockRequest,
        waits: bool,
    ) -> Result<(), ClientError> {
        let attaches = attached_by(request, waits).and_then(|kind| Some((kind, self.table.get(handle.ino, kind)?)));
        if attaches.is_some() {
            self.fence.probe_session_if_idle().await;
            handle.check_attached(self.fence.session_after_reclaim().await?)?;
        }
        match attaches {
            Some((Kind::Sqlite, file)) => Box::pin(self.attach_sqlite(cx, caller, handle, &file, request)).await,
            Some((_, file)) => Box::pin(self.attach_lmdb(cx, caller, handle, &file, request, waits)).await,
            None => self.locks.lock(cx, caller, handle, request, waits).await,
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
        let owner = crate::LockOwner::new(2);
        let attach = LockRequest { fh: Fh(1), owner, kind, mode, first: ATTACHED_BYTE, last: ATTACHED_BYTE, pid: 3 };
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
