//! Pure: what one open of a file or a directory is.

use crate::Fh;
use crate::dir_stream::DirStream;
use holdfast_common::Ino;
use holdfast_data::{OpenFile, Owners, SessionId};
use holdfast_notes::kinds;
use holdfast_proto::FsErrno;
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
    pub ino: Ino,
    pub file: Arc<OpenFile>,
    /// User and group of the file when it was opened.
    pub owners: Owners,
    pub readable: bool,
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
}

impl FileHandle {
    pub fn new(file: Arc<OpenFile>, owners: Owners, access: Access, is_new: bool, atime_due: bool) -> FileHandle {
        FileHandle {
            ino: file.ino,
            file,
            owners,
            readable: access.reads,
            writable: access.writes,
            appends: access.appends,
            syncs: access.syncs,
            bypasses_pages: access.bypasses_pages(is_new),
            atime_due: AtomicBool::new(atime_due),
            attached_session: AtomicU64::new(0),
            is_inherited: AtomicBool::new(false),
        }
    }

    /// Whether the kernel may have changed pages for this handle, by a write(2) or by a shared mapping.
    pub(crate) fn may_change_pages(&self) -> bool {
        self.writable && (self.readable || !self.bypasses_pages)
    }

    /// # Errors
    /// EIO: the session ended after the process had attached. Processes of another mount may be attached since.
    pub(crate) fn check_attached(&self, session: SessionId) -> Result<(), FsErrno> {
        let under = self.attached_session.load(Ordering::Relaxed);
        let is_valid = [SessionId::NONE, session].contains(&SessionId::new(under));
        if is_valid || under & OF_LMDB != 0 { Ok(()) } else { Err(FsErrno::Io) }
    }

    pub(crate) fn to_note(&self) -> kinds::Handle {
        kinds::Handle {
            ino: self.ino.get(),
            uid: self.owners.uid,
            gid: self.owners.gid,
            reads: self.readable,
            writes: self.writable,
            appends: self.appends,
            syncs: self.syncs,
            bypasses_pages: self.bypasses_pages,
            attached_session: self.attached_session.load(Ordering::Relaxed),
            parent: self.file.dir().get(),
        }
    }
}

/// One open of a directory.
#[derive(Debug)]
pub struct DirHandle {
    pub ino: Ino,
    pub keeps_atime: bool,
    /// `MetaApi::losses` that it has reported.
    pub losses: AtomicU64,
    pub stream: tokio::sync::Mutex<DirStream>,
}
