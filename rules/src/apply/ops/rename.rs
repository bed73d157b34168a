//! Rename: moves a name in one step, also onto an existing one, or exchanges two names. POSIX: rename(2), renameat2(2).
//! The order of the checks is Linux's.

use crate::apply::attributes::{flags, inode};
use crate::apply::changes;
use crate::apply::context::{Context, Ruling};
use crate::apply::quotas::quota;
use crate::apply::tree::dir::{self, NewInode};
use crate::apply::tree::{home, removal, trash};
use crate::store::inode_record::Inode;
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::{FsErrno, Name, pb};

pub const NOREPLACE: u32 = 1;
const EXCHANGE: u32 = 2;
const WHITEOUT: u32 = 4;

/// One end of a rename: a name in a directory.
struct Place {
    dir: Inode,
    name: Name,
}

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::RenameOp) -> Ruling<pb::RemovedReply> {
    let has = |flag: u32| op.flags & flag != 0;
    if op.flags & !(NOREPLACE | EXCHANGE | WHITEOUT) != 0 || (has(EXCHANGE) && op.flags != EXCHANGE) {
        return Err(FsErrno::Inval.into());
    }
    if has(WHITEOUT) && !cx.may_make_whiteouts() {
        return Err(FsErrno::Perm.into());
    }
    let (name, new_name) = (dir::name(&op.name)?, dir::name(&op.new_name)?);
    let from = Place { dir: dir::load(txn, cx, op.parent)?, name };
    let to = Place { dir: dir::load(txn, cx, op.new_parent)?, name: new_name };
    let moved = dir::find_inode(txn, cx, &from.dir, &from.name)?;
    let target = match dir::find(txn, cx, &to.dir, &to.name)? {
        Some(_) if has(NOREPLACE) => return Err(FsErrno::Exist.into()),
        None if has(EXCHANGE) => return Err(FsErrno::NoEnt.into()),
        Some(dentry) => Some(read::named_inode(txn, cx.volume, dentry.ino)?),
        None => None,
    };
    if let Some(condition) = &op.condition {
        dir::check_expected(cx, condition.source, Some(&moved))?;
        dir::check_expected(cx, condition.target, target.as_ref())?;
    }
    check_trash(&from, &moved, &to, target.as_ref(), has(EXCHANGE) || has(WHITEOUT))?;
    check_loops(txn, cx, has(EXCHANGE), &from, &moved, &to, target.as_ref())?;
    quota::check_move(txn, cx, &moved, &from.dir, &to.dir)?;
    match target {
        // If both names belong to one inode, rename(2) does nothing and succeeds.
        Some(target) if target.ino == moved.ino => Ok(pb::RemovedReply::default()),
        Some(target) if has(EXCHANGE) => {
            quota::check_move(txn, cx, &target, &to.dir, &from.dir)?;
            check_exchange(cx, &from, &moved, &to, &target)?;
            exchange(txn, cx, from, moved, to, target)?;
            Ok(pb::RemovedReply::default())
        }
        target => {
            if has(WHITEOUT) {
                quota::check_inode(txn, cx, &read::usage(txn, cx.volume)?, &from.dir)?;
            }
            check_move(cx, &from, &moved, &to, target.as_ref())?;
            move_entry(txn, cx, from, moved, to, target, has(WHITEOUT))
        }
    }
}

/// Only removals put something into the trash, and only a plain rename takes it out. `leaves_something`: the rename
/// leaves an inode at its old place.
fn check_trash(from: &Place, moved: &Inode, to: &Place, target: Option<&Inode>, leaves_something: bool) -> Ruling<()> {
    trash::check_changes(moved.ino)?;
    target.map_or(Ok(()), |target| trash::check_changes(target.ino))?;
    trash::check_adds_to(&to.dir)?;
    if leaves_something { trash::check_adds_to(&from.dir) } else { Ok(()) }
}

/// A directory cannot move into itself or below itself.
fn check_loops(
    txn: &Txn<'_>,
    cx: &Context<'_>,
    exchanges: bool,
    from: &Place,
    moved: &Inode,
    to: &Place,
    target: Option<&Inode>,
) -> Ruling<()> {
    if from.dir.ino == to.dir.ino {
        return Ok(());
    }
    if moved.is_dir() && dir::is_above(txn, cx, moved.ino, &to.dir)? {
        return Err(FsErrno::Inval.into());
    }
    if let Some(target) = target
        && target.is_dir()
        && dir::is_above(txn, cx, target.ino, &from.dir)?
    {
        return Err(if exchanges { FsErrno::Inval } else { FsErrno::NotEmpty }.into());
    }
    Ok(())
}

fn check_move(cx: &Context<'_>, from: &Place, moved: &Inode, to: &Place, target: Option<&Inode>) -> Ruling<()> {
    dir::check_sticky(cx, &from.dir, moved)?;
    flags::check_grows(&to.dir)?;
    let Some(target) = target else {
        return if from.dir.ino == to.dir.ino { Ok(()) } else { dir::check_subdir_room(&to.dir, moved.kind) };
    };
    dir::check_sticky(cx, &to.dir, target)?;
    match (moved.is_dir(), target.is_dir()) {
        (true, false) => Err(FsErrno::NotDir.into()),
        (false, true) => Err(FsErrno::IsDir.into()),
        (true, true) if target.entries > 0 => Err(FsErrno::NotEmpty.into()),
        _ => Ok(()),
    }
}

fn check_exchange(cx: &Context<'_>, from: &Place, moved: &Inode, to: &Place, target: &Inode) -> Ruling<()> {
    dir::check_sticky(cx, &from.dir, moved)?;
    dir::check_sticky(cx, &to.dir, target)?;
    if moved.is_dir() != target.is_dir() && from.dir.ino != to.dir.ino {
        let gains = if moved.is_dir() { &to.dir } else { &from.dir };
        dir::check_subdir_room(gains, pb::FileKind::Directory)?;
    }
    Ok(())
}

fn move_entry(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    mut from: Place,
    moved: Inode,
    mut to: Place,
    target: Option<Inode>,
    leaves_whiteout: bool,
) -> Ruling<pb::RemovedReply> {
    let from_ino = from.dir.ino;
    dir::remove_entry(txn, cx, &mut from.dir, &from.name, &moved);
    if to.dir.ino == from.dir.ino {
        to.dir = from.dir;
    }
    match &target {
        Some(target) => dir::replace_entry(txn, cx, &mut to.dir, &to.name, target, &moved),
        None => dir::add_entry(txn, cx, &mut to.dir, &to.name, &moved),
    }
    let moved = arrive(txn, cx, moved, from_ino, &to.dir)?;
    changes::renamed(txn, cx.volume, [(from_ino, from.name.as_bytes()), (to.dir.ino, to.name.as_bytes())], &moved)?;
    if leaves_whiteout {
        let dir = if to.dir.ino == from.dir.ino { &mut to.dir } else { &mut from.dir };
        // Character device 0:0: "there is nothing of this name", for union filesystems (renameat2(2)).
        let whiteout = NewInode { kind: pb::FileKind::Char, mode: 0, umask: 0 };
        dir::add_new(txn, cx, dir, &from.name, whiteout, |_, _| {})?;
    }
    let mut attrs = vec![to.dir.to_attr(), moved.to_attr()];
    if to.dir.ino != from_ino {
        attrs.push(from.dir.to_attr());
    }
    let Some(target) = target else { return Ok(pb::RemovedReply { attrs, ..pb::RemovedReply::default() }) };
    let orphaned = removal::lose_name(txn, cx, to.dir.ino, &to.name, target, removal::Cause::Replaced)?;
    Ok(pb::RemovedReply { ino: target.ino, orphaned, attrs })
}

fn exchange(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    mut from: Place,
    moved: Inode,
    mut to: Place,
    target: Inode,
) -> Result<(), StoreError> {
    let from_ino = from.dir.ino;
    dir::replace_entry(txn, cx, &mut from.dir, &from.name, &moved, &target);
    if to.dir.ino == from.dir.ino {
        to.dir = from.dir;
    }
    dir::replace_entry(txn, cx, &mut to.dir, &to.name, &target, &moved);
    arrive(txn, cx, moved, from_ino, &to.dir)?;
    arrive(txn, cx, target, to.dir.ino, &from.dir)?;
    for (place, inode) in [(&to, &moved), (&from, &target)] {
        let at = (place.dir.ino, place.name.as_bytes());
        changes::of_name(txn, cx.volume, at, pb::ChangeKind::Created, true, inode)?;
    }
    Ok(())
}

/// Updates the home, quota and ctime of an inode that was moved.
fn arrive(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    mut moved: Inode,
    from: u64,
    to: &Inode,
) -> Result<Inode, StoreError> {
    cx.changed_link_group(&moved);
    home::change(txn, cx.volume, &mut moved, from, to.ino)?;
    if from != to.ino {
        quota::follow(txn, cx.volume, &mut moved, to)?;
    }
    moved.ctime = cx.now;
    cx.changed_inode(&moved);
    txn.put(&keys::inode(cx.volume, moved.ino), &moved);
    debug_assert!(!moved.is_orphan() && moved.kind != pb::FileKind::Unspecified && inode::MODE_BITS >= moved.mode);
    Ok(moved)
}

#[cfg(test)]
#[path = "rename_test.rs"]
mod tests;
