//! Notify: sends invalidations to the kernel, from threads of its own. The kernel locks a directory to invalidate a
//! name in it, and an application may hold that lock while it waits for our reply. So no thread that replies may do it.
//! A notification about pages waits for reads of them, so those have a pool of threads.

use super::agent::MountAgent;
use super::pool;
pub(crate) use super::pool::THREAD_NAME;
use super::reply::InoMap;
use fuser::{INodeNo, InitFlags, Notifier};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_daemon::process::pool::Pool;
use holdfast_vfs::{Agent, KernelCache, KernelUse, LastByte, linux};
use nix::errno::Errno;
use std::ffi::OsString;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::sync::{Arc, mpsc};
use tokio::sync::oneshot;

/// No feature flag announces large folios.
const LARGE_FOLIOS_SINCE: linux::Version = linux::Version { major: 7, minor: 4 };
/// One of them may wait for the store, also if no further thread can be started.
const RESERVED_THREADS: usize = 2;
/// Of the FUSE protocol.
const NOTIFY_STORE: u32 = 4;

/// A message to the kernel, as `KernelCache` asks for it.
enum Notice {
    DropInode(Ino),
    DropName(Ino, OsString),
    Refresh { ino: Ino, drop_pages: bool, last: Option<LastByte>, done: oneshot::Sender<()> },
    FindUsed(Vec<Ino>, oneshot::Sender<KernelUse>),
}

/// Queues messages for the thread, which ends when this is dropped.
pub struct KernelNotifier {
    queue: mpsc::Sender<Notice>,
    notifier: Notifier,
    map: InoMap,
    pool: Pool,
    /// `/dev/fuse`
    device: Arc<OwnedFd>,
    /// The features of the connection.
    agreed: InitFlags,
    agent: MountAgent,
}

impl KernelNotifier {
    /// # Errors
    /// When no thread can be started.
    pub(crate) fn start(
        notifier: Notifier,
        map: InoMap,
        device: Arc<OwnedFd>,
        agreed: InitFlags,
        agent: MountAgent,
    ) -> io::Result<KernelNotifier> {
        let (queue, notices) = mpsc::channel();
        let of_thread = notifier.clone();
        std::thread::Builder::new().name(THREAD_NAME.into()).spawn(move || serve(&of_thread, map, &notices))?;
        let pool = pool::start(RESERVED_THREADS)?;
        Ok(KernelNotifier { queue, notifier, map, pool, device, agreed, agent })
    }

    fn send_aside(&self, done: oneshot::Sender<()>, send: impl FnOnce() -> io::Result<()> + Send + 'static) {
        self.pool.execute(move || {
            if let Err(error) = send() {
                tracing::debug!(%error, "the kernel refused a notification");
            }
            // The caller may have given up.
            let _ = done.send(());
        });
    }

    fn send(&self, notice: Notice) {
        // Cannot fail: the thread lives as long as this end of the queue.
        let _ = self.queue.send(notice);
    }
}

impl KernelCache for KernelNotifier {
    fn drop_inode(&self, ino: Ino) {
        self.send(Notice::DropInode(ino));
    }

    // The kernel locks neither a directory nor pages for this, so it needs no other thread.
    fn drop_attr(&self, ino: Ino) {
        if let Err(error) = self.notifier.inval_attr(self.map.to_kernel(ino)) {
            tracing::debug!(%error, "the kernel refused an invalidation");
        }
    }

    fn refresh(&self, ino: Ino, drop_pages: bool, last: Option<LastByte>, done: oneshot::Sender<()>) {
        self.send(Notice::Refresh { ino, drop_pages, last, done });
    }

    fn drop_pages(&self, ino: Ino, offset: u64, len: u32, done: oneshot::Sender<()>) {
        let (notifier, ino) = (self.notifier.clone(), self.map.to_kernel(ino));
        self.send_aside(done, move || notifier.inval_inode(ino, offset as i64, len.into()));
    }

    fn grow(&self, ino: Ino, size: u64, done: oneshot::Sender<()>) {
        let device = self.device.clone();
        let ino = self.map.to_kernel(ino);
        self.send_aside(done, move || grow(&device, ino, size));
    }

    fn can_spare_thread(&self) -> bool {
        self.pool.can_spare_thread(pool::THREADS_MAX / 2)
    }

    fn next_thread(&self) -> BoxFuture<'static, ()> {
        let (begin, begun) = oneshot::channel();
        self.pool.execute(move || _ = begin.send(()));
        Box::pin(async { _ = begun.await })
    }

    fn agent(&self) -> Option<&dyn Agent> {
        Some(&self.agent)
    }

    fn has_large_folios(&self) -> bool {
        linux::version() >= LARGE_FOLIOS_SINCE
    }

    fn names_groups(&self) -> bool {
        self.agreed.contains(InitFlags::FUSE_CREATE_SUPP_GROUP)
    }

    // A store of no bytes only looks the inode up. It locks no page, so it needs no other thread.
    fn may_have_inode(&self, ino: Ino) -> bool {
        store_unreadable(&self.device, self.map.to_kernel(ino), 0, 0) != Err(Errno::ENOENT)
    }

    fn maps_direct_files(&self) -> bool {
        self.agreed.contains(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP)
    }

    fn drop_name(&self, parent: Ino, name: &[u8]) {
        self.send(Notice::DropName(parent, OsString::from_vec(name.to_vec())));
    }

    fn find_used(&self, inos: Vec<Ino>, tell: oneshot::Sender<KernelUse>) {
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

/// Only a store behind the end sets a size that the kernel cannot ignore. A real byte could replace a newer one that a
/// program writes meanwhile. So the byte lies at an address that cannot be read: the kernel sets the size before it
/// copies (`fuse_notify_store`).
fn grow(device: &OwnedFd, ino: INodeNo, size: u64) -> io::Result<()> {
    match store_unreadable(device, ino, size.saturating_sub(1), 1) {
        Ok(()) | Err(Errno::EFAULT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Sends FUSE_NOTIFY_STORE with `size` bytes at the null address.
fn store_unreadable(device: &OwnedFd, ino: INodeNo, offset: u64, size: u32) -> Result<(), Errno> {
    /// `fuse_out_header` and `fuse_notify_store_out`
    #[repr(C)]
    struct Store {
        len: u32,
        code: u32,
        unique: u64,
        ino: u64,
        offset: u64,
        size: u32,
        padding: u32,
    }
    let len = size_of::<Store>() as u32 + size;
    let mut store = Store { len, code: NOTIFY_STORE, unique: 0, ino: ino.0, offset, size, padding: 0 };
    let parts = [
        libc::iovec { iov_base: (&raw mut store).cast(), iov_len: size_of::<Store>() },
        libc::iovec { iov_base: std::ptr::null_mut(), iov_len: size as usize },
    ];
    // SAFETY: the kernel only reads these addresses, and checks them.
    Errno::result(unsafe { libc::writev(device.as_raw_fd(), parts.as_ptr(), 2) }).map(drop)
}

/// First makes the kernel drop inodes that only its cached names refer to. Linux before 6.18 cannot do that.
fn find_used(notifier: &Notifier, map: InoMap, mut inos: Vec<Ino>) -> KernelUse {
    let known: Vec<_> = inos.iter().map(|ino| map.to_kernel(*ino)).collect();
    let has_unused = notifier.prune(&known).is_err();
    inos.retain(|ino| notifier.inval_attr(map.to_kernel(*ino)).unwrap_or(false));
    KernelUse { inos, has_unused }
}
