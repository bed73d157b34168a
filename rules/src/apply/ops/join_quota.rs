//! Join quota: counts inodes where their directories count, after a quota above them was set or removed. A file with
//! names in several directories counts in the quota of one of them.

use crate::apply::attributes::inode;
use crate::apply::context::{Context, Ruling};
use crate::apply::quotas::quota;
use crate::store::{read, txn::Txn};
use holdfast_proto::{FsErrno, ROOT_INO, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::JoinQuotaOp) -> Ruling<pb::Empty> {
    if !cx.is_root() {
        return Err(FsErrno::Perm.into());
    }
    for &ino in &op.inos {
        let Some(mut inode) = read::inode(txn, cx.volume, ino)? else { continue };
        if ino == ROOT_INO || inode.is_orphan() || quota::has_own(&inode) {
            continue;
        }
        let home = match inode.parent {
            0 => read::homes(txn, cx.volume, ino, 1)?.first().map_or(0, |(home, _)| *home),
            parent => parent,
        };
        let wanted = read::inode(txn, cx.volume, home)?.map_or(0, |home| home.quota);
        if inode.quota != wanted {
            quota::join(txn, cx.volume, &mut inode, wanted)?;
            inode::save(txn, cx, &inode);
        }
    }
    Ok(pb::Empty {})
}
