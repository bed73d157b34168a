//! What a mount can tell its kernel unasked.

use tokio::sync::oneshot;

/// The kernel's caches of a mount. Calls must not wait for a request to this filesystem.
pub trait KernelCache: Send + Sync + 'static {
    /// Attributes and pages of an inode are stale.
    fn drop_inode(&self, ino: u64);
    /// Drops the attributes of a file that the caller has open, before it returns.
    fn drop_attr(&self, ino: u64);
    /// Drops attributes, also pages if `drop_pages` says so, and moves the end of the file behind `last`. Then reports
    /// to `done`.
    fn refresh(&self, ino: u64, drop_pages: bool, last: Option<LastByte>, done: oneshot::Sender<()>);
    /// Drops the pages of a part of a file, or from `offset` to the end if `len` is 0. Then reports to `done`.
    fn drop_pages(&self, ino: u64, offset: u64, len: u32, done: oneshot::Sender<()>);
    /// The inode behind a name is stale.
    fn drop_name(&self, parent: u64, name: &[u8]);
    /// Reports which of `inos` the kernel refers to.
    fn find_used(&self, inos: Vec<u64>, tell: oneshot::Sender<KernelUse>);
    /// Raises the size of a file, and changes none of its bytes. Then reports to `done`.
    #[doc(hidden)]
    fn grow(&self, ino: u64, _size: u64, done: oneshot::Sender<()>) {
        self.refresh(ino, false, None, done);
    }
    /// Makes the kernel ask for attributes until it has taken them, while a thread waits for a lock of the file.
    /// Reports to `done` only if that has worked.
    #[doc(hidden)]
    fn shrink(&self, _ino: u64, _thread: u32, _done: oneshot::Sender<()>) {}
    /// False if the inode is certainly not in the kernel's cache. Invalidates nothing.
    #[doc(hidden)]
    fn may_have_inode(&self, _ino: u64) -> bool {
        true
    }
    /// Whether programs can map a file whose handle bypasses the pages.
    #[doc(hidden)]
    fn maps_direct_files(&self) -> bool {
        false
    }
}

/// The last byte of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastByte {
    pub offset: u64,
    pub byte: u8,
}

/// Orphans that the kernel refers to.
#[derive(Debug, Default)]
pub struct KernelUse {
    pub inos: Vec<u64>,
    /// For some of them the only reference may be an unused name in the kernel's cache.
    pub has_unused: bool,
}
