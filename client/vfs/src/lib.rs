//! The filesystem without a mount: metadata, file data, and the tables of open files and known inodes. Each operation
//! is a file in `ops`. Nothing here knows fuser, so tests use a `Vfs` without a kernel.

pub mod abandoned;
pub mod access_log;
mod acl_cache;
pub mod atimes;
mod attributes;
mod busy_dirs;
pub mod caller;
pub mod closing;
pub mod dir_stream;
mod fh;
mod finishes;
pub mod follow;
mod hand_over;
pub mod handles;
mod hidden;
pub mod ids;
pub mod inodes;
pub mod internal;
pub mod interrupt;
mod kernel;
mod last_known;
#[cfg(test)]
mod late_test;
mod left_behind;
pub mod linux;
#[cfg(test)]
mod lock_test;
pub mod locks;
mod losses;
pub mod mappings;
mod narrow;
mod neighbours;
pub mod ops;
mod options;
pub mod orphans;
mod pages;
#[cfg(test)]
mod pages_test;
pub mod path;
mod privileges;
pub mod process;
pub mod pushes;
mod removed;
mod room;
mod set_id;
#[cfg(test)]
mod test_meta;
mod two_steps;
mod under_way;
#[cfg(test)]
mod vfs_test;
mod waits;

pub use caller::{AskedMode, Caller};
pub use dir_stream::DirItem;
pub use fh::Fh;
pub use hand_over::Resumed;
pub use handles::{Access, DirHandle, FileHandle, Opened};
pub use hidden::{AclChange, Maker, XattrSetter};
pub use holdfast_data::Payload;
pub use kernel::{Agent, AgentError, AgentFile};
pub use ops::copy_file_range::Spot;
pub use ops::lseek::Seek;
pub use ops::setattr::SetattrRequest;
pub use ops::statfs::FsUsage;
pub use ops::write::{Transfer, WriteMode};
pub use options::VfsOptions;
pub use pages::Route;
pub use path::NameInDir;

use bytes::Bytes;
use handles::Handles;
use holdfast_common::error::ClientError;
use holdfast_data::{Data, Unsaved};
use holdfast_meta::MetaApi;
use holdfast_notes::Notes;
use holdfast_proto::{FsErrno, Name, pb};
use inodes::{Closed, Inodes};
use locks::{Locks, fence};
use orphans::Use;
use pages::AttrRequest;
use parking_lot::Mutex;
use pushes::KernelCache;
use room::Room;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use under_way::UnderWay;

/// How long an unmount may take to send access times.
const ATIMES_AT_END: Duration = Duration::from_secs(5);

/// One mounted filesystem. All methods may be called from many tasks at once.
pub struct Vfs<M: MetaApi> {
    pub meta: Arc<M>,
    pub data: Arc<Data<M>>,
    pub(crate) handles: Handles,
    pub inodes: Arc<Inodes>,
    pub(crate) locks: Arc<Locks>,
    pub(crate) fence: fence::Fence,
    pub(crate) directories: locks::directories::Directories,
    pub(crate) under_way: UnderWay,
    pub(crate) abandoned: Arc<abandoned::Table>,
    lives: OnceLock<Box<dyn process::Lives>>,
    pub internal: internal::Internal,
    pub(crate) last_known: last_known::LastKnown,
    pub(crate) acl_cache: Mutex<acl_cache::AclCache>,
    pub(crate) room: Room,
    pub(crate) mappings: mappings::Table,
    pub(crate) visited: removed::Visited,
    pub(crate) followed: follow::Followed,
    /// A `Closing`.
    closing: std::sync::atomic::AtomicU8,
    pub(crate) finishes: finishes::Finishes,
    pub subscribers: pushes::Subscribers,
    pub(crate) neighbours: Arc<neighbours::Neighbours<M>>,
    pub options: VfsOptions,
    pub notes: Notes,
    losses: Mutex<Option<mpsc::UnboundedReceiver<Vec<u64>>>>,
    pub(crate) pages: Arc<pages::PageCache<M>>,
    /// Messages to `pushes::run`.
    pub(crate) uses: mpsc::UnboundedSender<Use>,
    uses_rx: Mutex<Option<mpsc::UnboundedReceiver<Use>>>,
}

impl<M: MetaApi> Vfs<M> {
    pub fn new(meta: Arc<M>, data: Arc<Data<M>>, options: VfsOptions) -> Arc<Self> {
        let (uses, uses_rx) = mpsc::unbounded_channel();
        let inodes = Arc::new(Inodes::new(options.open_cache));
        let notes = meta.notes();
        data.committer.trust_writers();
        let locks = Locks::new(inodes.clone(), notes.clone()).waiting_for_ever(data.flusher.waits());
        let vfs = Arc::new(Vfs {
            neighbours: neighbours::Neighbours::new(meta.clone(), &data, options.root),
            pages: pages::PageCache::new(data.clone(), notes.clone(), inodes::unused_max(options.open_cache)),
            fence: fence::Fence::new(meta.session()),
            meta,
            data,
            handles: Handles::default(),
            locks: Arc::new(locks),
            mappings: mappings::Table::new(inodes.clone(), notes.clone()),
            inodes,
            directories: Default::default(),
            under_way: UnderWay::default(),
            abandoned: Arc::new(abandoned::Table::new(notes.clone())),
            lives: OnceLock::new(),
            internal: internal::Internal::new(notes.clone()),
            last_known: last_known::LastKnown::new(notes.clone()),
            acl_cache: Mutex::default(),
            room: Room::default(),
            visited: removed::Visited::default(),
            followed: follow::Followed::default(),
            closing: 0.into(),
            finishes: finishes::Finishes::default(),
            subscribers: pushes::Subscribers::default(),
            options,
            notes,
            losses: Mutex::default(),
            uses,
            uses_rx: Mutex::new(Some(uses_rx)),
        });
        vfs.reclaim_before_commits();
        vfs
    }

    /// Inode of the mount's root directory.
    pub fn root(&self) -> u64 {
        self.options.root
    }

    /// How to invalidate the kernel's caches. Tests have no kernel, and leave it out.
    pub fn set_kernel_cache(&self, kernel: Box<dyn KernelCache>) {
        // A second call would mean two mounts of one Vfs. That never happens, and the first one stays.
        if self.pages.kernel.set(kernel).is_err() {
            return;
        }
        // Those of an earlier process of the mount.
        for (fh, handle) in self.handles.all_files() {
            self.pages.open(handle.ino, false);
            self.pages.add_use(fh, &handle, false);
        }
        // Or programs would go on reading the lost data from the kernel's pages.
        let pages = Arc::downgrade(&self.pages);
        self.data
            .files
            .losses()
            .on_loss(Box::new(move |ino| pages.upgrade().iter().for_each(|pages| pages.invalidate(ino))));
    }

    pub fn kernel(&self) -> Option<&dyn KernelCache> {
        self.pages.kernel.get().map(|kernel| &**kernel)
    }

    /// Tells in which system call a thread waits.
    pub fn callers(&self) -> &dyn process::system_call::Callers {
        self.pages.callers()
    }

    /// Makes all written data durable, at unmount. Failures are logged. True if there were none, and a mount has lost
    /// no data before.
    pub async fn shutdown(&self) -> bool {
        // Programs behind a kernel often miss the error of a close.
        let mut clean = self.kernel().is_none() || !self.data.files.losses().has_lost_data();
        clean &= self.close_files().await;
        clean &= self.data.flusher.save_all_closed().await;
        // An unmount does not wait for a cluster that is away.
        if tokio::time::timeout(ATIMES_AT_END, atimes::tell(self)).await.is_err() {
            tracing::debug!("access times of the last reads were not sent");
        }
        clean
    }

    /// Saves and closes the files that are still open. Data that the store refuses stays. False: some data is lost.
    pub async fn close_files(&self) -> bool {
        let mut clean = true;
        for (fh, handle) in self.handles.take_files() {
            let flushed = self.data.flusher.flush_handle(&handle.file, Unsaved::StaysAtSync).await;
            self.data.release(handle.file.clone()).await;
            if let Err(error) = flushed
                && self.data.files.dirty_size(handle.ino).is_none()
            {
                tracing::error!(ino = handle.ino, fh = fh.0, %error, "data of an open file was lost at unmount");
                clean = false;
            }
            self.closed(handle.ino);
        }
        clean
    }

    /// Counts an open of `ino`. Call it before the open is sent.
    pub(crate) fn opening(&self, ino: u64) -> OpeningGuard<'_, M> {
        self.inodes.opening(ino);
        self.counted_opening(ino)
    }

    /// The guard of an open that is counted already.
    pub(crate) fn counted_opening(&self, ino: u64) -> OpeningGuard<'_, M> {
        OpeningGuard { vfs: self, ino, armed: true }
    }

    /// One open of `ino` has ended.
    pub(crate) fn closed(&self, ino: u64) {
        let closed = self.inodes.closed(ino);
        self.followed.closed(ino, || self.inodes.is_open(ino));
        if closed == Closed::LastOfHeld {
            // Fails only after pushes::run has ended, at unmount. The end of the session releases the inode then.
            let _ = self.uses.send(Use::Ended(ino));
        }
    }

    /// # Errors
    /// EBADF for a number that is not open.
    pub(crate) fn file(&self, fh: Fh) -> Result<Arc<FileHandle>, FsErrno> {
        self.handles.file(fh)
    }

    pub(crate) fn writable(&self) -> Result<(), ClientError> {
        if self.options.read_only { Err(FsErrno::ROFs.into()) } else { Ok(()) }
    }
}

/// Uncounts an open that fails.
pub(crate) struct OpeningGuard<'a, M: MetaApi> {
    vfs: &'a Vfs<M>,
    ino: u64,
    armed: bool,
}

impl<M: MetaApi> OpeningGuard<'_, M> {
    /// The open has succeeded, and counts until its release.
    pub fn keep(mut self) {
        self.armed = false;
    }
}

impl<M: MetaApi> Drop for OpeningGuard<'_, M> {
    fn drop(&mut self) {
        if self.armed {
            self.vfs.closed(self.ino);
        }
    }
}

/// The attributes in a reply. A reply without them breaks the protocol.
pub(crate) fn attr_of(reply: pb::EntryReply) -> Result<pb::Attr, ClientError> {
    reply.attr.ok_or_else(|| ClientError::Protocol("a reply came without attributes".into()))
}

/// Checks a name for the wire.
pub(crate) fn wire_name(name: Bytes) -> Result<Bytes, ClientError> {
    Ok(Name::new(name)?.into_bytes())
}
