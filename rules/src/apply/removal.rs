//! Removes names. An inode that loses its last name goes to the trash, if the volume has one with room. Otherwise it
//! becomes an orphan.

use super::context::{Context, Ruling};
use super::{dir, home, inode, orphan, quota, trash};
use crate::store::inode_record::Inode;
use crate::store::records::Usage;
use crate::store::{StoreError, keys, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::{FsErrno, Name, TRASH_INO, limits};

/// unlink(2) and rmdir(2): removes the entry, then decides what its inode becomes. `check` refuses inodes of the wrong
/// kind.
pub fn remove(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    (parent, bytes): (u64, &Bytes),
    check: impl FnOnce(&Inode) -> Result<(), FsErrno>,
) -> Ruling<pb::RemovedReply> {
    let name = dir::name(bytes)?;
    let mut dir = dir::load(txn, cx, parent)?;
    let victim = dir::find_inode(txn, cx, &dir, &name)?;
    dir::check_sticky(cx, &dir, &victim)?;
    trash::check_removes(victim.ino)?;
    check(&victim)?;
    dir::remove_entry(txn, cx, &mut dir, &name, &victim);
    let orphaned = lose_name(txn, cx, (parent, &name), victim)?;
    Ok(pb::RemovedReply { ino: victim.ino, orphaned, attrs: vec![dir.to_attr()] })
}

/// Decides what an inode becomes whose entry `name` in `parent` is gone already. True where it became an orphan.
pub fn lose_name(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    (parent, name): (u64, &Name),
    mut victim: Inode,
) -> Result<bool, StoreError> {
    if trash::is_own(victim.ino) {
        // An empty hour directory. Usage does not count it, and a later removal may make it again under the same
        // number.
        txn.delete(&keys::inode(cx.volume, victim.ino));
        cx.changed_inode(&victim);
        return Ok(false);
    }
    let is_last = victim.is_dir() || victim.nlink <= 1;
    if !is_last {
        home::lose(txn, cx.volume, &mut victim, parent)?;
    }
    if !is_last || trash::is_own(parent) || !has_trash(cx, &read::usage(txn, cx.volume)?) {
        return orphan::lose_name(txn, cx, victim);
    }
    if cx.rehearses() {
        put_into(txn, cx, trash::hour_ino(cx.now.sec), victim)?;
        return Ok(false);
    }
    match read::inode(txn, cx.volume, TRASH_INO)? {
        Some(trash) => move_to_trash(txn, cx, trash, (parent, name), victim)?,
        // The state is damaged. fsck reports it where something is in the trash.
        None => return orphan::lose_name(txn, cx, victim),
    }
    Ok(false)
}

fn has_trash(cx: &Context<'_>, usage: &Usage) -> bool {
    usage.trash_days > 0 && !cx.tight && !quota::is_nearly_full(usage)
}

fn move_to_trash(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    mut trash: Inode,
    (parent, name): (u64, &Name),
    victim: Inode,
) -> Result<(), StoreError> {
    let ino = trash::hour_ino(cx.now.sec);
    let mut hour = match read::inode(txn, cx.volume, ino)? {
        Some(hour) => hour,
        None => {
            let hour = inode::blank(cx, ino, (FileKind::Directory, trash::MODE), (0, 0), TRASH_INO);
            let name = trash::stored_name(trash::hour_name(ino).unwrap_or_default().into_bytes())?;
            dir::add_entry(txn, cx, &mut trash, &name, &hour);
            hour
        }
    };
    let mut kept_name = format!("{parent}-{}-", victim.ino).into_bytes();
    kept_name.extend_from_slice(name.as_bytes());
    // The inode's number makes the name unique, and it comes first: no truncation makes two names equal.
    kept_name.truncate(limits::NAME_BYTES_MAX);
    let victim = put_into(txn, cx, hour.ino, victim)?;
    dir::add_entry(txn, cx, &mut hour, &trash::stored_name(kept_name)?, &victim);
    Ok(())
}

/// Makes an inode part of an hour of the trash. The caller adds its entry there, except on a mount that works ahead: it
/// knows nothing of the trash.
fn put_into(txn: &mut Txn<'_>, cx: &mut Context<'_>, hour: u64, mut victim: Inode) -> Result<Inode, StoreError> {
    victim.ctime = cx.now;
    quota::leave(txn, cx.volume, &mut victim)?;
    if !victim.is_dir() {
        victim.entries = victim.parent;
    }
    victim.parent = hour;
    inode::save(txn, cx, &victim);
    Ok(victim)
}
