//! The limits of a volume and of directories. They are checked before anything is written.
//!
//! `used_bytes` is the sum of the sizes of all regular files that have a name, as `du --apparent-size` shows it. So a
//! hole counts as if it were filled, and overwritten data does not count. Removing the last name frees the room at
//! once, even if the file is still open.
//!
//! `used_inodes` counts every inode that has a name, except for the root. Files in the trash have a name. The trash's
//! own directories do not count. Growth may take the room of the trash (tree/trash_space.rs).
//!
//! A directory may have a quota of its own. It counts the same for all that is below the directory, but neither the
//! directory itself nor what counts in another quota below. `Inode.quota` says where an inode counts.
//! - A new inode counts where its directory does.
//! - A file or an empty directory that moves counts in its new place. A directory with entries cannot move to another
//!   quota (EXDEV), so mv(1) copies it, as between filesystems. A directory with its own quota takes it along.
//! - A file with several names counts once. So link(2) does not lead into another quota (EXDEV).
//! - Nothing in the trash counts in a quota: who removes files gets their room at once. A directory keeps its own
//!   quota there.
//! - What was in a directory before it got a quota joins the quota in steps (ops/join_quota).

use crate::apply::context::{Context, Ruling};
use crate::apply::tree::trash_space::{self, Space};
use crate::store::inode_record::Inode;
use crate::store::quota_record::Quota;
use crate::store::records::Usage;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::FsErrno;
use holdfast_proto::pb;

/// The trash takes nothing more once only a twentieth of a limit is free.
const RESERVE_PARTS: u64 = 20;

/// Whether so little room is left that removed files must free theirs at once. This begins before the volume is full: a
/// user who was refused a large file removes others to make room for it.
pub fn is_nearly_full(usage: &Usage) -> bool {
    let nearly = |used: u64, limit: u64| limit != 0 && used >= limit - limit / RESERVE_PARTS;
    nearly(usage.used_bytes, usage.capacity_bytes) || nearly(usage.used_inodes, usage.inodes_max)
}

/// The quota with this number. Without limits if it is 0.
fn of(view: &dyn KvRead, volume: u32, quota: u64) -> Result<Quota, StoreError> {
    if quota == 0 { Ok(Quota::default()) } else { read::quota(view, volume, quota) }
}

fn no_space_unless(has_room: bool) -> Ruling<()> {
    if has_room { Ok(()) } else { Err(FsErrno::NoSpc.into()) }
}

fn has_inode(used: u64, max: u64) -> bool {
    max == 0 || used < max
}

/// False also if the sum could not be counted: a few sparse files add up to 16 EiB.
fn has_bytes(used: u64, capacity: u64, growth: u64) -> bool {
    let fits = |bytes| capacity == 0 || bytes <= capacity;
    growth == 0 || used.checked_add(growth).is_some_and(fits)
}

/// ENOSPC if one more inode in `dir` would exceed a limit.
pub(crate) fn check_inode(view: &dyn KvRead, cx: &Context<'_>, usage: &Usage, dir: &Inode) -> Ruling<()> {
    if cx.is_answered() {
        return Ok(());
    }
    let quota = of(view, cx.volume, dir.quota)?;
    no_space_unless(has_inode(quota.used_inodes, quota.inodes_max))?;
    let excess = Space::over_limits(&Usage { used_inodes: usage.used_inodes.saturating_add(1), ..*usage });
    no_space_unless(trash_space::can_free(view, cx, Space { bytes: 0, ..excess })?)
}

/// ENOSPC if the file may not grow to `new_size`. A file without a name may.
pub fn check_size(view: &dyn KvRead, cx: &Context<'_>, usage: &Usage, file: &Inode, new_size: u64) -> Ruling<()> {
    let growth = new_size.saturating_sub(file.size);
    if growth == 0 || file.is_orphan() || cx.is_answered() {
        return Ok(());
    }
    let quota = of(view, cx.volume, file.quota)?;
    no_space_unless(has_bytes(quota.used_bytes, quota.capacity_bytes, growth))?;
    let used_bytes = usage.used_bytes.checked_add(growth).ok_or(FsErrno::NoSpc)?;
    let excess = Space::over_limits(&Usage { used_bytes, ..*usage });
    no_space_unless(trash_space::can_free(view, cx, Space { inodes: 0, ..excess })?)
}

/// Adds the difference of a file's new and old size. So a wrong count stays wrong by the same amount, which a repair
/// corrects.
pub(crate) fn count_size(
    txn: &mut Txn<'_>,
    cx: &Context<'_>,
    usage: &mut Usage,
    file: &Inode,
    new_size: u64,
) -> Result<(), StoreError> {
    if file.is_orphan() || file.size == new_size {
        return Ok(());
    }
    let resized = |used: u64| used.saturating_add(new_size).saturating_sub(file.size);
    usage.used_bytes = resized(usage.used_bytes);
    trash_space::count_size(txn, cx, file, new_size)?;
    change(txn, cx.volume, file.quota, |quota| quota.used_bytes = resized(quota.used_bytes))
}

/// Counts an inode that has got its first name.
pub fn enter(txn: &mut Txn<'_>, volume: u32, inode: &Inode) -> Result<(), StoreError> {
    if has_own(inode) {
        return Ok(());
    }
    change(txn, volume, inode.quota, |quota| {
        quota.used_inodes = quota.used_inodes.saturating_add(1);
        quota.used_bytes = quota.used_bytes.saturating_add(inode.charge_bytes());
    })
}

/// An inode counts in no quota any more: it has lost its last name, or is in the trash. The caller saves it.
pub fn leave(txn: &mut Txn<'_>, volume: u32, inode: &mut Inode) -> Result<(), StoreError> {
    if has_own(inode) {
        set_limits(txn, volume, inode.ino, pb::QuotaLimits::default())?;
        inode.quota = 0;
    }
    join(txn, volume, inode, 0)
}

/// EXDEV or ENOSPC if an inode may not move between these directories.
pub(crate) fn check_move(view: &dyn KvRead, cx: &Context<'_>, inode: &Inode, from: &Inode, to: &Inode) -> Ruling<()> {
    if from.ino == to.ino || inode.quota == to.quota || has_own(inode) || cx.is_answered() {
        return Ok(());
    }
    let is_single = if inode.is_dir() { inode.entries == 0 } else { inode.nlink <= 1 };
    if !is_single {
        let stays = !inode.is_dir() && from.quota == to.quota;
        return if stays { Ok(()) } else { Err(FsErrno::XDev.into()) };
    }
    let quota = of(view, cx.volume, to.quota)?;
    no_space_unless(
        has_inode(quota.used_inodes, quota.inodes_max)
            && has_bytes(quota.used_bytes, quota.capacity_bytes, inode.charge_bytes()),
    )
}

/// After `check_move`: counts an inode in the quota of its new directory. The caller saves the inode.
pub fn follow(txn: &mut Txn<'_>, volume: u32, inode: &mut Inode, to: &Inode) -> Result<(), StoreError> {
    if has_own(inode) || (!inode.is_dir() && inode.nlink > 1) {
        return Ok(());
    }
    join(txn, volume, inode, to.quota)
}

/// Counts an inode in the quota `to`, and no longer in its old one. The caller saves the inode.
pub fn join(txn: &mut Txn<'_>, volume: u32, inode: &mut Inode, to: u64) -> Result<(), StoreError> {
    if inode.quota == to {
        return Ok(());
    }
    let bytes = inode.charge_bytes();
    change(txn, volume, inode.quota, |quota| {
        quota.used_inodes = quota.used_inodes.saturating_sub(1);
        quota.used_bytes = quota.used_bytes.saturating_sub(bytes);
    })?;
    inode.quota = to;
    enter(txn, volume, inode)
}

/// Whether it is a directory with its own quota.
pub fn has_own(inode: &Inode) -> bool {
    inode.quota == inode.ino
}

/// Sets capacity and the number of inodes. 0: no limit.
pub fn set_limits(txn: &mut Txn<'_>, volume: u32, ino: u64, limits: pb::QuotaLimits) -> Result<(), StoreError> {
    let pb::QuotaLimits { capacity_bytes, inodes_max } = limits;
    change(txn, volume, ino, |quota| (quota.capacity_bytes, quota.inodes_max) = (capacity_bytes, inodes_max))
}

/// Changes the record of a quota. There is none while the quota has neither limits nor anything in it.
pub fn change(txn: &mut Txn<'_>, volume: u32, ino: u64, change: impl FnOnce(&mut Quota)) -> Result<(), StoreError> {
    if ino == 0 {
        return Ok(());
    }
    let (key, mut quota) = (keys::quota(volume, ino), read::quota(txn, volume, ino)?);
    change(&mut quota);
    if quota == Quota::default() {
        txn.delete(&key)
    } else {
        txn.put(&key, &quota)
    }
    Ok(())
}

#[cfg(test)]
#[path = "quota_test.rs"]
mod tests;
