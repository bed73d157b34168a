//! Steps on the directories of a Holdfast volume: those of `holdfast_admin::dirs`, and the driver's own.

pub(crate) use holdfast_admin::dirs::{Place, clone, list, lookup, remove_empty, rename, unless};

use holdfast_admin::dirs::{change, wire};
use holdfast_admin::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::{FsErrno, pb};

/// The driver's own directory in a Holdfast volume. Only root may enter it, and no claim is in it.
pub(crate) const OWN: &str = ".csi";
const OWN_MODE: u32 = 0o700;
/// What the driver notes about a directory. Pods without CAP_SYS_ADMIN can neither read nor change it.
const NOTE: &[u8] = b"trusted.holdfast.csi";

/// Makes a directory below `OWN` if it is missing. `path` begins with `OWN`.
pub(crate) async fn make_own(tree: &Tree, path: &str) -> Result<u64, ClientError> {
    tree.make_dirs(OWN, OWN_MODE).await?;
    Ok(tree.make_dirs(path, OWN_MODE).await?.0)
}

pub async fn note(tree: &Tree, ino: u64) -> Result<Option<String>, ClientError> {
    let found = tree.meta.query(&own_creds(), pb::GetXattrQuery { ino, name: NOTE.into() }).await;
    Ok(unless(FsErrno::NoData, found)?.map(|found| String::from_utf8_lossy(&found.reply.value).into_owned()))
}

pub(crate) async fn set_note(tree: &Tree, ino: u64, text: &str) -> Result<(), ClientError> {
    change(tree, pb::SetXattrOp { ino, name: NOTE.into(), value: wire(text), flags: 0 }).await
}

/// The limit of a directory's quota, and how much of it is used. A limit of 0 is none.
pub async fn room(tree: &Tree, ino: u64) -> Result<(u64, u64), ClientError> {
    let quota = tree.quota(ino).await?;
    Ok((quota.limits.unwrap_or_default().capacity_bytes, quota.used_bytes))
}

pub fn capacity(bytes: u64) -> pb::QuotaLimits {
    pb::QuotaLimits { capacity_bytes: bytes, inodes_max: 0 }
}
