//! Keeps a failed lookup from unmounting what is below its name.
//!
//! Older kernels take every error but EINTR and ENOMEM to mean that a cached name is gone. They unmount all that is
//! mounted below it, and working directories there become "(deleted)". On those kernels:
//!
//! - A lookup that the cluster has not answered fails with EINTR.
//! - The refusal of a squashed root is deferred. The lookup succeeds with expired attributes, so the kernel asks for
//!   them before it uses the inode. That request gets the EACCES.
//!
//! The refusal cannot be EINTR, which Go and Python would retry for ever, or ENOMEM, which would make `df` fail.

use super::call::Asked;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::{Caller, NameInDir, RequestContext, Vfs, linux};
use parking_lot::Mutex;
use std::collections::VecDeque;

/// The oldest Linux that is known to keep a cached name after an error.
const KEEPS_NAMES_SINCE: linux::Version = linux::Version { major: 7, minor: 3 };
/// Refusals that are remembered. Each is needed only until its system call ends, which the mount cannot see.
const DEFERRED_MAX: usize = 1024;
/// The requests with which a system call can go on after a lookup. All others follow a permission check, which asks for
/// attributes.
const FIRST_USES: [&str; 9] =
    ["getattr", "setattr", "statfs", "link", "open", "getxattr", "setxattr", "listxattr", "removexattr"];

/// A lookup that has succeeded, although its thread may not search the directory.
#[derive(Debug)]
struct Refusal {
    thread: u32,
    ino: Ino,
    /// A request for attributes has got the EACCES. The thread may use its descriptors and working directory again.
    is_delivered: bool,
}

impl Refusal {
    /// link(2) ignores a failed permission check of root. Link and open follow a lookup, so they can stay refused until
    /// a lookup of the inode is allowed.
    fn applies_to(&self, op: &str) -> bool {
        !self.is_delivered || matches!(op, "link" | "open")
    }
}

/// How one mount answers lookups that fail.
#[derive(Debug)]
pub(super) struct FailedLookups {
    /// The kernel drops a cached name after an error.
    drops_names: bool,
    /// The newest is first.
    deferred: Mutex<VecDeque<Refusal>>,
}

impl FailedLookups {
    pub fn for_this_kernel() -> FailedLookups {
        FailedLookups { drops_names: drops_names(linux::version()), deferred: Mutex::default() }
    }

    /// `Vfs::lookup_for_kernel`. The kernel must not cache the attributes of an inode that `is_deferred`.
    pub async fn lookup(
        &self,
        vfs: &Vfs,
        cx: RequestContext<'_>,
        caller: Caller,
        place: &NameInDir,
    ) -> Result<Option<pb::Attr>, ClientError> {
        let found = vfs.lookup_for_kernel(cx, caller, place.parent, place.name.clone()).await;
        if !self.drops_names {
            return found;
        }
        match &found {
            Ok(Some(attr)) if caller.squashed => {
                self.deferred.lock().retain(|refusal| refusal.thread != caller.pid || refusal.ino != attr.ino());
            }
            Err(ClientError::Refused(FsErrno::Access)) if caller.squashed => {
                return Box::pin(self.defer(vfs, cx, caller, place)).await.map(Some);
            }
            Ok(_) | Err(ClientError::Refused(_)) => {}
            // A program that retries after EINTR gets EIO from the permission check of the directory.
            Err(_) => vfs.drop_attr(place.parent),
        }
        found
    }

    /// Returns the attributes for the reply, or EACCES if the name is absent or a symbolic link.
    async fn defer(
        &self,
        vfs: &Vfs,
        cx: RequestContext<'_>,
        caller: Caller,
        place: &NameInDir,
    ) -> Result<pb::Attr, ClientError> {
        let unchecked = Caller { squashed: false, ..caller };
        let attr = match vfs.lookup_for_kernel(cx, unchecked, place.parent, place.name.clone()).await {
            // The kernel would follow a symbolic link without another request.
            Ok(Some(attr)) if attr.kind() != pb::FileKind::Symlink => attr,
            Ok(_) | Err(ClientError::Refused(_)) => return Err(FsErrno::Access.into()),
            Err(failure) => return Err(failure),
        };
        {
            let mut deferred = self.deferred.lock();
            deferred.truncate(DEFERRED_MAX - 1);
            deferred.push_front(Refusal { thread: caller.pid, ino: attr.ino(), is_delivered: false });
        }
        // Replies to other threads may be on their way, with attributes that the kernel could cache.
        vfs.drop_attr(attr.ino());
        Ok(attr)
    }

    /// Whether a refusal waits for the next request about this inode.
    pub fn is_deferred(&self, ino: Ino) -> bool {
        self.drops_names && self.deferred.lock().iter().any(|refusal| refusal.ino == ino && !refusal.is_delivered)
    }

    /// Whether this request gets the EACCES of an earlier lookup.
    pub fn refuses(&self, Asked { request, op, ino }: Asked<'_>) -> bool {
        if !self.drops_names || request.uid() != Some(0) || !FIRST_USES.contains(&op) {
            return false;
        }
        let mut deferred = self.deferred.lock();
        let mut own = deferred.iter_mut().filter(|refusal| refusal.thread == request.pid() && refusal.ino == ino);
        let Some(refusal) = own.find(|refusal| refusal.applies_to(op)) else { return false };
        // The kernel ignores the errors of some other requests, as when its audit asks for file capabilities.
        refusal.is_delivered |= op == "getattr";
        true
    }

    /// Wraps the reply to a lookup.
    pub fn reply(&self, reply: fuser::ReplyEntry) -> LookupReply {
        LookupReply { entry: reply, drops_names: self.drops_names }
    }
}

/// The reply to a lookup. It replaces EIO where that would drop the name.
pub(super) struct LookupReply {
    pub entry: fuser::ReplyEntry,
    drops_names: bool,
}

impl super::Refuse for LookupReply {
    fn refuse(self, errno: fuser::Errno) {
        let is_harmful = self.drops_names && i32::from(errno) == libc::EIO;
        self.entry.error(if is_harmful { fuser::Errno::EINTR } else { errno });
    }
}

/// No feature flag of FUSE tells this. An unknown release counts as an old one.
fn drops_names(version: linux::Version) -> bool {
    version < KEEPS_NAMES_SINCE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernels_before_7_3_and_unknown_ones_drop_names() {
        assert!(
            ["5.10.0-32-amd64", "6.12.9+deb13", "7.2", "", "7", "x.y"].into_iter().map(linux::parse).all(drops_names)
        );
        assert!(!["7.3.0", "7.10-rc1", "10.0.1"].into_iter().map(linux::parse).any(drops_names));
    }
}
