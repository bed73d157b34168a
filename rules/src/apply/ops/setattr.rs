//! Setattr: chmod, chown, utimensat and truncate, all or none of them.
//!
//! The client's kernel has checked permission classes. Checked here is who may change which attribute (Linux's
//! setattr_prepare).

use crate::apply::attributes::inode::{self, MODE_BITS, S_ISGID, S_ISUID};
use crate::apply::attributes::{acl, flags, xattr};
use crate::apply::changes;
use crate::apply::context::{Context, Ruling};
use crate::apply::data::truncate;
use crate::apply::data::write_history::{self, Write};
use crate::apply::quotas::quota;
use crate::apply::tree::trash;
use crate::store::inode_record::Inode;
use crate::store::records::{Stamp, Usage};
use crate::store::{keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::xattr::ACL_ACCESS;
use holdfast_proto::{FsErrno, limits, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::SetattrOp) -> Ruling<pb::EntryReply> {
    let old = inode::load(txn, cx, op.ino)?;
    inode::check_version(cx, &old, op.expected_version)?;
    trash::check_changes(old.ino)?;
    check_flags(&old, op)?;
    check_mode(cx, &old, op)?;
    check_owner(cx, &old, op)?;
    check_times(txn, cx, &old, op)?;
    let usage = check_size(txn, cx, &old, op)?;
    let mut new = old;
    change_owner(cx, &mut new, op);
    change_times(cx, &mut new, op);
    if let Some(size) = op.size {
        change_size(txn, cx, &mut new, size, usage)?;
    }
    if let Some(mode) = op.mode {
        new.mode = chmod_mode(cx, &new, mode);
        if let Some(acl) = acl::after_chmod(txn, cx, &new, new.mode)? {
            xattr::put(txn, cx.volume, &mut new, ACL_ACCESS, acl);
        }
    }
    if op.kill_priv {
        new.mode = inode::without_set_id_bits(new.mode);
    }
    if drops_capability(&new, op) {
        xattr::drop_capability(txn, cx.volume, &mut new)?;
    }
    if changes_anything(op) {
        new.ctime = cx.now;
        inode::save(txn, cx, &new);
        let kind = if op.size.is_some() { pb::ChangeKind::Written } else { pb::ChangeKind::Attributes };
        changes::of_inode(txn, cx.volume, kind, &new)?;
    }
    Ok(pb::EntryReply { attr: Some(new.to_attr()), ..Default::default() })
}

fn changes_anything(op: &pb::SetattrOp) -> bool {
    let pb::SetattrOp { ino: _, mode, uid, gid, size, atime, mtime, by_handle: _, kill_priv, expected_version: _ } = op;
    let sets = mode.is_some() || uid.is_some() || gid.is_some() || size.is_some() || atime.is_some() || mtime.is_some();
    sets || *kill_priv
}

/// Of an append-only inode, only the times may be set, and only to the present.
fn check_flags(inode: &Inode, op: &pb::SetattrOp) -> Ruling<()> {
    // A write clears set-id bits.
    let sets_rights = (op.mode.is_some() && !op.kill_priv) || op.uid.is_some() || op.gid.is_some();
    let sets_times = [&op.atime, &op.mtime].into_iter().flatten().any(|set| !set.now);
    if sets_rights || sets_times || op.size.is_some() { flags::check_changes(inode) } else { flags::check_grows(inode) }
}

/// Whether file capabilities are lost: by each change of data or owner, also by root.
fn drops_capability(inode: &Inode, op: &pb::SetattrOp) -> bool {
    !inode.is_dir() && (op.kill_priv || op.size.is_some() || op.uid.is_some() || op.gid.is_some())
}

/// chmod(2): only for the owner. But a write or truncation by anybody makes the kernel clear the set-id bits, in that
/// caller's name.
fn check_mode(cx: &Context<'_>, inode: &Inode, op: &pb::SetattrOp) -> Ruling<()> {
    let Some(mode) = op.mode else { return Ok(()) };
    let only_drops_set_id = inode.is_regular() && mode & MODE_BITS | (inode.mode & (S_ISUID | S_ISGID)) == inode.mode;
    if cx.is_owner(inode) || only_drops_set_id { Ok(()) } else { Err(FsErrno::Perm.into()) }
}

/// chown(2): only root gives a file to another user. The owner may give it to one of his groups. u32::MAX is no id;
/// chown(2) uses it for "unchanged".
fn check_owner(cx: &Context<'_>, inode: &Inode, op: &pb::SetattrOp) -> Ruling<()> {
    if op.uid == Some(u32::MAX) || op.gid == Some(u32::MAX) {
        return Err(FsErrno::Inval.into());
    }
    if cx.is_root() {
        return Ok(());
    }
    let owns = cx.creds.uid == inode.uid;
    let uid_stays = op.uid.is_none_or(|uid| owns && uid == inode.uid);
    let gid_allowed = op.gid.is_none_or(|gid| owns && (gid == inode.gid || cx.in_group(gid)));
    if uid_stays && gid_allowed { Ok(()) } else { Err(FsErrno::Perm.into()) }
}

/// utimensat(2): only for the owner. The current time may be set by anybody with write permission.
fn check_times(txn: &Txn<'_>, cx: &Context<'_>, inode: &Inode, op: &pb::SetattrOp) -> Ruling<()> {
    let times = || [&op.atime, &op.mtime].into_iter().flatten();
    if times().count() == 0 || cx.is_owner(inode) {
        return times().try_for_each(|set| wanted_time(cx, set).map(drop));
    }
    if times().any(|set| !set.now) {
        return Err(FsErrno::Perm.into());
    }
    if acl::may_write(txn, cx, inode)? { Ok(()) } else { Err(FsErrno::Access.into()) }
}

fn wanted_time(cx: &Context<'_>, set: &pb::SetTime) -> Ruling<Stamp> {
    if set.now {
        return Ok(cx.now);
    }
    let time = set.time.ok_or(FsErrno::Inval)?;
    if time.nsec < 1_000_000_000 { Ok(time.into()) } else { Err(FsErrno::Inval.into()) }
}

/// truncate(2). Returns the volume's usage. None if the size stays.
fn check_size(txn: &Txn<'_>, cx: &Context<'_>, inode: &Inode, op: &pb::SetattrOp) -> Ruling<Option<Usage>> {
    let Some(size) = op.size else { return Ok(None) };
    if inode.is_dir() {
        return Err(FsErrno::IsDir.into());
    }
    if !inode.is_regular() {
        return Err(FsErrno::Inval.into());
    }
    if size > limits::FILE_BYTES_MAX {
        return Err(FsErrno::FBig.into());
    }
    if !op.by_handle && !acl::may_write(txn, cx, inode)? {
        return Err(FsErrno::Access.into());
    }
    if size == inode.size {
        return Ok(None);
    }
    truncate::check_grows(txn, cx, inode, size)?;
    let usage = read::usage(txn, cx.volume)?;
    quota::check_size(txn, cx, &usage, inode, size)?;
    Ok(Some(usage))
}

fn change_owner(cx: &Context<'_>, inode: &mut Inode, op: &pb::SetattrOp) {
    if op.uid.is_none() && op.gid.is_none() {
        return;
    }
    inode.uid = op.uid.unwrap_or(inode.uid);
    inode.gid = op.gid.unwrap_or(inode.gid);
    // Linux does this for root too, but not if the caller also sets the mode.
    if op.mode.is_none() && !inode.is_dir() {
        inode.mode = inode::without_set_id_bits(inode.mode);
    }
    debug_assert!(cx.is_root() || inode.uid == cx.creds.uid);
}

fn change_times(cx: &Context<'_>, inode: &mut Inode, op: &pb::SetattrOp) {
    // `check_times` has checked these times.
    let time =
        |set: &Option<pb::SetTime>, old: Stamp| set.as_ref().and_then(|set| wanted_time(cx, set).ok()).unwrap_or(old);
    inode.atime = time(&op.atime, inode.atime);
    inode.mtime = time(&op.mtime, inode.mtime);
    if op.size.is_some() && op.mtime.is_none() {
        inode.mtime = cx.now;
    }
}

fn change_size(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    inode: &mut Inode,
    size: u64,
    usage: Option<Usage>,
) -> Ruling<()> {
    if !cx.is_root() {
        inode.mode = inode::without_set_id_bits(inode.mode);
    }
    // A truncation to the same size also cuts off data that another client has not committed yet.
    if usage.is_some() || cx.supports_with_mount(Feature::TruncationVersions) {
        let version = cx.version_after(inode.data_version);
        write_history::record(txn, cx, inode, version, Write::Truncation(size))?;
        inode.data_version = version;
    }
    let Some(mut usage) = usage else { return Ok(()) };
    let is_cut = size < inode.size;
    quota::count_size(txn, cx, &mut usage, inode, size)?;
    inode.size = size;
    if is_cut {
        truncate::cut(txn, cx, &mut usage, inode)?;
    }
    txn.put(&keys::usage(cx.volume), &usage);
    Ok(())
}

/// A caller outside of the file's group cannot make the file run as that group (chmod(2)).
fn chmod_mode(cx: &Context<'_>, inode: &Inode, mode: u32) -> u32 {
    let mode = mode & MODE_BITS;
    if cx.is_root() || cx.in_group(inode.gid) { mode } else { mode & !S_ISGID }
}

#[cfg(test)]
#[path = "setattr_test.rs"]
mod tests;
