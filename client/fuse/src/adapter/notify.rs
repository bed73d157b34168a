//! Notify: sends invalidations to the kernel, from a thread of its own. The kernel locks a directory to invalidate a
//! name in it, and an application may hold that lock while it waits for our reply. So no thread that replies may do it.

use super::reply::InoMap;
use fuser::Notifier;
use holdfast_vfs::orphans::KernelUse;
use holdfast_vfs::pushes::{KernelCache, LastByte};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::sync::mpsc;
use tokio::sync::oneshot;

pub(crate) const THREAD_NAME: &str = "notify";

/// A message to the kernel, as `KernelCache` asks for it.
enum Notice {
    DropInode(u64),
    DropName(u64, OsString),
    Refresh { ino: u64, drop_pages: bool, last: Option<LastByte>, done: oneshot::Sender<()> },
    DropPages { ino: u64, offset: u64, len: u32, done: oneshot::Sender<()> },
    FindUsed(Vec<u64>, oneshot::Sender<KernelUse>),
}

/// Queues messages for the thread, which ends when this is dropped.
pub struct KernelNotifier {
    queue: mpsc::Sender<Notice>,
    notifier: Notifier,
    map: InoMap,
}

impl KernelNotifier {
    /// # Errors
    /// When no thread can be started.
    pub fn start(notifier: Notifier, map: InoMap) -> std::io::Result<KernelNotifier> {
        let (queue, notices) = mpsc::channel();
        let of_thread = notifier.clone();
        std::thread::Builder::new().name(THREAD_NAME.into()).spawn(move || serve(&of_thread, map, &notices))?;
        Ok(KernelNotifier { queue, notifier, map })
    }

    fn send(&self, notice: Notice) {
        // Cannot fail: the thread lives as long as this end of the queue.
        let _ = self.queue.send(notice);
    }
}

impl KernelCache for KernelNotifier {
    fn drop_inode(&self, ino: u64) {
        self.send(Notice::DropInode(ino));
    }

    // The kernel locks neither a directory nor pages for this, so it needs no other thread.
    fn drop_attr(&self, ino: u64) {
        if let Err(error) = self.notifier.inval_attr(self.map.to_kernel(ino)) {
            tracing::debug!(%error, "the kernel refused an invalidation");
        }
    }

    fn refresh(&self, ino: u64, drop_pages: bool, last: Option<LastByte>, done: oneshot::Sender<()>) {
        self.send(Notice::Refresh { ino, drop_pages, last, done });
    }

    fn drop_pages(&self, ino: u64, offset: u64, len: u32, done: oneshot::Sender<()>) {
        self.send(Notice::DropPages { ino, offset, len, done });
    }

    fn drop_name(&self, parent: u64, name: &[u8]) {
        self.send(Notice::DropName(parent, OsString::from_vec(name.to_vec())));
    }

    fn find_used(&self, inos: Vec<u64>, tell: oneshot::Sender<KernelUse>) {
        self.send(Notice::FindUsed(inos, tell));
    }
}

fn serve(notifier: &Notifier, map: InoMap, notices: &mpsc::Receiver<Notice>) {
    while let Ok(notice) = notices.recv() {
        let mut waiting = None;
        let sent = match notice {
            // Offset and length 0: the whole file.
            Notice::DropInode(ino) => notifier.inval_inode(map.to_kernel(ino), 0, 0),
            Notice::DropName(parent, name) => notifier.inval_entry(map.to_kernel(parent), &name),
            Notice::Refresh { ino, drop_pages, last, done } => {
                waiting = Some(done);
                let ino = map.to_kernel(ino);
                let dropped =
                    if drop_pages { notifier.inval_inode(ino, 0, 0) } else { notifier.inval_attr(ino).map(drop) };
                // Storing a byte is the only way to tell the kernel that a file has grown.
                last.map_or(dropped, |last| notifier.store(ino, last.offset, &[last.byte]))
            }
            Notice::DropPages { ino, offset, len, done } => {
                waiting = Some(done);
                notifier.inval_inode(map.to_kernel(ino), offset as i64, i64::from(len))
            }
            Notice::FindUsed(inos, tell) => {
                // Nobody waits for the answer if the mount has ended.
                let _ = tell.send(find_used(notifier, map, inos));
                Ok(())
            }
        };
        if let Err(error) = sent {
            tracing::debug!(%error, "the kernel refused an invalidation");
        }
        // The caller may have given up.
        let _ = waiting.map(|done| done.send(()));
    }
}

/// First makes the kernel drop inodes that only its cached names refer to. Linux before 6.18 cannot do that.
fn find_used(notifier: &Notifier, map: InoMap, mut inos: Vec<u64>) -> KernelUse {
    let known: Vec<_> = inos.iter().map(|ino| map.to_kernel(*ino)).collect();
    let has_unused = notifier.prune(&known).is_err();
    inos.retain(|ino| notifier.inval_attr(map.to_kernel(*ino)).unwrap_or(false));
    KernelUse { inos, has_unused }
}
