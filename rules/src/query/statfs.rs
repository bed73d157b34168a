//! Statfs: usage and limits of the volume, or of the quota that counts an inode if that has less room
//! (apply/quotas/quota.rs).

use super::View;
use crate::apply::context::Ruling;
use crate::apply::quotas::account;
use crate::store::inode_record::Inode;
use crate::store::read;
use holdfast_proto::pb;

pub fn answer(view: &View<'_>, query: &pb::StatfsQuery) -> Ruling<pb::StatfsReply> {
    let usage = read::usage(view.kv, view.volume)?;
    // An inode that is gone counts nowhere.
    let inode = read::inode(view.kv, view.volume, query.ino)?;
    let counts_in = inode.map_or(0, |inode| inode.quota);
    let quota = read::quota(view.kv, view.volume, counts_in)?;
    let (capacity_bytes, used_bytes) =
        scarcer((usage.capacity_bytes, usage.used_bytes), (quota.capacity_bytes, quota.used_bytes));
    let (inodes_max, used_inodes) =
        scarcer((usage.inodes_max, usage.used_inodes), (quota.inodes_max, quota.used_inodes));
    let size_max = inode.map_or(Ok(None), |inode| size_max(view, &inode))?;
    let size = size_max.and(inode).map(|inode| inode.size);
    Ok(pb::StatfsReply { capacity_bytes, used_bytes, inodes_max, used_inodes, size_max, size })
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

/// Of two limits, each with its usage, the one that leaves less room. 0 is no limit.
fn scarcer(volume: (u64, u64), quota: (u64, u64)) -> (u64, u64) {
    let room = |(limit, used): (u64, u64)| if limit == 0 { u64::MAX } else { limit.saturating_sub(used) };
    if room(quota) < room(volume) { quota } else { volume }
}
