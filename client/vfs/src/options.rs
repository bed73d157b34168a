//! The options of one mounted filesystem.

use crate::atimes::AtimePolicy;
use holdfast_common::Ino;
use holdfast_data::Owners;
use std::time::Duration;

/// What the options of a mount decide.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VfsOptions {
    /// Inode of the mount's root directory: the volume's root, or the directory of `--subdir`.
    pub root: Ino,
    /// Every change fails with EROFS before it reaches the server.
    pub read_only: bool,
    /// The kernel caches names or attributes for a while. So listings bring attributes along (readdirplus), and after a
    /// create the kernel does not ask for attributes.
    pub kernel_caches: bool,
    /// The client may answer questions by itself. So listings bring attributes along, which it keeps.
    pub leases: bool,
    /// When a read moves the access time.
    pub atime: AtimePolicy,
    /// Listings never move the access time, whatever `atime` says.
    pub nodiratime: bool,
    /// How long an open may use the answer to an earlier one. Zero asks each time, which close-to-open needs.
    pub open_cache: Duration,
    /// What this client does in the object store when the leader asks for it.
    pub jobs: Jobs,
    /// Offsets in directories and the counts of statfs stay within 32 bits (narrow.rs).
    pub compat32: bool,
    /// False: the kernel checks no ACLs, and calls for them fail with EOPNOTSUPP.
    pub acls: bool,
    /// The holders of a lost lock can still change all other files.
    pub fences_only_file: bool,
    /// A call that has waited so long in an outage is treated as if its caller had been killed. None: it waits.
    pub soft_limit: Option<Duration>,
    /// The user and group of the client's token, as whom all callers act.
    pub token_user: Option<Owners>,
}

impl Default for VfsOptions {
    fn default() -> Self {
        VfsOptions {
            root: Ino::ROOT,
            read_only: false,
            kernel_caches: false,
            leases: false,
            atime: AtimePolicy::default(),
            nodiratime: false,
            open_cache: Duration::ZERO,
            jobs: Jobs::All,
            compat32: false,
            acls: true,
            fences_only_file: false,
            soft_limit: None,
            token_user: None,
        }
    }
}

/// The background jobs that a client takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Jobs {
    All,
    /// Needs no key.
    OnlyDeletions,
    None,
}
