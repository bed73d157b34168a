//! The workshop: a directory without a name, for clones that are under way. Everything else in it is litter that the
//! leader sweeps: clones that were given up, and removed snapshots. It exists only while it has entries, each of which
//! is named by the number of its inode.

use crate::apply::attributes::inode;
use crate::apply::context::{Context, Ruling};
use crate::apply::tree::{home, trash};
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::keys::{self, Key};
use crate::store::records::{Dentry, Stamp};
use crate::store::{KvRead, StoreError, read, txn::Txn};
use holdfast_proto::account::Owners;
use holdfast_proto::limits::CLONES_MAX;
use holdfast_proto::pb::{FileKind, mutation::Op};
use holdfast_proto::places::places;
use holdfast_proto::{FsErrno, ROOT_INO};
use std::ops::ControlFlow;

/// The number after the trash's last hour.
pub const INO: u64 = trash::INO_END;

/// The key of an inode's entry.
pub(crate) fn key_of(volume: u32, ino: u64) -> Key {
    keys::dentry(volume, INO, ino.to_string().as_bytes())
}

/// Gives an inode its only name, in the workshop, and saves it.
pub(crate) fn put(txn: &mut Txn<'_>, cx: &Context<'_>, top: Inode) -> Result<(), StoreError> {
    let new = || inode::blank(cx, INO, FileKind::Directory, trash::MODE, Owners::ROOT, ROOT_INO);
    let mut workshop = read::inode(txn, cx.volume, INO)?.unwrap_or_else(new);
    workshop.entries += 1;
    workshop.nlink += u32::from(top.is_dir());
    txn.put(&keys::inode(cx.volume, INO), &workshop);
    txn.put(&keys::inode(cx.volume, top.ino), &Inode { parent: INO, ..top });
    txn.put(&key_of(cx.volume, top.ino), &Dentry { ino: top.ino, kind: top.kind });
    Ok(())
}

/// Removes an entry from the workshop, or from a directory in it. The caller settles what its inode becomes.
pub(crate) fn take(txn: &mut Txn<'_>, volume: u32, entry: &Key, kind: FileKind) -> Result<(), StoreError> {
    txn.delete(entry);
    let Some(mut dir) = read::inode(txn, volume, keys::parse_dentry(entry)?.parent)? else { return Ok(()) };
    dir.entries = dir.entries.saturating_sub(1);
    dir.nlink = dir.nlink.saturating_sub(u32::from(kind == FileKind::Directory));
    match (dir.ino, dir.entries) {
        (INO, 0) => txn.delete(&keys::inode(volume, INO)),
        _ => txn.put(&keys::inode(volume, dir.ino), &dir),
    }
    Ok(())
}

/// ESTALE for an operation that names a part of an unfinished clone by its number.
pub(crate) fn check_outside(view: &dyn KvRead, volume: u32, op: &Op) -> Ruling<()> {
    let jobs = read::clones(view, volume)?;
    for (ino, _) in places(op) {
        let is_new = jobs.iter().any(|job| job.id <= ino);
        if jobs.iter().any(|job| job.id == ino) || (is_new && home::is_below(view, volume, ino, INO)?) {
            return Err(FsErrno::Stale.into());
        }
    }
    Ok(())
}

/// The first entries of a directory.
pub(crate) fn entries(view: &dyn KvRead, volume: u32, dir: u64, max: usize) -> Result<Vec<(Key, Dentry)>, StoreError> {
    let (prefix, mut found) = (keys::dentries(volume, dir), Vec::new());
    read::scan(view, &prefix, &prefix.end(), |key, value| {
        found.push((Key::from_stored(key), Dentry::decode(value)?));
        Ok(if found.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}

/// About `max` entries of the workshop that belong to no clone under way.
pub(crate) fn litter(view: &dyn KvRead, volume: u32, max: usize) -> Result<Vec<(Key, Dentry)>, StoreError> {
    let (jobs, mut found) = (read::clones(view, volume)?, entries(view, volume, INO, max + CLONES_MAX)?);
    found.retain(|(_, entry)| jobs.iter().all(|job| job.id != entry.ino));
    Ok(found)
}

/// Whether `SweepOp` has something to do.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub(crate) fn needs_sweeping(view: &dyn KvRead, volume: u32, now: Stamp) -> Result<bool, StoreError> {
    Ok(!super::abandoned(view, volume, now)?.is_empty()
        || !litter(view, volume, 1)?.is_empty()
        || super::notes::need_sweeping(view, volume)?)
}
