//! Callers that only the kernel can check. The cluster may refuse what the kernel has allowed, and this mount then asks
//! again as root. There are two kinds:
//! - If idmapped mounts are allowed (Linux 6.12), the kernel names the caller only where it makes an inode. For other
//!   requests /proc has its ids, but not how its mount maps them.
//! - If /proc hides the caller, its supplementary groups and capabilities are unknown.
//!
//! The kernel may have judged by an owner from before a chown on another machine. So this file remembers the owners
//! that the kernel was told, and asks again only if they are still true.

use super::visibility;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::{Caller, NameInDir, Owners, SetattrRequest, Vfs};
use parking_lot::Mutex;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Inodes whose owner is remembered. The kernel has just looked up all that are not open.
const OWNERS_MAX: usize = 128 * 1024;

type Told = Lru<Ino, Owners, OWNERS_MAX>;

/// Unset while the mount knows all its callers. A process has one mount.
static TOLD: OnceLock<Mutex<Told>> = OnceLock::new();
/// The kernel does not name callers, because the mount can be idmapped.
static ARE_UNNAMED: AtomicBool = AtomicBool::new(false);

/// Whether /proc has every process that may use the mount.
pub(crate) fn sees_all_callers() -> bool {
    visibility::is_in_first_pid_namespace() && nix::unistd::geteuid().is_root()
}

/// The kernel has not named a caller.
pub(super) fn begin() {
    if !ARE_UNNAMED.load(Relaxed) {
        remember_owners();
        ARE_UNNAMED.store(true, Relaxed);
    }
}

/// From now on, a caller may be hidden.
pub(super) fn remember_owners() {
    TOLD.get_or_init(Mutex::default);
}

/// User and group of an inode, as the kernel was last told.
fn told(ino: Ino) -> Option<Owners> {
    TOLD.get()?.lock().get(&ino).copied()
}

/// Gives a hidden caller the group in which the kernel has found it. The kernel refuses a chgrp to a foreign group, and
/// clears set-group-ID in a chmod by a stranger. If the file has another group by now, the cluster clears the bit.
pub(super) fn with_checked_group(caller: Caller, ino: Ino, set: &SetattrRequest) -> Caller {
    let sets_group_id = set.mode.is_some_and(|mode| mode & libc::S_ISGID != 0);
    let checked = if set.gid.is_none() && sets_group_id { told(ino).map(|owners| owners.gid) } else { set.gid };
    match checked {
        Some(gid) if caller.is_hidden() => Caller { gid, ..caller },
        _ => caller,
    }
}

/// Whether the cluster may have refused only because it knows less about the caller than the kernel.
fn may_be_misjudged(caller: &Caller, refusal: FsErrno) -> bool {
    if caller.uid == 0 || caller.squashed {
        return false;
    }
    // A group can lift EACCES. Only a capability lifts EPERM.
    let may_be_lifted = refusal == FsErrno::Access || caller.may_have_privileges();
    ARE_UNNAMED.load(Relaxed) || (may_be_lifted && caller.is_hidden())
}

/// These attributes go to the kernel.
pub(super) fn tell(attr: &pb::Attr) {
    if let Some(told) = TOLD.get().filter(|_| attr.ctime.is_some()) {
        told.lock().insert(attr.ino(), Owners::of(attr));
    }
}

/// What the kernel has looked at to allow a request.
pub(super) enum Judged<'a> {
    Inode(Ino),
    Names(&'a [NameInDir]),
}

/// Does a request that the kernel has checked. It is never for an ioctl.
pub(super) async fn as_allowed<T, F: Future<Output = Result<T, ClientError>>>(
    vfs: &Vfs,
    caller: Caller,
    judged: Judged<'_>,
    work: impl Fn(Caller) -> F,
) -> Result<T, ClientError> {
    let refusal = match work(caller).await {
        Err(ClientError::Refused(errno @ (FsErrno::Perm | FsErrno::Access))) if may_be_misjudged(&caller, errno) => {
            errno
        }
        done => return done,
    };
    // The fence still needs the thread.
    let root = Caller { pid: caller.pid, ids: caller.ids, ..Caller::ROOT };
    let mut inos = Vec::new();
    match judged {
        Judged::Inode(ino) => inos.push(ino),
        Judged::Names(places) => {
            for NameInDir { parent, name } in places {
                inos.push(*parent);
                inos.extend(vfs.lookup(root, *parent, name.clone()).await.ok().map(|attr| attr.ino()));
            }
        }
    }
    for ino in inos {
        let (owners, when_opened) = vfs.owners(ino).await?;
        if told(ino).or(when_opened) != Some(owners) {
            vfs.drop_attr(ino);
            return Err(refusal.into());
        }
    }
    work(root).await
}
