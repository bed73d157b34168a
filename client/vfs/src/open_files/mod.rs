//! The table of the open files and directories of one mount, by handle number.
//!
//! Invariant: each handle has a note for the next process. The open of a file is counted in `inodes` from before it is
//! sent until it is released, so no orphan is given up while it is open.

mod followed;

use crate::inodes::{Closed, Inodes};
use crate::orphans::Use;
use crate::{Access, DirHandle, Fh, FileHandle, Opened, Owners, RequestContext};
use followed::Followed;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_notes::{Note, Notes, kinds};
use holdfast_proto::{FsErrno, pb};
use parking_lot::{Mutex, RwLock};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;

/// The thread that has opened a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Opener {
    pub fh: Fh,
    pub ino: Ino,
    /// 0: it is hidden, or the open came before a hand-over.
    pub thread: u32,
}

pub(crate) struct OpenFiles {
    notes: Notes,
    inodes: Arc<Inodes>,
    orphans: mpsc::UnboundedSender<Use>,
    followed: Followed,
    next_fh: AtomicU64,
    files: RwLock<HashMap<Fh, Arc<FileHandle>>>,
    /// Handles that may write, and of which a descriptor was closed.
    closed: Mutex<HashSet<Fh>>,
    /// The thread that has opened a file, until `opener` has found its process (true).
    openers: Mutex<HashMap<Fh, (u32, bool)>>,
    dirs: RwLock<HashMap<Fh, Arc<DirHandle>>>,
}

impl OpenFiles {
    pub fn new(notes: Notes, inodes: Arc<Inodes>, orphans: mpsc::UnboundedSender<Use>) -> OpenFiles {
        OpenFiles {
            notes,
            inodes,
            orphans,
            followed: Followed::default(),
            next_fh: AtomicU64::new(0),
            files: RwLock::default(),
            closed: Mutex::default(),
            openers: Mutex::default(),
            dirs: RwLock::default(),
        }
    }

    /// The open files of whose changes the leader tells.
    pub fn followed(&self) -> &Followed {
        &self.followed
    }

    /// Counts an open of `ino`. Call it before the open is sent.
    pub(crate) fn opening(&self, ino: Ino) -> OpeningGuard<'_> {
        self.inodes.opening(ino);
        self.counted_opening(ino)
    }

    /// The guard of an open that is counted already.
    pub(crate) fn counted_opening(&self, ino: Ino) -> OpeningGuard<'_> {
        OpeningGuard { files: self, ino, armed: true }
    }

    /// One open of `ino` has ended.
    pub(crate) fn closed(&self, ino: Ino) {
        let closed = self.inodes.closed(ino);
        self.followed.closed(ino, || self.inodes.is_open(ino));
        if closed == Closed::LastOfHeld {
            // Fails only after pushes::run has ended, at unmount. The end of the session releases the inode then.
            let _ = self.orphans.send(Use::Ended(ino));
        }
    }

    /// In a mount, that is the number of the request. So an open that comes again in the next process finds its handle.
    fn fresh_fh(&self, cx: RequestContext<'_>) -> Fh {
        // From 1, so that 0 in a trace always means "none".
        Fh(cx.id().unwrap_or_else(|| self.next_fh.fetch_add(1, Ordering::Relaxed) + 1))
    }

    /// The open is counted already.
    pub fn insert_file(&self, cx: RequestContext<'_>, handle: FileHandle) -> Fh {
        let fh = self.fresh_fh(cx);
        self.note_handle(fh, &handle);
        self.put_file(fh, handle);
        fh
    }

    /// Call it after a change of what `kinds::Handle` has.
    pub fn note_handle(&self, fh: Fh, handle: &FileHandle) {
        self.notes.put((fh.0, 0), &handle.to_note());
    }

    /// Puts a handle into the table that has its note already.
    pub fn put_file(&self, fh: Fh, handle: FileHandle) {
        self.files.write().insert(fh, Arc::new(handle));
    }

    /// # Errors
    /// EBADF for a number that is not open.
    pub fn file(&self, fh: Fh) -> Result<Arc<FileHandle>, FsErrno> {
        self.files.read().get(&fh).cloned().ok_or(FsErrno::BadF)
    }

    /// Whether the file is open for writing, or mapped. The handle of a mapping lives longer than its descriptors.
    pub fn has_writer(&self, ino: Ino) -> bool {
        self.files.read().values().any(|handle| handle.writable && handle.ino == ino)
    }

    /// Whether the file is open only for reading, through the kernel's pages.
    pub(crate) fn has_paged_reader(&self, ino: Ino) -> bool {
        self.files.read().values().any(|handle| handle.ino == ino && !handle.writable && !handle.bypasses_pages)
    }

    /// The handles of a file that a program can map for writing.
    pub fn mappable_handles(&self, ino: Ino) -> Vec<Fh> {
        let files = self.files.read();
        let mappable = files.iter().filter(|(_, handle)| handle.ino == ino && handle.writable && handle.readable);
        mappable.map(|(fh, _)| *fh).collect()
    }

    /// The writable handles of files that were opened in this directory.
    pub(crate) fn writers_in(&self, dir: Ino) -> Vec<(Fh, Arc<FileHandle>)> {
        let files = self.files.read();
        let writers = files.iter().filter(|(_, handle)| handle.writable && handle.file.dir() == dir);
        writers.map(|(fh, handle)| (*fh, handle.clone())).collect()
    }

    /// The open files.
    pub(crate) fn inos(&self) -> Vec<Ino> {
        self.files.read().values().map(|handle| handle.ino).collect()
    }

    pub(crate) fn all_files(&self) -> Vec<(Fh, Arc<FileHandle>)> {
        self.files.read().iter().map(|(fh, handle)| (*fh, handle.clone())).collect()
    }

    /// User and group of an open file, as some open has found them.
    pub(crate) fn owners_of(&self, ino: Ino) -> Option<Owners> {
        self.files.read().values().find(|handle| handle.ino == ino).map(|handle| handle.owners)
    }

    /// The handles that may write a file.
    pub(crate) fn writers(&self, ino: Ino) -> Vec<(Fh, Arc<FileHandle>)> {
        let files = self.files.read();
        files
            .iter()
            .filter(|(_, file)| file.writable && file.ino == ino)
            .map(|(fh, file)| (*fh, file.clone()))
            .collect()
    }

    pub(crate) fn note_opener(&self, fh: Fh, thread: u32) {
        self.openers.lock().insert(fh, (thread, false));
    }

    /// The process that has opened a file, most `likely` this one. 0: unknown.
    pub(crate) fn opener(&self, fh: Fh, likely: u32, process_of: fn(u32) -> u32) -> u32 {
        let (number, is_process) = self.openers.lock().get(&fh).copied().unwrap_or_default();
        if is_process || [0, likely].contains(&number) {
            return number;
        }
        let process = process_of(number);
        self.openers.lock().entry(fh).and_modify(|opener| *opener = (process, true));
        process
    }

    /// The openers of the handles that `selects` is true for.
    pub(crate) fn openers(&self, selects: impl Fn(Fh, &FileHandle) -> bool) -> Vec<Opener> {
        let files = self.files.read();
        let openers = self.openers.lock();
        let thread_of = |fh| openers.get(fh).map_or(0, |(thread, _)| *thread);
        let selected = files.iter().filter(|(fh, handle)| selects(**fh, handle));
        selected.map(|(fh, handle)| Opener { fh: *fh, ino: handle.ino, thread: thread_of(fh) }).collect()
    }

    pub(crate) fn note_close(&self, fh: Fh) {
        self.closed.lock().insert(fh);
    }

    /// Whether a mapping may be all that is left of this handle.
    pub(crate) fn was_closed(&self, fh: Fh) -> bool {
        self.closed.lock().contains(&fh)
    }

    pub fn remove_file(&self, fh: Fh) -> Option<Arc<FileHandle>> {
        self.closed.lock().remove(&fh);
        self.openers.lock().remove(&fh);
        self.files.write().remove(&fh)
    }

    /// The last step of a release, after `remove_file`. Until then, the next process would do the release again.
    pub fn released(&self, fh: Fh, ino: Ino) {
        self.notes.remove::<kinds::Handle>((fh.0, 0));
        self.closed(ino);
    }

    /// Empties the table, oldest open first.
    pub fn take_files(&self) -> Vec<(Fh, Arc<FileHandle>)> {
        let mut files: Vec<_> = self.files.write().drain().collect();
        files.sort_unstable_by_key(|(fh, _)| *fh);
        files
    }

    pub fn insert_dir(&self, cx: RequestContext<'_>, ino: Ino, access: Access, losses: u64) -> Fh {
        let fh = self.fresh_fh(cx);
        self.put_dir(fh, ino, access.keeps_atime, losses);
        self.notes.put((fh.0, 0), &kinds::Dir { ino: ino.get(), keeps_atime: access.keeps_atime, losses });
        fh
    }

    pub fn put_dir(&self, fh: Fh, ino: Ino, keeps_atime: bool, losses: u64) {
        let dir = DirHandle { ino, keeps_atime, losses: AtomicU64::new(losses), stream: Default::default() };
        self.dirs.write().insert(fh, Arc::new(dir));
    }

    /// # Errors
    /// EBADF for a number that is not open.
    pub fn dir(&self, fh: Fh) -> Result<Arc<DirHandle>, FsErrno> {
        self.dirs.read().get(&fh).cloned().ok_or(FsErrno::BadF)
    }

    /// The handles of a directory.
    pub(crate) fn handles_of_dir(&self, ino: Ino) -> Vec<Fh> {
        self.dirs.read().iter().filter(|(_, dir)| dir.ino == ino).map(|(fh, _)| *fh).collect()
    }

    pub fn remove_dir(&self, fh: Fh) {
        self.dirs.write().remove(&fh);
        self.notes.remove::<kinds::Dir>((fh.0, 0));
    }

    /// An fsync has taken the error of a directory. If it comes again in the next process, it must fail again.
    pub(crate) fn note_reported(&self, cx: RequestContext<'_>, fh: Fh, handle: &impl Note, error: &ClientError) {
        let key = cx.identity().and_then(|request| request.key::<kinds::Failed>(0));
        self.notes.edit(|edit| {
            edit.put((fh.0, 0), handle);
            key.into_iter().for_each(|key| edit.put(key, &kinds::Failed { errno: error.errno().number() }));
        });
    }

    /// The handle that an earlier process has made for this open. The open is counted twice then, so one count ends.
    pub(crate) fn opened_earlier(&self, cx: RequestContext<'_>, attr: &pb::Attr) -> Option<Opened> {
        let fh = Fh(cx.id().filter(|_| cx.is_repeated())?);
        let handle = self.file(fh).ok().filter(|handle| handle.ino == attr.ino())?;
        self.closed(attr.ino());
        Some(Opened { fh, keep_cache: true, bypasses_pages: handle.bypasses_pages, is_read: false })
    }
}

/// Uncounts an open that fails.
pub(crate) struct OpeningGuard<'a> {
    files: &'a OpenFiles,
    ino: Ino,
    armed: bool,
}

impl OpeningGuard<'_> {
    /// The open has succeeded, and counts until its release.
    pub fn keep(mut self) {
        self.armed = false;
    }
}

impl Drop for OpeningGuard<'_> {
    fn drop(&mut self) {
        if self.armed {
            self.files.closed(self.ino);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VfsOptions;
    use crate::test_meta::{FakeMeta, base, file_attr, handle};
    use std::time::Duration;

    fn files() -> (OpenFiles, mpsc::UnboundedReceiver<Use>) {
        let (orphans, uses) = mpsc::unbounded_channel();
        (OpenFiles::new(Notes::create().expect("memory"), Arc::new(Inodes::new(Duration::ZERO)), orphans), uses)
    }

    #[test]
    fn numbers_that_are_not_open_are_ebadf() {
        let (files, _) = files();
        assert_eq!(files.file(Fh(1)).err(), Some(FsErrno::BadF));
        let fh = files.insert_dir(RequestContext::NONE, Ino::new(5), Access::of_flags(libc::O_RDONLY), 0);
        assert_eq!(files.dir(fh).map(|dir| dir.ino), Ok(Ino::new(5)));
        files.remove_dir(fh);
        assert_eq!(files.dir(fh).err(), Some(FsErrno::BadF));
    }

    #[tokio::test]
    async fn a_handle_has_its_note_until_the_end_of_its_release() {
        let (files, _) = files();
        let base = base(&FakeMeta::new(|call| unreachable!("{call:?}")), VfsOptions::default());
        let noted_count = || files.notes.read().expect("reads").all::<kinds::Handle>().count();
        let fh = files.insert_file(RequestContext::NONE, handle(&base, &file_attr(Ino::new(7), 0, 1), libc::O_RDWR));
        assert!(files.remove_file(fh).is_some());
        assert_eq!(noted_count(), 1);
        files.released(fh, Ino::new(7));
        assert_eq!(noted_count(), 0);
    }

    #[test]
    fn a_held_orphan_is_given_up_when_its_last_open_ends_or_fails() {
        let (files, mut uses) = files();
        files.opening(Ino::new(7)).keep();
        let failing = files.opening(Ino::new(7));
        files.inodes.hold(&[Ino::new(7)]);
        files.closed(Ino::new(7));
        assert!(uses.try_recv().is_err());
        drop(failing);
        assert!(matches!(uses.try_recv(), Ok(Use::Ended(ino)) if ino == Ino::new(7)));
    }
}
