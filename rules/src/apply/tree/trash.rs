//! The trash: keeps removed files for some days, in volumes that ask for it.
//!
//! `/.trash` is a hidden directory: the root has no entry for it, so listings and counts do not show it, but a lookup
//! of the name finds it. It has a directory for each hour in which something was removed, `2026-11-22-02` (UTC). An
//! entry there is called `<inode of the former directory>-<inode>-<former name>`. It is an inode like any other: it
//! counts in usage and quota, and a rename restores it.
//!
//! - The inode numbers of the trash's own directories are reserved and contain the hour. So the number alone identifies
//!   them, and the oldest hour has the first key.
//! - They belong to root with mode 0700, and nobody can change that. Removed files may have been protected only by the
//!   mode of their former directory. So only root can restore files, as with a backup.
//! - A removed directory is empty and takes no new names while it is in the trash (ENOENT, as POSIX demands of removed
//!   directories).
//! - Only the removal of a file's last name moves the file to the trash. Other names leave a note (trash_notes.rs).
//! - Directories, symbolic links and devices are kept too. Without them the numbers in the names would lead nowhere,
//!   and nobody could restore a removed tree.
//! - While the nodes are low on disk space (`tight`), the trash takes nothing: users then remove files to make room.
//!   When the volume is full, older entries are evicted (trash_space.rs).
//!
//! Programs must not notice that a removed file has a name here. So the client shows the link count 0 for an inode
//! whose parent is an hour directory (client/vfs/src/attributes/trash.rs). From feature level 3 on, a link to it is
//! refused, unless root has come by its name in the trash.

use crate::apply::context::Ruling;
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::records::{Dentry, Stamp};
use crate::store::{KvRead, StoreError, keys, read};
use bytes::Bytes;
use holdfast_proto::{FsErrno, Name, ROOT_INO, TRASH_INO, date, limits};
use std::ops::ControlFlow;

/// Name of the trash in the root directory.
pub const NAME: &[u8] = b".trash";
/// Mode of the trash and of its hour directories.
pub const MODE: u32 = 0o700;
const HOUR_SEC: i64 = 3600;
const DAY_SEC: i64 = 24 * HOUR_SEC;
/// Inode of hour 0, which began with 1970. There are 2^32 hours.
const HOUR_0_INO: u64 = TRASH_INO + 1;
pub(crate) const INO_END: u64 = HOUR_0_INO + (1 << 32);

/// Whether this is the inode of the trash, of one of its hour directories, or of the workshop of clones. Users
/// cannot change these directories, and nothing counts them.
pub fn is_own(ino: u64) -> bool {
    (TRASH_INO..=INO_END).contains(&ino)
}

pub(crate) fn is_hour(ino: u64) -> bool {
    (HOUR_0_INO..INO_END).contains(&ino)
}

/// Whether this directory was removed by a user and is in the trash.
pub fn holds(dir: &Inode) -> bool {
    is_own(dir.parent) && !is_own(dir.ino)
}

/// Whether an inode is gone, has no name, or is in the trash.
pub(crate) fn is_removed(view: &dyn KvRead, volume: u32, ino: u64) -> Result<bool, StoreError> {
    Ok(read::inode(view, volume, ino)?.is_none_or(|inode| inode.is_orphan() || holds(&inode)))
}

/// EPERM if `dir` belongs to the trash: only removals add names there.
pub(crate) fn check_adds_to(dir: &Inode) -> Ruling<()> {
    if is_own(dir.ino) { Err(FsErrno::Perm.into()) } else { Ok(()) }
}

/// EPERM if the inode belongs to the trash: its directories cannot be renamed or changed.
pub(crate) fn check_changes(ino: u64) -> Ruling<()> {
    if is_own(ino) { Err(FsErrno::Perm.into()) } else { Ok(()) }
}

/// EPERM for the trash itself. An hour directory can be removed when it is empty.
pub(crate) fn check_removes(ino: u64) -> Ruling<()> {
    if ino == TRASH_INO { Err(FsErrno::Perm.into()) } else { Ok(()) }
}

/// Looks up a name. It also finds the trash, for which the root has no entry.
pub fn dentry(view: &dyn KvRead, volume: u32, parent: u64, name: &[u8]) -> Result<Option<Dentry>, StoreError> {
    let found = read::dentry(view, volume, parent, name)?;
    if found.is_some() || parent != ROOT_INO || name != NAME {
        return Ok(found);
    }
    let trash = read::inode(view, volume, TRASH_INO)?;
    Ok(trash.map(|trash| Dentry { ino: TRASH_INO, kind: trash.kind }))
}

/// Inode of the hour directory for a removal at this time (seconds since 1970).
pub fn hour_ino(sec: i64) -> u64 {
    let hour = sec.div_euclid(HOUR_SEC).max(0);
    HOUR_0_INO + u64::from(u32::try_from(hour).unwrap_or(u32::MAX))
}

/// Name of an hour directory. None for any other inode.
pub(crate) fn hour_name(ino: u64) -> Option<String> {
    let hour = ino.checked_sub(HOUR_0_INO).filter(|_| is_hour(ino))?;
    let (year, month, day) = date::civil((hour / 24) as i64);
    Some(format!("{year:04}-{month:02}-{day:02}-{:02}", hour % 24))
}

/// The start of the oldest hour with entries, in seconds since 1970.
pub fn since(view: &dyn KvRead, volume: u32) -> Result<Option<i64>, StoreError> {
    let mut found = None;
    read::scan(view, &keys::dentries(volume, HOUR_0_INO), &keys::dentries(volume, INO_END), |key, _| {
        found = Some((keys::parse_dentry(key)?.parent - HOUR_0_INO) as i64 * HOUR_SEC);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// Inode of the first hour that is kept. Everything in earlier hours is older than `days`.
fn first_kept_ino(days: u32, now: Stamp) -> u64 {
    match days {
        0 => INO_END,
        days => hour_ino(now.sec.saturating_sub(i64::from(days) * DAY_SEC)),
    }
}

/// A name for an entry in the trash.
pub(crate) fn stored_name(bytes: Vec<u8>) -> Result<Name, StoreError> {
    let damaged = |_| StoreError::Damaged { what: "name", detail: "cannot be kept in the trash".to_owned() };
    Name::new(bytes.into()).map_err(damaged)
}

/// The entries whose time in the trash is over: directory and name, oldest hour first, at most `max`. An hour directory
/// comes after its entries. Entries that cannot be removed are damage: they are left to fsck, so that the caller does
/// not try them for ever.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn due(view: &dyn KvRead, volume: u32, now: Stamp, max: usize) -> Result<Vec<(u64, Name)>, StoreError> {
    if !read::inode(view, volume, TRASH_INO)?.is_some_and(|trash| trash.is_dir()) {
        return Ok(Vec::new());
    }
    let end = first_kept_ino(read::usage(view, volume)?.trash_days, now);
    oldest(view, volume, end, max)
}

/// The same for all entries of the hours whose inode number is below `end`.
pub(in crate::apply) fn oldest(
    view: &dyn KvRead,
    volume: u32,
    end: u64,
    max: usize,
) -> Result<Vec<(u64, Name)>, StoreError> {
    let mut hours = Vec::new();
    read::scan(view, &keys::inode(volume, HOUR_0_INO), &keys::inode(volume, end), |key, _| {
        hours.push(keys::parse_number(key)?);
        Ok(if hours.len() < limits::BACKGROUND_BATCH_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    let mut found = Vec::new();
    for hour in hours {
        let all = names_due(view, volume, hour, &mut found, max)?;
        if found.len() >= max {
            break;
        }
        let Some(name) = hour_name(hour) else { continue };
        if all && read::dentry(view, volume, TRASH_INO, name.as_bytes())?.is_some() {
            found.push((TRASH_INO, stored_name(name.into_bytes())?));
        }
    }
    Ok(found)
}

/// Adds the entries of one hour. True if the hour has no others.
fn names_due(
    view: &dyn KvRead,
    volume: u32,
    hour: u64,
    found: &mut Vec<(u64, Name)>,
    max: usize,
) -> Result<bool, StoreError> {
    let (prefix, mut all) = (keys::dentries(volume, hour), true);
    read::scan(view, &prefix, &prefix.end(), |key, value| {
        if found.len() >= max {
            all = false;
            return Ok(ControlFlow::Break(()));
        }
        let name = Name::new(Bytes::copy_from_slice(keys::parse_dentry(key)?.name));
        let inode = read::inode(view, volume, Dentry::decode(value)?.ino)?;
        match (name, inode) {
            (Ok(name), Some(inode)) if !inode.is_dir() || inode.entries == 0 => found.push((hour, name)),
            _ => all = false,
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(all)
}

#[cfg(test)]
#[path = "trash_test.rs"]
mod tests;
