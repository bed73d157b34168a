//! Pure: the table of open files and directories of one mount, by handle number.

pub use crate::fh::Fh;

use crate::dir_stream::DirStream;
use holdfast_data::OpenFile;
use holdfast_notes::request;
use holdfast_proto::FsErrno;
use parking_lot::{Mutex, RwLock};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Set in `FileHandle::attached_session` if it has a value of mappings/lmdb.rs.
pub(crate) const OF_LMDB: u64 = 1 << 63;

/// An open file, for the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    pub fh: Fh,
    /// The kernel's pages of the file are up to date.
    pub keep_cache: bool,
    /// The kernel sends each write(2) as it is, and does not use its pages.
    pub bypasses_pages: bool,
    /// The open counts as a read, and has moved the access time.
    pub is_read: bool,
}

/// How a file was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    pub reads: bool,
    pub writes: bool,
    /// O_APPEND: the kernel writes at the end of the file as it knows it.
    pub appends: bool,
    /// O_NOATIME: reads do not move the access time.
    pub keeps_atime: bool,
    /// O_SYNC or O_DSYNC: each change of the data is durable when it returns.
    pub syncs: bool,
}

impl Access {
    /// `flags` are those of open(2).
    pub fn of_flags(flags: i32) -> Access {
        let mode = flags & libc::O_ACCMODE;
        let (appends, keeps_atime) = (flags & libc::O_APPEND != 0, flags & libc::O_NOATIME != 0);
        // O_SYNC includes this bit.
        let syncs = flags & libc::O_DSYNC != 0;
        Access { reads: mode != libc::O_WRONLY, writes: mode != libc::O_RDONLY, appends, keeps_atime, syncs }
    }

    /// Whether the kernel sends each write(2) as it is, and leaves its pages out. Nobody can map a descriptor that only
    /// writes, so nobody misses them.
    /// - Appends (loggers, shells): with its pages, the kernel would part a write at the border of one, and other
    ///   mounts could append in between.
    /// - New files (tar, cp): before it writes into pages, the kernel asks for attributes and file capabilities. Not
    ///   with O_SYNC: past the pages, each request of a large write would need a commit of its own.
    pub fn bypasses_pages(self, is_new: bool) -> bool {
        !self.reads && (self.appends || (is_new && !self.syncs))
    }
}

/// One open of a file.
#[derive(Debug)]
pub struct FileHandle {
    pub ino: u64,
    pub file: Arc<OpenFile>,
    /// User and group of the file when it was opened.
    pub owners: (u32, u32),
    pub writable: bool,
    pub appends: bool,
    /// `Access::syncs`
    pub syncs: bool,
    /// `Opened::bypasses_pages`
    pub bypasses_pages: bool,
    /// The next read moves the access time.
    pub atime_due: AtomicBool,
    /// Session under which a process attached to shared memory with this handle (mappings/sqlite.rs). 0: none.
    /// The files of LMDB have their role here (mappings/lmdb.rs).
    pub attached_session: AtomicU64,
    /// An earlier process of the mount has opened the file, and this one has not asked for its size yet.
    pub is_inherited: AtomicBool,
    /// The report of `info`, which the kernel fetches in pieces.
    pub info: Mutex<Option<Arc<str>>>,
}

impl FileHandle {
    pub fn new(file: Arc<OpenFile>, owners: (u32, u32), access: Access, is_new: bool, atime_due: bool) -> FileHandle {
        FileHandle {
            ino: file.ino,
            file,
            owners,
            writable: access.writes,
            appends: access.appends,
            syncs: access.syncs,
            bypasses_pages: access.bypasses_pages(is_new),
            atime_due: AtomicBool::new(atime_due),
            attached_session: AtomicU64::new(0),
            is_inherited: AtomicBool::new(false),
            info: Mutex::new(None),
        }
    }

    /// # Errors
    /// EIO: the session ended after the process had attached. Processes of another mount may be attached since.
    pub fn check_attached(&self, session: u64) -> Result<(), FsErrno> {
        let under = self.attached_session.load(Ordering::Relaxed);
        if under == 0 || under == session || under & OF_LMDB != 0 { Ok(()) } else { Err(FsErrno::Io) }
    }
}

/// One open of a directory.
#[derive(Debug)]
pub struct DirHandle {
    pub ino: u64,
    pub keeps_atime: bool,
    /// `MetaApi::losses` that it has reported.
    pub losses: AtomicU64,
    pub stream: tokio::sync::Mutex<DirStream>,
}

/// The thread that has opened a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Opener {
    pub fh: Fh,
    pub ino: u64,
    /// 0: it is hidden, or the open came before a hand-over.
    pub thread: u32,
}

#[derive(Debug, Default)]
pub struct Handles {
    next_fh: AtomicU64,
    files: RwLock<HashMap<Fh, Arc<FileHandle>>>,
    /// Handles that may write, and of which a descriptor was closed.
    closed: Mutex<HashSet<Fh>>,
    /// The thread that has opened a file, until `opener` has found its process (true).
    openers: Mutex<HashMap<Fh, (u32, bool)>>,
    dirs: RwLock<HashMap<Fh, Arc<DirHandle>>>,
}

impl Handles {
    /// In a mount, that is the number of the request. So an open that comes again in the next process finds its handle.
    fn fresh_fh(&self) -> Fh {
        // From 1, so that 0 in a trace always means "none".
        Fh(request::id().unwrap_or_else(|| self.next_fh.fetch_add(1, Ordering::Relaxed) + 1))
    }

    pub fn insert_file(&self, handle: FileHandle) -> Fh {
        let fh = self.fresh_fh();
        self.put_file(fh, handle);
        fh
    }

    pub fn put_file(&self, fh: Fh, handle: FileHandle) {
        self.files.write().insert(fh, Arc::new(handle));
    }

    /// # Errors
    /// EBADF for a number that is not open.
    pub fn file(&self, fh: Fh) -> Result<Arc<FileHandle>, FsErrno> {
        self.files.read().get(&fh).cloned().ok_or(FsErrno::BadF)
    }

    /// Whether the file is open for writing, or mapped. The handle of a mapping lives longer than its descriptors.
    pub fn has_writer(&self, ino: u64) -> bool {
        self.files.read().values().any(|handle| handle.writable && handle.ino == ino)
    }

    /// Whether the file is open only for reading, through the kernel's pages.
    pub(crate) fn has_paged_reader(&self, ino: u64) -> bool {
        self.files.read().values().any(|handle| handle.ino == ino && !handle.writable && !handle.bypasses_pages)
    }

    /// The writable handles of files that were opened in this directory.
    pub(crate) fn writers_in(&self, dir: u64) -> Vec<(Fh, Arc<FileHandle>)> {
        let files = self.files.read();
        let writers = files.iter().filter(|(_, handle)| handle.writable && handle.file.dir() == dir);
        writers.map(|(fh, handle)| (*fh, handle.clone())).collect()
    }

    /// The open files.
    pub(crate) fn inos(&self) -> Vec<u64> {
        self.files.read().values().map(|handle| handle.ino).collect()
    }

    pub(crate) fn all_files(&self) -> Vec<(Fh, Arc<FileHandle>)> {
        self.files.read().iter().map(|(fh, handle)| (*fh, handle.clone())).collect()
    }

    /// User and group of an open file, as some open has found them.
    pub(crate) fn owners_of(&self, ino: u64) -> Option<(u32, u32)> {
        self.files.read().values().find(|handle| handle.ino == ino).map(|handle| handle.owners)
    }

    /// The handles that may write a file.
    pub(crate) fn writers(&self, ino: u64) -> Vec<(Fh, Arc<FileHandle>)> {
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

    /// Empties the table, oldest open first.
    pub fn take_files(&self) -> Vec<(Fh, Arc<FileHandle>)> {
        let mut files: Vec<_> = self.files.write().drain().collect();
        files.sort_unstable_by_key(|(fh, _)| *fh);
        files
    }

    pub fn insert_dir(&self, ino: u64, access: Access, losses: u64) -> Fh {
        let fh = self.fresh_fh();
        self.put_dir(fh, ino, access.keeps_atime, losses);
        fh
    }

    pub fn put_dir(&self, fh: Fh, ino: u64, keeps_atime: bool, losses: u64) {
        let dir = DirHandle { ino, keeps_atime, losses: AtomicU64::new(losses), stream: Default::default() };
        self.dirs.write().insert(fh, Arc::new(dir));
    }

    /// # Errors
    /// EBADF for a number that is not open.
    pub fn dir(&self, fh: Fh) -> Result<Arc<DirHandle>, FsErrno> {
        self.dirs.read().get(&fh).cloned().ok_or(FsErrno::BadF)
    }

    pub fn remove_dir(&self, fh: Fh) {
        self.dirs.write().remove(&fh);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_are_not_open_are_ebadf() {
        let handles = Handles::default();
        assert_eq!(handles.file(Fh(1)).err(), Some(FsErrno::BadF));
        let fh = handles.insert_dir(5, Access::of_flags(libc::O_RDONLY), 0);
        assert_eq!(handles.dir(fh).map(|dir| dir.ino), Ok(5));
        handles.remove_dir(fh);
        assert_eq!(handles.dir(fh).err(), Some(FsErrno::BadF));
    }
}
