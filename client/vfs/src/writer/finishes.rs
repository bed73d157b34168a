//! Tells the change log of the volume, if it has one, that a writer has closed a file. Closes share their requests.
//! The kernel also closes the files of a process that dies, and those are not finished.

use super::Writer;
use crate::process::{self, Status};
use crate::{Fh, FileHandle};
use holdfast_meta::own_creds;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Between two requests of a mount. No program waits for that, because the kernel releases files in the background.
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Finishes {
    are_wanted: AtomicBool,
    outbox: Outbox,
    /// Of open handles that may write.
    writers: Mutex<HashMap<Fh, LastWriter>>,
}

/// Files that wait for a request. Each has a release that waits too, and the kernel allows only so many releases and
/// reads in the background. So a release must end with the request that has its own file.
#[derive(Debug, Default)]
struct Outbox {
    queue: Mutex<Queue>,
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Queue {
    files: VecDeque<pb::FileVersion>,
    /// Files that have left the queue so far.
    taken_count: u64,
}

impl Queue {
    /// Returns the number of the file, counted from 1.
    fn push(&mut self, file: pb::FileVersion) -> u64 {
        self.files.push_back(file);
        self.taken_count + self.files.len() as u64
    }

    /// The next batch. None: the file with this number was in an earlier one.
    fn take_for(&mut self, number: u64) -> Option<Vec<pb::FileVersion>> {
        if number <= self.taken_count {
            return None;
        }
        let len = self.files.len().min(BACKGROUND_BATCH_MAX);
        self.taken_count += len as u64;
        Some(self.files.drain(..len).collect())
    }
}

impl Outbox {
    /// Returns when the file has been sent, by this call or an earlier one.
    async fn deliver<F: Future<Output = ()>>(&self, file: pb::FileVersion, send: impl Fn(Vec<pb::FileVersion>) -> F) {
        let number = self.queue.lock().push(file);
        let _turn = self.turn.lock().await;
        loop {
            let Some(batch) = self.queue.lock().take_for(number) else { return };
            send(batch).await;
        }
    }
}

/// Processes share a handle, such as a shell and its command. The last writer and the last closer both count.
#[derive(Clone, Copy, Debug, Default)]
struct LastWriter {
    /// The thread that has written last. 0: unknown, or it has closed its descriptor since.
    thread: u32,
    has_failed: bool,
    has_closer_failed: bool,
}

/// Whether `writer` is gone, or belongs to the process of the `dying` thread. It reads no file of the writer, which
/// could delay the mount.
fn has_ended(writer: u32, dying: u32) -> bool {
    process::tree::is_thread_of(writer, dying) || !process::is_visible(writer)
}

/// Whether a thread that waits for its close was killed, or exits with a failure.
fn is_failing(thread: u32) -> bool {
    let exit_code = Status::read(thread).ok().and_then(|status| process::dying::exit_code(thread, &status));
    exit_code.is_some_and(|code| code != 0) && process::has_own_proc()
}

impl Writer {
    pub fn take_settings(&self, settings: &pb::VolumeSettings) {
        self.finishes.are_wanted.store(settings.keep_changes_s > 0, Relaxed);
    }

    fn may_finish(&self, fh: Fh) -> bool {
        self.finishes.are_wanted.load(Relaxed) && self.files.file(fh).is_ok_and(|handle| handle.writable)
    }

    pub fn note_writer(&self, fh: Fh, thread: u32) {
        if thread != 0 && self.may_finish(fh) {
            self.finishes.writers.lock().insert(fh, LastWriter { thread, ..LastWriter::default() });
        }
    }

    /// Call it while the thread waits for its close.
    pub(crate) fn note_closer(&self, fh: Fh, thread: u32) {
        if thread == 0 || !self.may_finish(fh) {
            return;
        }
        let fails = is_failing(thread);
        let wrote = self.finishes.writers.lock().get(&fh).map_or(0, |writer| writer.thread);
        // Any thread of a dying process may be the one that closes its files.
        let is_writer = wrote == thread || (fails && wrote != 0 && has_ended(wrote, thread));
        let mut writers = self.finishes.writers.lock();
        let writer = writers.entry(fh).or_default();
        writer.has_closer_failed = fails;
        if is_writer {
            (writer.thread, writer.has_failed) = (0, fails);
        }
    }

    /// For a writer that gives up. Call it before the release.
    pub fn leave_unfinished(&self, fh: Fh) {
        if self.may_finish(fh) {
            self.finishes.writers.lock().entry(fh).or_default().has_failed = true;
        }
    }

    /// Call it for each release, while the handle is still there: if this process dies, the next one gets the release
    /// again. `is_saved`: all data of the file is committed.
    pub(crate) async fn finish(&self, fh: Fh, handle: &FileHandle, is_saved: bool) {
        let Finishes { are_wanted, outbox, writers } = &self.finishes;
        let writer = writers.lock().remove(&fh).unwrap_or_default();
        if !handle.writable || !is_saved || writer.has_failed || writer.has_closer_failed {
            return;
        }
        let (ino, dir) = (handle.ino, handle.file.dir());
        let Some(data_version) = are_wanted.load(Relaxed).then(|| self.data.version(ino)).flatten() else {
            return;
        };
        let file = pb::FileVersion { ino: ino.get(), data_version };
        if self.meta.owns(dir.get()) {
            return self.send_finishes(vec![file]).await;
        }
        let send = |files| async move {
            let pause = self.pages.kernel().map(|_| tokio::time::sleep(PAUSE));
            self.send_finishes(files).await;
            futures::future::OptionFuture::from(pause).await;
        };
        outbox.deliver(file, send).await;
    }

    async fn send_finishes(&self, files: Vec<pb::FileVersion>) {
        if let Err(error) = self.meta.mutate(&own_creds(), pb::FinishOp { files }).await {
            tracing::warn!(%error, "the change log may not say that some files are finished");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn releases_do_not_pile_up_when_files_are_closed_faster_than_requests_are_sent() {
        const FILES_PER_REQUEST: u32 = 10;
        let (outbox, sent) = (&Outbox::default(), &Mutex::new(Vec::new()));
        let send = |files: Vec<pb::FileVersion>| async move {
            tokio::time::sleep(PAUSE).await;
            sent.lock().extend(files.iter().map(|file| file.ino));
        };
        let close = |ino: u32| async move {
            tokio::time::sleep(PAUSE * ino / FILES_PER_REQUEST).await;
            let closed = tokio::time::Instant::now();
            outbox.deliver(pb::FileVersion { ino: ino.into(), data_version: 1 }, send).await;
            assert!(sent.lock().contains(&ino.into()));
            assert!(closed.elapsed() <= 3 * PAUSE, "release {ino} has waited for {:?}", closed.elapsed());
        };
        futures::future::join_all((0..1000).map(close)).await;
        assert_eq!(sent.lock().len(), 1000);
    }
}
