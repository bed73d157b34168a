//! Untrash: takes removals back. No kernel sees these names, so the permissions are checked here.
//!
//! Invariant: a user gains nothing that she would not have had if she had renamed the file in place of removing it.
//!
//! From feature level 8 on, each entry of the trash has a *removal record* under its former directory: who has removed
//! it, when, and by which process. The record ends with the entry, and backups leave it out. A query lists the records
//! of some directories, so a search costs as much as the tree has lost, however large the trash is.
//!
//! The command chooses one removal among them. It marks the newest record that it leaves, so that a repeated command
//! stops there. One log entry takes back up to 256 names.

use super::{empty_trash, relink, rename};
use crate::apply::attributes::{acl, inode};
use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::tree::trash_notes::Entry;
use crate::apply::tree::{dir, trash};
use crate::store::inode_record::Inode;
use crate::store::records::Stamp;
use crate::store::{StoreError, read, removal_record, txn::Txn};
use bytes::Bytes;
use holdfast_proto::acl::{EXECUTE, WRITE};
use holdfast_proto::limits::MOVE_DEPTH_MAX;
use holdfast_proto::xattr::ACL_ACCESS;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use std::collections::BTreeSet;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::UntrashOp) -> Ruling<pb::UntrashReply> {
    for key in &op.left {
        if let Some(removal) = find_own(txn, cx, op, *key)? {
            removal_record::put(txn, cx.volume, pb::Removal { left_for: op.left_for, ..removal });
        }
    }
    let mut reached = BTreeSet::new();
    let mut errnos = Vec::new();
    for entry in op.entries.iter().take(cx.work.left().max(1)) {
        errnos.push(match put_back(txn, cx, op, entry, &mut reached) {
            Ok(()) => 0,
            Err(Stop::Refused(errno)) => errno.number(),
            Err(Stop::Failed(_)) => FsErrno::Io.number(),
            Err(damage @ Stop::Store(_)) => return Err(damage),
        });
        cx.work.spend(1);
        if cx.work.budget.is_spent() {
            break;
        }
    }
    Ok(pb::UntrashReply { errnos })
}

fn find_own(
    txn: &Txn<'_>,
    cx: &Context<'_>,
    op: &pb::UntrashOp,
    key: pb::RemovalKey,
) -> Result<Option<pb::Removal>, StoreError> {
    let found = removal_record::find(txn, cx.volume, key.dir, key.id)?;
    Ok(found.filter(|removal| removal_record::is_open_to(removal, cx.creds, op.of_all)))
}

/// `reached`: the directories that were found to lie below the top, on a path that the caller may search.
fn put_back(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    op: &pb::UntrashOp,
    entry: &pb::Returning,
    reached: &mut BTreeSet<u64>,
) -> Ruling<()> {
    let removal = find_own(txn, cx, op, entry.key.unwrap_or_default())?;
    let removal = removal.filter(|removal| removal.ino == entry.ino).ok_or(FsErrno::NoEnt)?;
    let parent = dir::load(txn, cx, entry.new_parent)?;
    check_access(txn, cx, &parent, WRITE | EXECUTE)?;
    if parent.ino == removal.dir {
        check_path(txn, cx, op.top, parent, reached)?;
    } else if (removal.dir, parent.ino) == (op.source, op.top) {
        check_access(txn, cx, &dir::load(txn, cx, removal.dir)?, WRITE | EXECUTE)?;
    } else {
        return Err(FsErrno::XDev.into());
    }
    if removal.id == removal.ino {
        move_back(txn, cx, &removal, entry)?;
    } else {
        link_again(txn, cx, op, &removal, entry)?;
    }
    if removal.note != 0 {
        let note = trash::stored_name(stored_name(&removal, Some(removal.note)))?;
        empty_trash::delete(txn, cx, removal.hour, &note)?;
    }
    if let Some(mtime) = removal.dir_mtime.filter(|_| entry.restores_mtime && parent.ino == removal.dir) {
        // The first removal has recorded the oldest time.
        let mtime = parent.mtime.min(Stamp::from(mtime));
        let parent = Inode { mtime, ..read::named_inode(txn, cx.volume, parent.ino)? };
        inode::save(txn, cx, &parent);
    }
    Ok(())
}

fn check_access(txn: &Txn<'_>, cx: &Context<'_>, dir: &Inode, wanted: u32) -> Ruling<()> {
    let may = acl::may_access(dir, cx.creds, wanted, || acl::load(txn, cx.volume, dir.ino, ACL_ACCESS))?;
    if may { Ok(()) } else { Err(FsErrno::Access.into()) }
}

/// EXDEV unless `dir` lies below `top`. EACCES unless the caller may search each directory on the way.
fn check_path(
    txn: &Txn<'_>,
    cx: &mut Context<'_>,
    top: u64,
    mut dir: Inode,
    reached: &mut BTreeSet<u64>,
) -> Ruling<()> {
    let mut passed = Vec::new();
    while !reached.contains(&dir.ino) {
        check_access(txn, cx, &dir, EXECUTE)?;
        passed.push(dir.ino);
        if dir.ino == top {
            break;
        }
        if dir.ino == ROOT_INO || passed.len() > MOVE_DEPTH_MAX {
            return Err(FsErrno::XDev.into());
        }
        cx.work.budget.spend(1);
        dir = read::named_inode(txn, cx.volume, dir.parent)?;
    }
    reached.extend(passed);
    Ok(())
}

/// The name in the hour's directory: of the inode itself, or of this note.
fn stored_name(removal: &pb::Removal, note: Option<u64>) -> Vec<u8> {
    Entry { parent: removal.dir, ino: removal.ino, note, name: &removal.name }.stored()
}

fn move_back(txn: &mut Txn<'_>, cx: &mut Context<'_>, removal: &pb::Removal, entry: &pb::Returning) -> Ruling<()> {
    let op = pb::RenameOp {
        parent: removal.hour,
        name: stored_name(removal, None).into(),
        new_parent: entry.new_parent,
        new_name: entry.new_name.clone(),
        flags: rename::NOREPLACE,
        condition: None,
    };
    rename::apply(txn, cx, &op).map(drop)
}

/// EPERM if another user's file has got other data since the removal. Its owner may have moved it to a private place.
fn link_again(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    op: &pb::UntrashOp,
    removal: &pb::Removal,
    entry: &pb::Returning,
) -> Ruling<()> {
    let file = read::inode(txn, cx.volume, removal.ino)?.ok_or(FsErrno::NoEnt)?;
    let may_have_all = file.uid == cx.creds.uid || (op.of_all && cx.is_root());
    if file.data_version != removal.data_version && !may_have_all {
        return Err(FsErrno::Perm.into());
    }
    // The last name of the file may have been removed too.
    let last = removal_record::find(txn, cx.volume, file.entries, file.ino)?;
    let relink = pb::RelinkOp {
        ino: file.ino,
        new_parent: entry.new_parent,
        new_name: entry.new_name.clone(),
        hour: last.as_ref().map_or(0, |last| last.hour),
        entry: last.map_or_else(Bytes::new, |last| stored_name(&last, None).into()),
    };
    relink::relink(txn, cx, &relink).map(drop)
}

#[cfg(test)]
#[path = "untrash_test.rs"]
mod tests;
