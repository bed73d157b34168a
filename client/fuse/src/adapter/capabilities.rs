//! Capabilities: the protocol features that a new mount asks the kernel for.
//!
//! The mount does not ask for `FUSE_WRITEBACK_CACHE`. Each write(2) reaches the client, in requests of up to 1 MiB, and
//! is in its buffers when the call returns. The kernel reads ahead up to 1 MiB per request if root made the mount.

use crate::time_limits;
use fuser::{InitFlags, KernelConfig};
use holdfast_vfs::Vfs;

/// Largest request, and how far the kernel may read ahead, bytes.
pub const REQUEST_BYTES_MAX: u32 = 1 << 20;
/// Limit of background requests (read-ahead, write-back, release) that the kernel has in flight. Further ones wait in
/// one queue, so in an outage a low limit would stop reads and releases that need no store.
const BACKGROUND_MAX: u16 = u16::MAX;
/// With so many of them, the kernel begins only those that a program waits for.
const CONGESTED_FROM: u16 = 192;

/// The features that this mount does without. The kernel handles the locks of a past state by itself, among the
/// programs of its machine.
pub(super) fn unwanted(vfs: &Vfs) -> InitFlags {
    let mut unwanted = InitFlags::empty();
    unwanted.set(InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS, vfs.meta().is_frozen());
    unwanted.set(InitFlags::FUSE_POSIX_ACL, !vfs.options().acls);
    unwanted
}

/// Asks for the features that this kernel has. `caches_names`: the kernel may cache names of a listing.
pub(super) fn ask(config: &mut KernelConfig, caches_names: bool, unwanted: InitFlags) {
    // FUSE_DONT_MASK: the server applies the umask, because a default ACL replaces it.
    // FUSE_HANDLE_KILLPRIV_V2: a write or truncation says whether it clears set-ID bits. Otherwise the kernel would
    // ask for file capabilities before each write.
    // FUSE_SETXATTR_EXT, FUSE_CREATE_SUPP_GROUP: the kernel says whether a caller is in the group of a file.
    // FUSE_CACHE_SYMLINKS: the target of a symbolic link never changes.
    // Not FUSE_ATOMIC_O_TRUNC: without it the kernel truncates by setattr, which comes after earlier local writes.
    let rules = InitFlags::FUSE_DONT_MASK | InitFlags::FUSE_POSIX_ACL | InitFlags::FUSE_HANDLE_KILLPRIV_V2;
    let mut wanted = rules
        | InitFlags::FUSE_POSIX_LOCKS
        | InitFlags::FUSE_FLOCK_LOCKS
        | InitFlags::FUSE_PARALLEL_DIROPS
        | InitFlags::FUSE_EXPORT_SUPPORT
        | InitFlags::FUSE_SETXATTR_EXT
        | InitFlags::FUSE_CREATE_SUPP_GROUP
        | InitFlags::FUSE_HAS_SYNCFS
        | InitFlags::FUSE_ASYNC_DIO
        | InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP
        | InitFlags::FUSE_CACHE_SYMLINKS;
    if caches_names {
        wanted |= InitFlags::FUSE_DO_READDIRPLUS | InitFlags::FUSE_READDIRPLUS_AUTO;
    }
    // An older kernel applies the umask itself, ignores ACLs, and clears set-ID bits by setattr.
    let _ = config.add_capabilities(wanted.difference(unwanted) & config.capabilities());
    let _ = config.set_max_background(BACKGROUND_MAX);
    let _ = config.set_congestion_threshold(CONGESTED_FROM);
    let _ = config.set_max_write(REQUEST_BYTES_MAX);
    let _ = config.set_max_readahead(REQUEST_BYTES_MAX).or_else(|most| config.set_max_readahead(most));
}

pub(super) fn allow_idmap(config: &mut KernelConfig) {
    if config.add_capabilities(InitFlags::FUSE_ALLOW_IDMAP).is_err() {
        tracing::debug!("the kernel has no idmapped mounts of FUSE, or only one user may use this mount");
    }
}

/// Warns of the kernel's time limits. A mount can replace the default of FUSE, but no other one.
pub(super) fn avoid_timeout(config: &mut KernelConfig) {
    for limit in time_limits::read() {
        tracing::warn!("{}: {}", limit.problem(), limit.remedy());
        if let Some(longest) = limit.longest_request() {
            // A kernel with these settings takes it.
            let _ = config.set_request_timeout(longest);
        }
    }
}
