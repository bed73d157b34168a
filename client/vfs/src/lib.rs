//! The filesystem without a mount. `Vfs` is made of parts, each of which owns its state and does not know `Vfs`. An
//! operation is a file in `ops`, and calls the parts. Nothing here knows fuser, so tests use a `Vfs` without a kernel.
//!
#![doc = include_str!("caching.md")]

pub mod abandoned;
pub mod access_log;
pub mod atimes;
mod attributes;
mod base;
mod caller;
mod context;
mod dir_stream;
mod fh;
mod file_uses;
mod hand_over;
mod handles;
pub mod ids;
mod inodes;
pub mod internal;
pub mod interrupt;
mod kernel;
#[cfg(test)]
mod late_test;
pub mod linux;
mod lock_owner;
mod lock_request;
#[cfg(test)]
mod lock_test;
pub mod locks;
pub mod mappings;
pub mod moments;
mod narrow;
mod open_files;
pub mod ops;
mod options;
mod orphans;
mod outages;
mod pages;
#[cfg(test)]
mod pages_test;
pub mod path;
pub mod permissions;
mod prefetch;
pub mod process;
pub mod pushes;
mod reader;
#[cfg(test)]
mod test_meta;
mod transfer;
mod tree_walks;
#[cfg(test)]
mod vfs_test;
pub mod writer;

pub use caller::{AskedMode, Caller};
pub use context::{RequestContext, RequestState};
pub use dir_stream::DirItem;
pub use fh::Fh;
pub use hand_over::Resumed;
pub use handles::{Access, DirHandle, FileHandle, Opened};
pub use holdfast_data::{Owners, Payload};
pub use kernel::{Agent, AgentError, AgentFile, KernelCache, KernelUse, LastByte};
pub use lock_owner::LockOwner;
pub use ops::copy_file_range::Spot;
pub use ops::killable::{Ended, Killable, Undelivered};
pub use ops::lseek::Seek;
pub use ops::setattr::SetattrRequest;
pub use ops::statfs::FsUsage;
pub use options::{Jobs, VfsOptions};
pub use outages::Outages;
pub use pages::Route;
pub use path::NameInDir;
pub use permissions::{AclChange, Maker, XattrSetter};
pub use process::open_files::Device;
pub use transfer::{Transfer, WriteMode};

use attributes::Attributes;
use base::Base;
use bytes::Bytes;
use file_uses::FileUses;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{Data, OnFailure};
use holdfast_meta::Meta;
use holdfast_notes::Notes;
use holdfast_proto::{FsErrno, Name, pb};
use inodes::Inodes;
use internal::Internal;
use locks::Locks;
use locks::directories::DirectoryLocks;
use locks::fence::Fence;
use locks::table::LockTable;
use mappings::MappingGuard;
use open_files::OpenFiles;
use orphans::Orphans;
use pages::PageCache;
use permissions::Permissions;
use process::open_files::Inspector;
use pushes::Subscribers;
use reader::Reader;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use writer::Writer;

/// How long an unmount may take to send access times.
const ATIMES_AT_END: Duration = Duration::from_secs(5);

/// One mounted filesystem. All methods may be called from many tasks at once.
pub struct Vfs {
    meta: Meta,
    data: Arc<Data>,
    notes: Notes,
    options: VfsOptions,
    // The parts. Each knows only those above it.
    inodes: Arc<Inodes>,
    pages: Arc<PageCache>,
    orphans: Orphans,
    files: Arc<OpenFiles>,
    abandoned: Arc<abandoned::Table>,
    attributes: Arc<Attributes>,
    permissions: Permissions,
    reader: Arc<Reader>,
    writer: Arc<Writer>,
    directory_locks: Arc<DirectoryLocks>,
    fence: Arc<Fence>,
    locks: Arc<Locks>,
    mappings: MappingGuard,
    tree_walks: tree_walks::TreeWalks,
    file_uses: FileUses,
    moments: moments::Moments,
    removers: process::removers::Removers,
    /// Unset without a kernel.
    device: OnceLock<Device>,
    internal: Internal,
    subscribers: Subscribers,
}

impl Vfs {
    pub fn new(meta: Meta, data: Arc<Data>, options: VfsOptions) -> Arc<Self> {
        data.trust_writers();
        let base = Base::new(meta, data, options);
        let attributes = Arc::new(Attributes::new(&base));
        let permissions = Permissions::new(&base, attributes.clone());
        let reader = Arc::new(Reader::new(&base, attributes.clone()));
        let writer = Arc::new(Writer::new(&base, attributes.clone()));
        let table = LockTable::new(base.inodes.clone(), base.notes.clone());
        let table = Arc::new(table.waiting_for_ever(base.data.waits_in_outages()));
        let directory_locks = Arc::new(DirectoryLocks::new(&base));
        let fence = Fence::new(&base, table.clone(), directory_locks.clone());
        let locks = Arc::new(Locks::new(&base, table, fence.clone(), attributes.clone(), writer.clone()));
        let mappings = MappingGuard::new(&base, attributes.clone(), fence.clone(), locks.clone());
        let Base { meta, data, notes, options, inodes, pages, orphans, files, abandoned, .. } = base;
        Arc::new(Vfs {
            internal: Internal::new(notes.clone()),
            subscribers: Subscribers::default(),
            tree_walks: tree_walks::TreeWalks::default(),
            file_uses: FileUses::new(inodes.clone(), files.clone()),
            moments: moments::Moments::new(),
            removers: Default::default(),
            device: OnceLock::new(),
            meta,
            data,
            notes,
            options,
            inodes,
            pages,
            orphans,
            files,
            abandoned,
            attributes,
            permissions,
            reader,
            writer,
            directory_locks,
            fence,
            locks,
            mappings,
        })
    }

    /// Major and minor number of the mount's device, by which its files are known in /proc.
    pub fn set_device(&self, device: Device) {
        self.device.get_or_init(|| device);
        if let Some(inspector) = Inspector::new(device) {
            self.directory_locks.set_inspector(inspector.clone());
            self.file_uses.set_inspector(inspector.clone());
            self.fence.set_inspector(inspector);
        }
    }

    /// Inode of the mount's root directory.
    pub fn root(&self) -> Ino {
        self.options.root
    }

    /// How to invalidate the kernel's caches. Tests have no kernel, and leave it out.
    pub fn set_kernel_cache(&self, kernel: Box<dyn KernelCache>) {
        // A second call would mean two mounts of one Vfs. That never happens, and the first one stays.
        if !self.pages.set_kernel(kernel) {
            return;
        }
        // Those of an earlier process of the mount.
        for (fh, handle) in self.files.all_files() {
            self.pages.open(handle.ino, false);
            self.pages.add_use(fh, &handle, false);
        }
        // Or programs would go on reading the lost data from the kernel's pages.
        let pages = Arc::downgrade(&self.pages);
        self.data.losses().on_loss(Box::new(move |ino| pages.upgrade().iter().for_each(|pages| pages.invalidate(ino))));
    }

    /// Makes all written data durable, at unmount. Failures are logged. True if there were none, and a mount has lost
    /// no data before.
    pub fn shutdown(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // Programs behind a kernel often miss the error of a close.
            let mut clean = self.pages.kernel().is_none() || !self.data.losses().has_lost_data();
            clean &= self.close_files().await;
            clean &= self.data.save_all_closed().await;
            // An unmount does not wait for a cluster that is away.
            if tokio::time::timeout(ATIMES_AT_END, self.reader.send_atimes()).await.is_err() {
                tracing::debug!("access times of the last reads were not sent");
            }
            clean
        })
    }

    /// Saves and closes the files that are still open. Data that the store refuses stays. False: some data is lost.
    pub fn close_files(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut clean = true;
            for (fh, handle) in self.files.take_files() {
                let flushed = self.data.flush_handle(&handle.file, OnFailure::KeepAndReport).await;
                self.data.release(handle.file.clone()).await;
                if let Err(error) = flushed
                    && self.data.dirty_size(handle.ino).is_none()
                {
                    tracing::error!(ino = handle.ino.get(), fh = fh.0, %error, "data of an open file was lost at unmount");
                    clean = false;
                }
                self.files.closed(handle.ino);
            }
            self.writer.wait_for_kept_files().await;
            clean
        })
    }

    pub(crate) fn writable(&self) -> Result<(), ClientError> {
        if self.options.read_only { Err(FsErrno::ROFs.into()) } else { Ok(()) }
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
