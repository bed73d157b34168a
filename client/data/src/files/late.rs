//! Tells the files when nobody waits for their unsaved data any more (`file_state/late.rs`).

use super::Files;
use crate::inode::Inode;
use crate::open_file::OpenFile;
use crate::session_id::SessionId;
use crate::writers::UNKNOWN;
use holdfast_common::Ino;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Instant;

/// Recent processes whose death all files know of. A killed job reports its death with the close of each of its files.
#[derive(Default)]
pub(crate) struct KnownDeaths {
    processes: [AtomicU32; 32],
    /// Held while the files are told, so that a second report does not return before the first has taken effect.
    telling: Mutex<()>,
}

impl KnownDeaths {
    fn slot(&self, process: u32) -> &AtomicU32 {
        &self.processes[process as usize % self.processes.len()]
    }

    /// False: the death was known.
    fn add(&self, process: u32) -> bool {
        self.slot(process).swap(process, SeqCst) != process
    }

    /// Call it after a file has taken bytes of this process, whose number may be that of a dead one.
    pub(crate) fn forget(&self, process: u32) {
        let _ = self.slot(process).compare_exchange(process, UNKNOWN, SeqCst, SeqCst);
    }
}

impl Files {
    /// A process will never wait for its data. It was alive at that moment.
    pub fn writer_died(&self, process: u32, alive_at: Instant) {
        let _turn = self.known_deaths.telling.lock();
        if !self.known_deaths.add(process) {
            return;
        }
        let time_at = |instant| self.meta.time_at(instant);
        for inode in self.dirty() {
            inode.change(|state| state.writer_died(process, alive_at, self.moment(), time_at));
        }
    }

    /// Call it when the last descriptor of a handle is gone. If its close has failed, the program has gone on since.
    pub fn last_descriptor_closed(&self, file: &OpenFile) {
        if let Some(close) = file.failed_close.lock().take() {
            file.inode.change(|state| state.left_behind(close, self.moment()));
        }
    }

    /// As `FileState::has_failed_close`.
    pub fn has_failed_close(&self, ino: Ino) -> bool {
        self.get(ino).is_some_and(|inode| inode.state.lock().has_failed_close())
    }

    /// The living processes that have unsaved data.
    pub fn writers(&self) -> Vec<u32> {
        let mut all: Vec<_> = self.dirty().iter().flat_map(|inode| inode.state.lock().writers().living()).collect();
        all.retain(|process| *process != crate::MAPPING_WRITER);
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Whether a change of a dead writer was sent without a condition, and has no answer yet.
    pub fn awaits_answer(&self, ino: Ino) -> bool {
        self.get(ino).is_some_and(|inode| inode.state.lock().awaits_answer())
    }

    /// Whether any file has uncommitted data or times.
    pub fn has_unsaved(&self) -> bool {
        !self.ledger.dirty_files.lock().is_empty()
    }

    /// The files with uncommitted data, and its bytes.
    pub fn unsaved_files(&self) -> Vec<(Ino, u64)> {
        self.dirty().iter().map(|inode| (inode.ino, inode.state.lock().dirty().bytes())).collect()
    }

    /// The files with data of other sessions than this one, each with the processes that have written it.
    pub fn foreign_files(&self, session: SessionId) -> Vec<(Ino, Vec<u32>)> {
        let foreign = |inode: &Arc<Inode>| {
            let state = inode.state.lock();
            state.dirty().has_foreign(u64::MAX, session).then(|| (inode.ino, state.writers().all()))
        };
        self.dirty().iter().filter_map(foreign).collect()
    }
}
