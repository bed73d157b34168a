//! The space that the trash takes of a volume's limits. It counts as free, so removing a file always makes room. When
//! new files use that room, the volume exceeds its limit, and the leader evicts entries of the trash. It also
//! evicts while the trash exceeds its own limit.
//!
//! `Inode.size` of an hour directory is the sum of the sizes of its files. It lacks files that were removed below
//! feature level 5 or loaded from a dump. Their bytes count as used until they expire.

use super::trash;
use crate::apply::context::Context;
use crate::store::inode_record::Inode;
use crate::store::records::{Settings, Usage};
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use std::ops::ControlFlow;

/// Hour directories that one sum reads at most: those of a year.
const HOURS_MAX: usize = 366 * 24;

/// An amount of the two things that a volume limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Space {
    pub bytes: u64,
    pub inodes: u64,
}

impl Space {
    pub const NONE: Space = Space { bytes: 0, inodes: 0 };

    /// By how much a volume exceeds its limits.
    pub(crate) fn over_limits(usage: &Usage) -> Space {
        let excess = |used: u64, limit: u64| if limit == 0 { 0 } else { used.saturating_sub(limit) };
        Space {
            bytes: excess(usage.used_bytes, usage.capacity_bytes),
            inodes: excess(usage.used_inodes, usage.inodes_max),
        }
    }
}

/// How much of `wanted` the eviction of the whole trash would free.
pub(crate) fn reclaimable(view: &dyn KvRead, volume: u32, wanted: Space) -> Result<Space, StoreError> {
    let mut found = Space::NONE;
    if wanted == Space::NONE || !Feature::TrashEviction.is_at(read::level(view)?) {
        return Ok(found);
    }
    let mut hours_count = 0;
    read::scan(view, &keys::inode(volume, trash::hour_ino(0)), &keys::inode(volume, trash::INO_END), |key, value| {
        let hour = Inode::from_stored(keys::parse_number(key)?, value)?;
        found.bytes = found.bytes.saturating_add(hour.size).min(wanted.bytes);
        found.inodes = found.inodes.saturating_add(hour.entries).min(wanted.inodes);
        hours_count += 1;
        let is_done = found == wanted || hours_count == HOURS_MAX;
        Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(found)
}

/// Whether the trash can free all of `wanted`. A mount that works ahead does not know the trash, and asks the cluster.
pub(in crate::apply) fn can_free(view: &dyn KvRead, cx: &Context<'_>, wanted: Space) -> Result<bool, StoreError> {
    Ok(wanted == Space::NONE || (!cx.rehearses() && reclaimable(view, cx.volume, wanted)? == wanted))
}

/// How much must be evicted. A limit that the files outside of the trash exceed by themselves evicts nothing, so a
/// mistyped `config --capacity` does not destroy the trash.
pub(crate) fn to_evict(view: &dyn KvRead, volume: u32) -> Result<Space, StoreError> {
    let excess = Space::over_limits(&read::usage(view, volume)?);
    let found = reclaimable(view, volume, excess)?;
    let for_capacity = if found.bytes == excess.bytes { excess.bytes } else { 0 };
    Ok(Space {
        bytes: for_capacity.max(over_own_limit(view, volume)?),
        inodes: if found.inodes == excess.inodes { excess.inodes } else { 0 },
    })
}

/// By how many bytes the trash exceeds its own limit.
fn over_own_limit(view: &dyn KvRead, volume: u32) -> Result<u64, StoreError> {
    // The first step of a volume's removal deletes its settings.
    let settings = read::record::<Settings>(view, &keys::settings(volume))?;
    let limit = settings.map_or(0, |settings| settings.0.trash_bytes_max);
    if limit == 0 {
        return Ok(0);
    }
    let all = reclaimable(view, volume, Space { bytes: u64::MAX, inodes: 0 })?;
    Ok(all.bytes.saturating_sub(limit))
}

/// Whether the leader should evict something.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn needs_eviction(view: &dyn KvRead, volume: u32) -> Result<bool, StoreError> {
    Ok(to_evict(view, volume)? != Space::NONE && !trash::oldest(view, volume, trash::INO_END, 1)?.is_empty())
}

/// Whether this directory keeps the sum of the sizes of its files.
pub(in crate::apply) fn has_sum(cx: &Context<'_>, dir: u64) -> bool {
    trash::is_hour(dir) && cx.supports(Feature::TrashEviction) && !cx.rehearses()
}

/// Counts the new size of a file if it is in the trash. Programs can write to a removed file that they have open.
pub(in crate::apply) fn count_size(
    txn: &mut Txn<'_>,
    cx: &Context<'_>,
    file: &Inode,
    new_size: u64,
) -> Result<(), StoreError> {
    if has_sum(cx, file.parent)
        && let Some(mut hour) = read::inode(txn, cx.volume, file.parent)?
    {
        hour.size = hour.size.saturating_add(new_size).saturating_sub(file.size);
        txn.put(&keys::inode(cx.volume, hour.ino), &hour);
    }
    Ok(())
}

#[cfg(test)]
#[path = "trash_space_test.rs"]
mod tests;
