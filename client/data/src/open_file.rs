//! OpenFile: one open of a file, with what belongs to that handle alone.

use crate::file_state::{FailedClose, Sharing};
use crate::inode::Inode;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;

/// One open of a file. `Data::open` makes it, and `Data::release` takes it back.
pub struct OpenFile {
    pub ino: Ino,
    pub(crate) inode: Arc<Inode>,
    /// The directory of the file at the open. 0: it has names in several.
    dir: Ino,
    read_bytes: AtomicU64,
    pub(crate) lone_pages_count: AtomicU64,
    /// There were writes through this handle since its last successful flush.
    pub(crate) wrote: AtomicBool,
    /// The last close has failed to save those writes.
    pub(crate) failed_close: Mutex<Option<FailedClose>>,
}

/// How far one handle has come with its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The directory of the file. 0: it has names in several.
    pub dir: Ino,
    /// This is its first read, and begins the file.
    pub begins: bool,
    /// What it has read, with this read. None: it had read as much as the file has.
    pub bytes: Option<u64>,
    pub is_whole: bool,
}

impl OpenFile {
    pub(crate) fn new(inode: Arc<Inode>, dir: Ino) -> OpenFile {
        OpenFile {
            ino: inode.ino,
            inode,
            dir,
            read_bytes: AtomicU64::new(0),
            lone_pages_count: AtomicU64::new(0),
            wrote: AtomicBool::new(false),
            failed_close: Mutex::default(),
        }
    }

    pub fn dir(&self) -> Ino {
        self.dir
    }

    /// # Errors
    /// Times that had waited for data were not set, and no fsync has reported it yet.
    pub fn check_times(&self) -> Result<(), ClientError> {
        self.inode.state.lock().times_refusal().map_or(Ok(()), Err)
    }

    /// # Errors
    /// The file has lost written data, in a death or otherwise.
    pub fn check_death(&self) -> Result<(), ClientError> {
        self.inode.check()
    }

    /// Whether closes have left data of the file unsaved, because no other client can read it.
    pub fn has_unshared_data(&self) -> bool {
        let state = self.inode.state.lock();
        state.sharing() == Sharing::Unshared && !state.dirty().is_empty()
    }

    /// Size of an open file, with uncommitted writes.
    pub fn size(&self) -> u64 {
        self.inode.state.lock().size_now()
    }

    /// The directory whose quota counts an open self. 0: none.
    pub fn quota(&self) -> Ino {
        self.inode.state.lock().quota()
    }

    /// Bytes of a file that this mount has compacted since it opened the self.
    pub fn compacted_bytes(&self) -> u64 {
        self.inode.state.lock().compacted_bytes()
    }

    /// The first attributes of a file that was reopened.
    pub fn learn(&self, attr: &pb::Attr) {
        self.inode.state.lock().learned(attr, Instant::now());
    }

    /// Any of the inherited handles may have written.
    pub fn may_have_written(&self) {
        self.wrote.store(self.inode.state.lock().is_dirty(), Relaxed);
    }

    /// No write(2) of the file is under way, so no flush need wait for the rest of an append.
    pub fn append_call_ended(&self) {
        self.inode.state.lock().append_call_ended();
        self.inode.progress.notify_waiters();
    }

    /// Whether all pages of a mappable file have their bases, also those from before it became mappable.
    pub fn has_page_bases(&self) -> bool {
        self.inode.state.lock().bases().is_some_and(|bases| bases.is_complete())
    }

    /// The pages from before the file became mappable have their bases now, or are being dropped.
    pub fn old_pages_adopted(&self) {
        self.inode.state.lock().old_pages_adopted();
    }

    /// As `FileState::pages_appended`.
    pub fn pages_appended(&self, offset: u64, bytes: &[u8]) {
        self.inode.change(|state| state.pages_appended(offset, bytes));
    }

    /// Counts a read of a handle.
    pub fn count_read(&self, offset: u64, len: u32) -> Reading {
        let size = self.size();
        let len = size.saturating_sub(offset).min(len.into());
        let before = self.read_bytes.fetch_add(len, Relaxed);
        let (begins, bytes) =
            (before == 0 && offset == 0 && len > 0, (before < size).then_some(size.min(before + len)));
        Reading { dir: self.dir, begins, bytes, is_whole: before + len >= size }
    }

    /// From now on, the reads of this handle bring no other files.
    pub(crate) fn stop_counting(&self, size: u64) {
        self.read_bytes.fetch_max(size, Relaxed);
    }
}

impl fmt::Debug for OpenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenFile").field("ino", &self.ino).finish_non_exhaustive()
    }
}
