//! What a mount can tell its kernel unasked.

use crate::process::system_call::{Callers, Proc};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The kernel's caches of a mount. Calls must not wait for a request to this filesystem.
pub trait KernelCache: Send + Sync + 'static {
    /// Attributes and pages of an inode are stale.
    fn drop_inode(&self, ino: Ino);
    /// Drops the attributes of a file that the caller has open, before it returns.
    fn drop_attr(&self, ino: Ino);
    /// Drops attributes, also pages if `drop_pages` says so, and moves the end of the file behind `last`. Then reports
    /// to `done`.
    fn refresh(&self, ino: Ino, drop_pages: bool, last: Option<LastByte>, done: oneshot::Sender<()>);
    /// Drops the pages of a part of a file, or from `offset` to the end if `len` is 0. Then reports to `done`.
    fn drop_pages(&self, ino: Ino, offset: u64, len: u32, done: oneshot::Sender<()>);
    /// The inode behind a name is stale.
    fn drop_name(&self, parent: Ino, name: &[u8]);
    /// Reports which of `inos` the kernel refers to.
    fn find_used(&self, inos: Vec<Ino>, tell: oneshot::Sender<KernelUse>);
    /// Raises the size of a file, and changes none of its bytes. Then reports to `done`.
    fn grow(&self, ino: Ino, _size: u64, done: oneshot::Sender<()>) {
        self.refresh(ino, false, None, done);
    }
    /// Whether `drop_pages` or `grow` may wait for a slow read now, and other notifications would still get a thread.
    fn can_spare_thread(&self) -> bool {
        true
    }
    /// Resolves when the next call of `drop_pages` gets its thread.
    fn next_thread(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
    /// None: each call of the agent fails.
    fn agent(&self) -> Option<&dyn Agent> {
        None
    }
    fn callers(&self) -> &dyn Callers {
        &Proc
    }
    /// Whether a store into a mapping can make the kernel write other pages back too.
    fn has_large_folios(&self) -> bool {
        false
    }
    /// Whether a request for a new inode says if its caller is in the directory's group (FUSE_CREATE_SUPP_GROUP).
    fn names_groups(&self) -> bool {
        false
    }
    /// False if the inode is certainly not in the kernel's cache. Invalidates nothing.
    fn may_have_inode(&self, _ino: Ino) -> bool {
        true
    }
    /// Whether programs can map a file whose handle bypasses the pages.
    fn maps_direct_files(&self) -> bool {
        false
    }
}

/// Makes system calls on the mount's own files. No notification can lower the kernel's size of a file, or read it.
pub trait Agent: Send + Sync {
    /// Gets a descriptor of a file that a program has open.
    fn attach(&self, ino: Ino, generation: u64) -> BoxFuture<'static, Result<Arc<dyn AgentFile>, AgentError>>;
    /// Returns when a process of the last server's agent has ended.
    fn wait_for_exit(&self, process: u32) -> BoxFuture<'static, ()>;
}

/// The agent's descriptor of a file.
pub trait AgentFile: Send + Sync {
    /// The kernel's size. It needs neither a request nor a lock.
    fn size(&self) -> Result<u64, AgentError>;
    /// Causes a call of `Vfs::getattr_for_agent`. Returns when the kernel has acted on the reply.
    fn stat(self: Arc<Self>) -> BoxFuture<'static, Result<(), AgentError>>;
    /// Causes a call of `Vfs::lock_for_agent`, during which the kernel holds the inode's lock.
    fn lock(self: Arc<Self>) -> BoxFuture<'static, Result<(), AgentError>>;
}

/// A call of the agent has failed, as in an outage or without free descriptors. Reads that need it fail too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AgentError;

/// The last byte of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastByte {
    pub offset: u64,
    pub byte: u8,
}

/// Orphans that the kernel refers to.
#[derive(Debug, Default)]
pub struct KernelUse {
    pub inos: Vec<Ino>,
    /// For some of them the only reference may be an unused name in the kernel's cache.
    pub has_unused: bool,
}
