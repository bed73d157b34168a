//! Idmapped mounts (Linux 6.12). If they are allowed, the kernel names the caller only where it makes an inode. For
//! other requests /proc has its ids, but not how its mount maps them. So the cluster may refuse what the kernel has
//! allowed, and this mount asks again as root.
//!
//! The kernel may have judged by an owner from before a chown on another machine. So this file remembers the owners
//! that the kernel was told, and asks again only if they are still true.

use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_meta::MetaApi;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::{Caller, NameInDir, Vfs};
use parking_lot::Mutex;
use std::sync::OnceLock;

/// Inodes whose owner is remembered. The kernel has just looked up all that are not open.
const OWNERS_MAX: usize = 128 * 1024;
/// /proc/self/ns/pid in the first pid namespace (PROC_PID_INIT_INO).
const FIRST_PID_NAMESPACE: &str = "pid:[4026531836]";

type Owners = Lru<u64, (u32, u32), OWNERS_MAX>;

/// Unset while the kernel names all callers. A process has one mount.
static TOLD: OnceLock<Mutex<Owners>> = OnceLock::new();

/// Whether /proc has every process that may use the mount.
pub fn sees_all_callers() -> bool {
    let is_first = std::fs::read_link("/proc/self/ns/pid").is_ok_and(|name| name.as_os_str() == FIRST_PID_NAMESPACE);
    is_first && nix::unistd::geteuid().is_root()
}

/// The kernel has not named a caller.
pub(super) fn begin() {
    TOLD.get_or_init(Mutex::default);
}

/// These attributes go to the kernel.
pub(super) fn tell(attr: &pb::Attr) {
    if let Some(told) = TOLD.get().filter(|_| attr.ctime.is_some()) {
        told.lock().insert(attr.ino, (attr.uid, attr.gid));
    }
}

/// What the kernel has looked at to allow a request.
pub(super) enum Judged<'a> {
    Inode(u64),
    Names(&'a [NameInDir]),
}

/// Does a request that the kernel has checked. It is never for an ioctl.
pub(super) async fn as_allowed<M: MetaApi, T, F: Future<Output = Result<T, ClientError>>>(
    (vfs, caller): (&Vfs<M>, Caller),
    judged: Judged<'_>,
    work: impl Fn(Caller) -> F,
) -> Result<T, ClientError> {
    let refusal = match work(caller).await {
        Err(ClientError::Refused(errno @ (FsErrno::Perm | FsErrno::Access))) if TOLD.get().is_some() => errno,
        done => return done,
    };
    let root = Caller { ids: caller.ids, ..Caller::ROOT };
    let mut inos = Vec::new();
    match judged {
        _ if caller.uid == 0 || caller.squashed => return Err(refusal.into()),
        Judged::Inode(ino) => inos.push(ino),
        Judged::Names(places) => {
            for NameInDir { parent, name } in places {
                inos.push(*parent);
                inos.extend(vfs.lookup(root, *parent, name.clone()).await.ok().map(|attr| attr.ino));
            }
        }
    }
    for ino in inos {
        let (owners, when_opened) = vfs.owners(ino).await?;
        if TOLD.get().and_then(|told| told.lock().get(&ino).copied()).or(when_opened) != Some(owners) {
            vfs.drop_kernel_attr(ino);
            return Err(refusal.into());
        }
    }
    work(root).await
}
