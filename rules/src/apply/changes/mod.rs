//! What operations tell the change log of their volume. Each change has the paths of its moment. The NAMED keys lead
//! from an inode to them. Without a log, every function here returns at once.
//!
//! The changes are replicated state, so every leader has the same ones with the same numbers.
//! - With the paths of its moment, a consumer needs no table of inodes, and a grant can be checked for the place where
//!   the change happened. The leader builds the NAMED keys in bounded steps (`TendChangesOp`), which also trim the log.
//! - A cursor is a number and the time of that change. A restored volume may reach the same number again, but not at
//!   the same time. A change that the log cannot describe, such as a repair, makes the log begin anew.
//! - The cluster sees no close, so the client sends `FinishOp` after the last commit of a file. No program waits for
//!   it. `FUSE_RELEASE` waits for that mutation, but for no later one: waiting releases take the kernel's places for
//!   background requests, which reads need.
//! - A reported change is visible on every mount, because the query of the log waits for the recall of leases.
//! - A reply has paths from the client's root. A file that is moved into the client's grant is reported as created, and
//!   one that is moved out as removed.
//!
//! There is no inotify, because FUSE's notifications raise no such event. A helper could replay each change as a system
//! call that the mount recognises and ignores. But a replay that is not recognised, as after a hand-over, would be a
//! real removal.

#[cfg(test)]
mod changes_test;
pub(crate) mod log;

use super::tree::trash;
use crate::store::change_record::PendingChanges;
use crate::store::inode_record::Inode;
use crate::store::keys::{self, kind};
use crate::store::{StoreError, read, records, txn::Txn};
use holdfast_proto::ROOT_INO;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{CHANGE_NAMES_MAX, CHANGE_PATH_BYTES_MAX};
use holdfast_proto::pb::{self, ChangeKind, ChangedPath};
use std::ops::ControlFlow;

/// What one log entry may spend on paths. A unit is a name in a path that it records. Beyond it, changes are unknown.
const ENTRY_BUDGET: usize = 1 << 18;
/// The units for a name that must be read.
const READ_COST: usize = 16;

/// A directory, and a name in it.
type Place<'a> = (u64, &'a [u8]);

enum Path {
    Is(ChangedPath),
    /// In the trash, or in a clone that has no name yet.
    Hidden,
    /// Or the log entry has spent its budget.
    TooLong,
}

/// For a log entry that begins to change a volume with a log.
pub(super) fn begin(level: u32) -> PendingChanges {
    PendingChanges { budget: Feature::RequestBudgets.is_at(level).then_some(ENTRY_BUDGET), ..PendingChanges::default() }
}

/// False: the budget was spent before.
fn spend(txn: &mut Txn<'_>, units: usize) -> bool {
    let Some(left) = txn.pending.as_mut().and_then(|pending| pending.budget.as_mut()) else { return true };
    std::mem::replace(left, left.saturating_sub(units)) > 0
}

/// An entry was added.
pub fn index(txn: &mut Txn<'_>, volume: u32, (dir, name): Place<'_>, ino: u64) {
    if txn.pending.is_some() && !trash::is_own(dir) {
        txn.put_bytes(&keys::named(volume, ino, dir, name), records::marker());
    }
}

/// An entry was removed.
pub(crate) fn unindex(txn: &mut Txn<'_>, volume: u32, (dir, name): Place<'_>, ino: u64) {
    let Some(pending) = txn.pending.as_mut().filter(|_| !trash::is_own(dir)) else { return };
    if pending.paths.contains_key(&ino) {
        pending.paths.clear();
    }
    txn.delete(&keys::named(volume, ino, dir, name));
}

/// An inode has got a name, or lost it. `whole`: with content that no change tells of.
pub fn of_name(
    txn: &mut Txn<'_>,
    volume: u32,
    place: Place<'_>,
    kind: ChangeKind,
    whole: bool,
    inode: &Inode,
) -> Result<(), StoreError> {
    if txn.pending.is_some() {
        let at = path_of(txn, volume, place, inode.ino)?;
        gather(txn, at, pb::Change { whole, ..change(kind, inode) });
    }
    Ok(())
}

/// What comes out of the trash is new.
pub fn renamed(txn: &mut Txn<'_>, volume: u32, [from, to]: [Place<'_>; 2], moved: &Inode) -> Result<(), StoreError> {
    if txn.pending.is_none() {
        return Ok(());
    }
    let at = path_of(txn, volume, to, moved.ino)?;
    match path_of(txn, volume, from, moved.ino)? {
        Path::Is(from) => gather(txn, at, pb::Change { from: Some(from), ..change(ChangeKind::Renamed, moved) }),
        Path::Hidden => gather(txn, at, pb::Change { whole: true, ..change(ChangeKind::Created, moved) }),
        Path::TooLong => gather(txn, Path::TooLong, pb::Change::default()),
    }
    Ok(())
}

/// A change of the inode itself, under each of its names.
pub fn of_inode(txn: &mut Txn<'_>, volume: u32, kind: ChangeKind, inode: &Inode) -> Result<(), StoreError> {
    if txn.pending.is_none() {
        return Ok(());
    }
    if inode.ino == ROOT_INO {
        gather(txn, Path::Is(ChangedPath::default()), change(kind, inode));
    }
    let count = if inode.is_dir() { 1 } else { CHANGE_NAMES_MAX.min(inode.nlink as usize) };
    let names = names_of(txn, volume, inode.ino, count)?;
    names.iter().try_for_each(|(dir, name)| of_name(txn, volume, (*dir, name), kind, false, inode))
}

fn change(kind: ChangeKind, inode: &Inode) -> pb::Change {
    let (kind, file_kind) = (kind.into(), inode.kind.into());
    pb::Change { kind, ino: inode.ino, file_kind, size: inode.charge_bytes(), ..pb::Change::default() }
}

fn gather(txn: &mut Txn<'_>, at: Path, change: pb::Change) {
    let change = match at {
        Path::Is(at) => pb::Change { at: Some(at), ..change },
        Path::Hidden => return,
        Path::TooLong => pb::Change { kind: ChangeKind::Unknown.into(), ..pb::Change::default() },
    };
    if let Some(pending) = &mut txn.pending {
        pending.changes.push(change);
    }
}

fn names_of(txn: &Txn<'_>, volume: u32, ino: u64, count: usize) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
    let (prefix, mut names) = (keys::numbered(volume, kind::NAMED, ino), Vec::new());
    read::scan(txn, &prefix, &prefix.end(), |key, _| {
        let (dir, name) = keys::parse_named(key)?;
        names.push((dir, name.to_vec()));
        Ok(if names.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(names)
}

fn joined(above: &ChangedPath, name: &[u8], ino: u64) -> ChangedPath {
    let slash = if above.path.is_empty() { &b""[..] } else { b"/" };
    ChangedPath { path: [&above.path[..], slash, name].concat().into(), inos: [&above.inos[..], &[ino]].concat() }
}

/// Remembers every directory on the way, so that `unindex` can tell whether a known path leads through one.
fn path_of(txn: &mut Txn<'_>, volume: u32, (dir, name): Place<'_>, ino: u64) -> Result<Path, StoreError> {
    let (mut at, mut way, mut bytes) = (dir, Vec::new(), name.len());
    let mut above = loop {
        match txn.pending.as_ref().and_then(|pending| pending.paths.get(&at)) {
            Some(known) => break known.clone(),
            None if at == ROOT_INO => break ChangedPath::default(),
            None if bytes > CHANGE_PATH_BYTES_MAX => return Ok(Path::TooLong),
            None => {}
        }
        if !spend(txn, READ_COST) {
            return Ok(Path::TooLong);
        }
        let Some((parent, name)) = names_of(txn, volume, at, 1)?.pop() else { return Ok(Path::Hidden) };
        bytes += 1 + name.len();
        way.push((std::mem::replace(&mut at, parent), name));
    };
    for (dir, name) in way.into_iter().rev() {
        above = joined(&above, &name, dir);
        txn.pending.iter_mut().for_each(|pending| drop(pending.paths.insert(dir, above.clone())));
    }
    if !spend(txn, above.inos.len()) {
        return Ok(Path::TooLong);
    }
    let found = joined(&above, name, ino);
    Ok(if found.path.len() > CHANGE_PATH_BYTES_MAX { Path::TooLong } else { Path::Is(found) })
}
