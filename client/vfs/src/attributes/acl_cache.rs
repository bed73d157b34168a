//! Tracks whether the kernel's cached ACLs of an inode may be stale.
//!
//! Invariant: a reply with a name gives attributes a timeout only if the cached ACLs are current. Expired attributes
//! make the kernel drop the ACLs and send a getattr before it checks a permission. Evicting an entry from these tables
//! only costs such a getattr.
//!
//! The kernel caches the ACLs of an inode, or their absence, without a timeout. It drops them when it revalidates a
//! cached name, and before each getattr. It keeps them when a lookup, readdirplus, link or create gives a cached inode
//! a new name. Fresh attributes in such a reply would let it check permissions by an ACL that another mount has
//! changed.
//!
//! After a reply with expired attributes, a getxattr(2) before the next getattr can still return the old ACL. An
//! invalidation would drop the ACLs too, but the kernel would then discard the owner and the mode in the reply.
//!
//! Inodes without an ACL cost nothing extra, as long as the mount has neither served an ACL nor had a hand-over. The
//! worst case is a file with an ACL and uncommitted writes, which costs a getattr for each lookup.

use super::Attributes;
use crate::internal;
use holdfast_common::lru::Lru;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb;
use holdfast_proto::xattr::{ACL_ACCESS, ACL_DEFAULT, is_absent};

/// Entries in each table. One takes less than 100 bytes.
const ENTRIES_MAX: usize = 64 * 1024;
const INODES_PER_WORD: u64 = u64::BITS as u64;

/// Identifies the ACLs of an inode.
#[derive(Clone, Copy, PartialEq)]
enum Version {
    NoAcl,
    /// Each change of an ACL changes the ctime.
    Ctime(pb::TimeSpec),
}

impl Version {
    fn of(attr: &pb::Attr) -> Version {
        if is_absent(attr.xattrs, ACL_ACCESS) && is_absent(attr.xattrs, ACL_DEFAULT) {
            Version::NoAcl
        } else {
            Version::Ctime(attr.ctime.unwrap_or_default())
        }
    }
}

/// The mount's model of the kernel's ACL cache.
#[derive(Default)]
pub(super) struct AclCache {
    /// The kernel may have got an ACL from this mount. Until then, inodes without ACLs need no entries.
    pub may_have_acls: bool,
    /// A sparse bitmap of the inodes for which the kernel caches no ACL.
    without_acl: Lru<u64, u64, ENTRIES_MAX>,
    /// By inode: the cached ACLs are no older than this ctime.
    with_acl: Lru<Ino, pb::TimeSpec, ENTRIES_MAX>,
    /// By inode: the version of a reply with expired attributes. The next getattr makes it current.
    pending: Lru<Ino, Version, ENTRIES_MAX>,
}

fn word_of(ino: Ino) -> u64 {
    ino.get() / INODES_PER_WORD
}

fn bit_of(ino: Ino) -> u64 {
    1 << (ino.get() % INODES_PER_WORD)
}

impl AclCache {
    fn is_current(&mut self, ino: Ino, version: Version) -> bool {
        match version {
            Version::NoAcl if !self.may_have_acls => true,
            Version::NoAcl => self.without_acl.get(&word_of(ino)).is_some_and(|word| *word & bit_of(ino) != 0),
            Version::Ctime(ctime) => self.with_acl.get(&ino).is_some_and(|known| *known == ctime),
        }
    }

    fn set_current(&mut self, ino: Ino, version: Version) {
        match version {
            Version::NoAcl => *self.without_acl.get_or_default(word_of(ino)) |= bit_of(ino),
            Version::Ctime(ctime) => self.with_acl.insert(ino, ctime),
        }
    }

    /// Completes the pending version of an inode for which the kernel caches nothing now.
    fn dropped(&mut self, ino: Ino) {
        if let Some(version) = self.pending.remove(&ino) {
            self.set_current(ino, version);
        }
    }

    fn sending_acl(&mut self, ino: Ino) {
        self.may_have_acls = true;
        self.pending.remove(&ino);
        if let Some(word) = self.without_acl.peek_mut(&word_of(ino)) {
            *word &= !bit_of(ino);
        }
    }
}

impl Attributes {
    /// Call it for each reply that gives the kernel a name of an existing inode. If it returns false, the attributes in
    /// the reply must have a timeout of zero.
    pub fn validate_kernel_acls(&self, attr: &pb::Attr) -> bool {
        let Some(kernel) = self.pages.kernel() else { return true };
        if !self.options.acls || internal::Kind::of_ino(attr.ino()).is_some() {
            return true;
        }
        let version = Version::of(attr);
        // Uncommitted writes show a ctime of the local clock, which may hide a change in the cluster.
        if version != Version::NoAcl && self.data.dirty_size(attr.ino()).is_some() {
            return false;
        }
        let mut cache = self.acl_cache.lock();
        if cache.is_current(attr.ino(), version) {
            return true;
        }
        cache.pending.insert(attr.ino(), version);
        drop(cache);
        if kernel.may_have_inode(attr.ino()) {
            return false;
        }
        let mut cache = self.acl_cache.lock();
        // Another request may have changed the entry during the system call.
        if cache.pending.peek(&attr.ino()) == Some(&version) {
            cache.dropped(attr.ino());
        }
        true
    }

    /// Call it before a reply gives the kernel an ACL.
    pub(crate) fn sending_acl(&self, ino: Ino) {
        self.acl_cache.lock().sending_acl(ino);
    }

    /// Call it when a getattr arrives. The kernel drops the cached ACLs of the inode before it sends one.
    pub fn kernel_dropped_acls(&self, ino: Ino) {
        self.acl_cache.lock().dropped(ino);
    }
}
