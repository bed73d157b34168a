//! Statfs: the limit that leaves the caller the least room at an inode, with its usage. That is the volume's, the
//! directory's (apply/quotas/quota.rs), or that of the caller's user or group (apply/quotas/account.rs).

use super::View;
use crate::apply::attributes::inode::S_ISGID;
use crate::apply::context::Ruling;
use crate::apply::quotas::account;
use crate::apply::tree::trash_space::{self, Space};
use crate::store::inode_record::Inode;
use crate::store::read;
use holdfast_proto::account::Account;
use holdfast_proto::pb;

pub fn answer(view: &View<'_>, creds: &pb::Creds, query: &pb::StatfsQuery) -> Ruling<pb::StatfsReply> {
    let mut reply = of_volume(view)?;
    // An inode that is gone counts nowhere.
    let Some(inode) = read::inode(view.kv, view.volume, query.ino)? else { return Ok(reply) };
    for number in quotas_for(creds, &inode) {
        let quota = read::quota(view.kv, view.volume, number)?;
        if room(quota.capacity_bytes, quota.used_bytes) < room(reply.capacity_bytes, reply.used_bytes) {
            reply.capacity_bytes = quota.capacity_bytes;
            reply.used_bytes = quota.used_bytes;
        }
        if room(quota.inodes_max, quota.used_inodes) < room(reply.inodes_max, reply.used_inodes) {
            reply.inodes_max = quota.inodes_max;
            reply.used_inodes = quota.used_inodes;
        }
    }
    reply.size_max = size_max(view, &inode)?;
    reply.size = reply.size_max.and(Some(inode.size));
    Ok(reply)
}

/// The volume's limits and usage. Where there is a limit, the trash counts as free.
fn of_volume(view: &View<'_>) -> Ruling<pb::StatfsReply> {
    let usage = read::usage(view.kv, view.volume)?;
    let limited = Space {
        bytes: if usage.capacity_bytes == 0 { 0 } else { usage.used_bytes },
        inodes: if usage.inodes_max == 0 { 0 } else { usage.used_inodes },
    };
    let in_trash = trash_space::reclaimable(view.kv, view.volume, limited)?;
    Ok(pb::StatfsReply {
        capacity_bytes: usage.capacity_bytes,
        used_bytes: usage.used_bytes - in_trash.bytes,
        inodes_max: usage.inodes_max,
        used_inodes: usage.used_inodes - in_trash.inodes,
        ..Default::default()
    })
}

/// The numbers of the quotas that would count a new file of the caller there. Root gets only that of the directory:
/// monitoring asks as root, and so do clients for the room that all their users share.
fn quotas_for(creds: &pb::Creds, inode: &Inode) -> Vec<u64> {
    if creds.uid == 0 {
        return vec![inode.quota];
    }
    let inherits_group = inode.is_dir() && inode.mode & S_ISGID != 0;
    let gid = if inherits_group { inode.gid } else { creds.gid };
    vec![inode.quota, Account::User(creds.uid).number(), Account::Group(gid).number()]
}

/// How large a file may become by the quotas of its user and group. None: they set no limit.
fn size_max(view: &View<'_>, file: &Inode) -> Ruling<Option<u64>> {
    let mut free = Vec::new();
    for number in account::numbers_of(file) {
        let quota = read::quota(view.kv, view.volume, number)?;
        free.extend((quota.capacity_bytes != 0).then(|| quota.capacity_bytes.saturating_sub(quota.used_bytes)));
    }
    Ok(free.into_iter().min().map(|free| file.size.saturating_add(free)))
}

/// What a limit leaves. 0 is no limit.
fn room(limit: u64, used: u64) -> u64 {
    if limit == 0 { u64::MAX } else { limit.saturating_sub(used) }
}
