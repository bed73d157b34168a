//! Capabilities: the protocol features that a new mount asks the kernel for.
//!
//! The mount does not ask for `FUSE_WRITEBACK_CACHE`. Each write(2) reaches the client, in requests of up to 1 MiB, and
//! is in its buffers when the call returns. The kernel reads ahead up to 1 MiB per request if root made the mount.

use fuser::{InitFlags, KernelConfig};
use holdfast_meta::MetaApi;
use holdfast_vfs::Vfs;

/// Largest request, and how far the kernel may read ahead, bytes.
pub const REQUEST_BYTES_MAX: u32 = 1 << 20;
/// Limit of background requests (read-ahead, release) that the kernel has in flight.
const BACKGROUND_MAX: u16 = 256;

/// The features that this mount does without. The kernel handles the locks of a past state by itself, among the
/// programs of its machine.
pub(super) fn unwanted(vfs: &Vfs<impl MetaApi>) -> InitFlags {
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
    let _ = config.set_max_write(REQUEST_BYTES_MAX);
    let _ = config.set_max_readahead(REQUEST_BYTES_MAX).or_else(|most| config.set_max_readahead(most));
}

pub(super) fn allow_idmap(config: &mut KernelConfig) {
    if config.add_capabilities(InitFlags::FUSE_ALLOW_IDMAP).is_err() {
        tracing::debug!("the kernel has no idmapped mounts of FUSE, or only one user may use this mount");
    }
}

/// The kernel ends a mount whose request takes longer than these settings allow, and a program may wait for a lock for
/// any time. A mount can replace the default, but not the maximum.
pub(super) fn avoid_timeout(config: &mut KernelConfig) {
    let seconds = |name| {
        let text = std::fs::read_to_string(format!("/proc/sys/fs/fuse/{name}_request_timeout")).ok()?;
        text.trim().parse::<u16>().ok().filter(|seconds| *seconds > 0)
    };
    let (name, seconds) = match (seconds("max"), seconds("default")) {
        (Some(max), _) => ("max", max),
        (None, Some(_)) => ("default", u16::MAX),
        (None, None) => return,
    };
    // A kernel with these settings takes it.
    let _ = config.set_request_timeout(std::time::Duration::from_secs(seconds.into()));
    tracing::warn!(
        "fs.fuse.{name}_request_timeout is set: the kernel ends this mount if a program waits {seconds} s for a lock, \
         the cluster or the store. Set it to 0, and mount again"
    );
}
