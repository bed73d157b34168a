//! Direct: writes with O_DIRECT beside readers that use the kernel's page cache. The kernel drops the pages of such a
//! write when it begins. If the write is asynchronous (libaio, io_uring), the kernel does not do so again at its end
//! (Linux 6.18), and a reader may have brought old data back meanwhile. So the mount drops the pages before it replies.

use super::Adapter;
use super::drive::Needs;
use super::view::View;
use bytes::Bytes;
use fuser::{LockOwner, ReplyWrite, Request, WriteFlags};
use holdfast_meta::MetaApi;
use holdfast_vfs::generations::{Generations, InUse};
use holdfast_vfs::{Fh, Vfs};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// So many files are remembered at least. One matters only while the kernel has a direct write of it in its queue.
const FILES_MAX: usize = 4 * 1024;
/// The readers of a file are gone if the kernel has read none of its pages for so long.
const QUIET: Duration = Duration::from_secs(1);

/// When the kernel read pages of a file last. None: it has no pages that a direct write could make stale.
#[derive(Debug, Default)]
struct LastRead(Option<Instant>);

impl InUse for LastRead {
    fn is_in_use(&self) -> bool {
        false
    }
}

/// Files of which the kernel has read pages lately.
#[derive(Debug)]
pub struct PageReads(Mutex<Generations<LastRead>>);

impl Default for PageReads {
    fn default() -> PageReads {
        PageReads(Mutex::new(Generations::new(FILES_MAX)))
    }
}

impl PageReads {
    /// Call it before the data is read. `owner`: only a direct read names one.
    pub fn note(&self, ino: u64, owner: Option<LockOwner>) {
        if owner.is_none() {
            self.0.lock().entry(ino).0 = Some(Instant::now());
        }
    }

    fn last(&self, ino: u64) -> Option<Instant> {
        self.0.lock().get(ino)?.0
    }

    /// The kernel has dropped all pages that it had read until `last`.
    fn forget(&self, ino: u64, last: Instant) {
        if let Some(read) = self.0.lock().get_mut(ino).filter(|read| read.0 == Some(last)) {
            read.0 = None;
        }
    }

    /// Makes the kernel drop its pages of what a direct write has changed.
    async fn drop_stale<M: MetaApi>(&self, vfs: &Vfs<M>, ino: u64, offset: u64, len: u32) {
        let (Some(last), Some(kernel)) = (self.last(ino), vfs.kernel()) else { return };
        // Without readers, the kernel drops the whole file once, and later writes have nothing to drop.
        let is_quiet = last.elapsed() > QUIET;
        let (offset, len) = if is_quiet { (0, 0) } else { (offset, len) };
        let (done, dropped) = oneshot::channel();
        kernel.drop_pages(ino, offset, len, done);
        // There is no answer after an unmount.
        if dropped.await.is_ok() && is_quiet {
            self.forget(ino, last);
        }
    }
}

/// A write(2), as fuser decodes it.
#[derive(Clone, Copy, Debug)]
pub struct WriteAt {
    pub fh: Fh,
    pub offset: u64,
    /// O_APPEND.
    pub appends: bool,
    pub flags: WriteFlags,
}

impl<M: MetaApi> Adapter<M> {
    pub(super) fn take_write(&self, asked: (&Request, u64), at: WriteAt, data: &[u8], reply: ReplyWrite) {
        let ((request, ino), data) = (asked, Bytes::copy_from_slice(data));
        let writer = self.passer_by(request);
        let lacks_fsetid = at.flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID);
        let unprivileged = (lacks_fsetid || writer.squashed).then_some(writer);
        let page_reads = self.page_reads.clone();
        let work = move |vfs: Arc<Vfs<M>>| async move {
            let written = vfs.write(at.fh, (at.offset, at.appends), data, unprivileged).await?;
            // Only a direct write names an owner. The kernel locks the pages of other writes until it has the reply.
            if at.flags.contains(WriteFlags::FUSE_WRITE_LOCKOWNER) {
                page_reads.drop_stale(&vfs, ino, at.offset, written).await;
            }
            Ok(written)
        };
        let done = |_: View, reply: ReplyWrite, written: u32| reply.written(written);
        self.run(Needs::Data, (request, "write", ino), reply, work, done);
    }
}
