//! Handles, locks and orphans from one process of a mount to the next. Taking them over asks nothing about open files,
//! so its time does not depend on their number: each asks for its size at its first read or write.

use crate::locks::InheritedLocks;
use crate::{Access, Fh, FileHandle, Owners, Vfs, attr_of};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_notes::{Found, kinds};
use holdfast_proto::pb;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

impl Vfs {
    /// An open file whose size is known.
    ///
    /// # Errors
    /// EBADF, or the cluster does not answer.
    pub fn known_file(&self, fh: Fh) -> BoxFuture<'_, Result<Arc<FileHandle>, ClientError>> {
        Box::pin(async move {
            let handle = self.files.file(fh)?;
            if handle.is_inherited.load(Relaxed) {
                let asked =
                    Box::pin(async { self.meta.query(&own_creds(), pb::GetattrQuery { ino: handle.ino.get() }).await });
                let mut attr = attr_of(asked.await?.reply)?;
                handle.file.learn(&attr);
                self.pages.update(handle.ino, |pages| pages.generation = attr.generation);
                self.inodes.received(&mut attr, Instant::now());
                handle.is_inherited.store(false, Relaxed);
            }
            Ok(handle)
        })
    }

    /// Takes over what an earlier process has noted, and the data in its parcel. Sends nothing, so the parcel stays
    /// true. Call `go_on` next.
    pub fn resume(&self, found: &Found, parcel: Option<&Found>) -> Resumed {
        let mut stale = Vec::new();
        for ((fh, _), noted) in found.all::<kinds::Handle>() {
            self.reopen(Fh(fh), &noted);
            // A message that the kernel shall drop misplaced appends may have died with the process.
            stale.extend((noted.appends && !noted.bypasses_pages).then_some(Ino::new(noted.ino)));
        }
        let damaged = self.data.resume(found, parcel);
        stale.extend(damaged.iter().map(|(ino, _)| ino));
        let files = found.all::<kinds::Handle>().filter_map(|((fh, _), _)| self.files.file(Fh(fh)).ok());
        for handle in files.filter(|handle| handle.writable) {
            handle.file.may_have_written();
            // Version 0.9 notes no bases.
            stale.extend((handle.may_change_pages() && !handle.file.has_page_bases()).then_some(handle.ino));
        }
        for ((fh, _), kinds::Dir { ino, keeps_atime, losses }) in found.all() {
            self.files.put_dir(Fh(fh), Ino::new(ino), keeps_atime, losses);
        }
        self.internal.resume(found);
        self.attributes.resume(found);
        self.mappings.resume(found);
        self.orphans.resume(found);
        let lost = found.all::<kinds::Lost>().map(|((ino, _), _)| Ino::new(ino)).collect();
        let locks = self.locks.resume(found);
        self.fence.resume(found);
        self.directory_locks.resume(&self.locks, found);
        let abandoned = found.all().map(|((id, _), note)| (id, note)).collect();
        let lowerings = found.all::<kinds::Lowering>().map(|((ino, process), _)| (Ino::new(ino), process)).collect();
        let appends = found.all::<kinds::LastAppend>().filter(|(key, _)| *key == kinds::LastAppend::key(key.0));
        let appends = appends.map(|((ino, _), append)| (Ino::new(ino), append.start..append.end)).collect();
        Resumed { stale, lost, locks, abandoned, lowerings, appends }
    }

    fn reopen(&self, fh: Fh, noted: &kinds::Handle) {
        self.inodes.opening(Ino::new(noted.ino));
        let access = Access {
            reads: noted.reads || !noted.bypasses_pages,
            writes: noted.writes,
            appends: noted.appends,
            keeps_atime: false,
            syncs: noted.syncs,
        };
        let handle = FileHandle {
            bypasses_pages: noted.bypasses_pages,
            attached_session: noted.attached_session.into(),
            is_inherited: true.into(),
            ..FileHandle::new(self.data.reopen(noted), Owners { uid: noted.uid, gid: noted.gid }, access, false, false)
        };
        if handle.may_change_pages() {
            self.data.allow_mappings(&handle.file);
        }
        self.files.put_file(fh, handle);
        // The notes do not tell.
        noted.writes.then(|| self.files.note_close(fh));
    }

    /// Begins the work that the earlier process has left. Call it when the parcel is gone and the kernel's cache is
    /// set, before the first request.
    pub fn go_on(self: &Arc<Self>, resumed: Resumed) {
        let Resumed { stale, lost, locks, abandoned, lowerings, appends } = resumed;
        for (ino, range) in appends {
            self.pages.update(ino, |pages| pages.inherit_append(range));
        }
        lowerings.into_iter().for_each(|(ino, process)| self.pages.inherit_lowering(ino, process as u32));
        self.writer.lost(lost);
        stale.into_iter().for_each(|ino| self.pages.invalidate(ino));
        self.data.save_inherited();
        self.locks.go_on(locks);
        self.resume_abandoned(abandoned);
    }
}

/// What is left to do after `Vfs::resume`.
#[derive(Debug)]
#[must_use]
pub struct Resumed {
    /// Files of which the kernel may have wrong pages.
    stale: Vec<Ino>,
    /// Files and directories whose steps are lost.
    lost: Vec<Ino>,
    locks: InheritedLocks,
    /// The work of killed callers, by request.
    abandoned: Vec<(u64, kinds::Abandoned)>,
    /// Files, and the agent's processes that may still clear their pages.
    lowerings: Vec<(Ino, u64)>,
    /// Files, and their last appends past the pages.
    appends: Vec<(Ino, Range<u64>)>,
}

impl Resumed {
    /// The steps of further inodes are lost.
    pub fn with_lost(mut self, inos: Vec<Ino>) -> Resumed {
        self.lost.extend(inos);
        self
    }
}
