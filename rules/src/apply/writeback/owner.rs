//! Owners: a session may own directories. Then nobody else sees or changes anything in them, until the session has
//! returned them or they were taken from it. So its mount can work ahead of the cluster there
//! (apply/writeback/ahead.rs).
//!
//! - `Inode.owner` names the owner of a directory. It counts only while the session's OWNER record has the same id. So
//!   one write takes everything from a session, however much it owned.
//! - What a lease covers, an owner owns: the names in a directory, its attributes, and the files whose names are all in
//!   it.
//! - Another session's operation on such a directory is not done. The node asks the owner to return it, and tries
//!   again.

use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::outcome::{EVERY_DIR, Effects};
use crate::apply::quotas::account;
use crate::apply::tree::trash;
use crate::store::inode_record::Inode;
use crate::store::owner_record::{InoRange, Owner, Owners};
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::FsErrno;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::limits::QUOTAS_TOLD_MAX;
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_proto::places::places;

/// Inode numbers that are reserved at once. More than a mount can use while one request is under way.
const INOS_RESERVED: u64 = 8192;

/// The session that owns a directory.
pub fn of(view: &dyn KvRead, volume: u32, dir: u64) -> Result<Option<u64>, StoreError> {
    let owner = read::inode(view, volume, dir)?.map_or(0, |inode| inode.owner);
    if owner == 0 {
        return Ok(None);
    }
    let session = Owner::session_of(owner);
    Ok(read::owner(view, session)?.filter(|known| known.id == owner).map(|_| session))
}

/// The directory with which an inode is owned. 0: it is in several, or has no name.
pub fn home(inode: &Inode) -> u64 {
    match inode.is_dir() {
        _ if inode.is_orphan() => 0,
        true => inode.ino,
        false => inode.parent,
    }
}

/// Directories of others on which the result of an operation depends, each with its owner.
pub(in crate::apply) fn in_the_way(
    view: &dyn KvRead,
    cx: &Context<'_>,
    op: &Op,
) -> Result<Vec<(u64, u64)>, StoreError> {
    let mut dirs = cx.effects.dirs.clone();
    for (ino, name) in places(op) {
        let named = match name {
            Some(name) => {
                dirs.push(ino);
                read::dentry(view, cx.volume, ino, name)?.map_or(0, |dentry| dentry.ino)
            }
            None => ino,
        };
        dirs.push(read::inode(view, cx.volume, named)?.map_or(0, |inode| home(&inode)));
    }
    dirs.sort_unstable();
    dirs.dedup();
    of_others(view, cx.volume, cx.session, &dirs)
}

/// Those of the directories that another session owns, each with that session.
pub fn of_others(view: &dyn KvRead, volume: u32, session: u64, dirs: &[u64]) -> Result<Vec<(u64, u64)>, StoreError> {
    let mut found = Vec::new();
    for dir in dirs.iter().copied().filter(|dir| *dir != 0 && *dir != EVERY_DIR && !trash::is_own(*dir)) {
        if let Some(owner) = of(view, volume, dir)?.filter(|owner| *owner != session) {
            found.push((owner, dir));
        }
    }
    Ok(found)
}

/// The session's record. It begins with the first directory that the session wants.
pub(in crate::apply) fn begin(txn: &mut Txn<'_>, cx: &Context<'_>) -> Result<Owner, StoreError> {
    if let Some(known) = read::owner(txn, cx.session)? {
        return Ok(known);
    }
    let count = read::owners_count(txn)?;
    txn.put(&keys::owners(), &Owners(count + 1));
    Ok(Owner::new(cx.session, cx.log_index))
}

/// Reserves further inode numbers if some were used up, and saves the record. Also tells how full the volume and these
/// quotas are.
pub(in crate::apply) fn save(
    txn: &mut Txn<'_>,
    cx: &Context<'_>,
    mut owner: Owner,
    quotas: &[u64],
) -> Ruling<pb::Allowance> {
    let mut usage = read::usage(txn, cx.volume)?;
    if owner.inos.iter().any(InoRange::is_empty) {
        while owner.add(InoRange { first: usage.next_ino, end: usage.next_ino + INOS_RESERVED }) {
            usage.next_ino += INOS_RESERVED;
        }
        txn.put(&keys::usage(cx.volume), &usage);
    }
    txn.put(&keys::owner(cx.session), &owner);
    let usage = txn.get(&keys::usage(cx.volume))?.unwrap_or_default();
    let has_accounts = account::has_quotas(txn, cx.volume, 1)?;
    let mut allowance =
        pb::Allowance { inos: owner.reserved(), usage, tight: cx.tight, quotas: Vec::new(), has_accounts };
    for quota in quotas.iter().filter(|quota| **quota != 0).take(QUOTAS_TOLD_MAX) {
        let key = keys::quota(cx.volume, *quota);
        let value = txn.get(&key)?.unwrap_or_default();
        let key = Bytes::copy_from_slice(keys::without_volume(&key).unwrap_or_default());
        allowance.quotas.push(pb::StatePair { key, value });
    }
    Ok(allowance)
}

/// A session ends, and owns nothing any more.
pub(in crate::apply) fn end(txn: &mut Txn<'_>, effects: &mut Effects, session: u64) -> Result<(), StoreError> {
    if read::owner(txn, session)?.is_some() {
        txn.delete(&keys::owner(session));
        match read::owners_count(txn)? {
            0 | 1 => txn.delete(&keys::owners()),
            more => txn.put(&keys::owners(), &Owners(more - 1)),
        }
        effects.returned = true;
    }
    Ok(())
}

/// Takes everything from an owner, unless that has happened before.
pub(in crate::apply) fn seize(txn: &mut Txn<'_>, effects: &mut Effects, id: u64) -> Result<(), StoreError> {
    let session = Owner::session_of(id);
    if let Some(owner) = read::owner(txn, session)?.filter(|owner| owner.id == id) {
        txn.put(&keys::owner(session), &Owner { id: id + 1, ..owner });
        effects.returned = true;
    }
    Ok(())
}

/// The sessions that may own directories of a volume.
pub fn in_volume(view: &dyn KvRead, volume: u32) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    for id in read::last_numbers(view, &keys::all_owners())? {
        found.extend(read::session(view, id)?.filter(|session| session.volume == volume).map(|_| id));
    }
    Ok(found)
}

/// A repair may change any directory, so nobody can go on ahead of the cluster.
pub(in crate::apply) fn seize_all(txn: &mut Txn<'_>, effects: &mut Effects, volume: u32) -> Result<(), StoreError> {
    for session in in_volume(txn, volume)? {
        if let Some(owner) = read::owner(txn, session)? {
            seize(txn, effects, owner.id)?;
        }
    }
    Ok(())
}

/// The session's record, if nothing was taken from it since it was called `id`. ESTALE otherwise.
pub(in crate::apply) fn check(view: &dyn KvRead, cx: &Context<'_>, id: u64) -> Ruling<Owner> {
    let mut owner = read::owner(view, cx.session)?;
    if planted(Bug::BackFromDead) {
        owner.iter_mut().for_each(|owner| owner.id = id);
    }
    owner.filter(|owner| owner.id == id).ok_or(Stop::Refused(FsErrno::Stale))
}

#[cfg(test)]
#[path = "owner_test.rs"]
mod tests;
