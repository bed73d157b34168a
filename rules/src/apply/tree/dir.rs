//! Directory entries. Each change of an entry also updates the directory's link count, entry count and times.
//!
//! Entries are keyed by a hash of their name, which is also the offset that `readdir` shows. So an offset stays valid
//! whatever is created, renamed or removed meanwhile, without state on the server and without a second key for each
//! entry. Entries with the same hash always go into the same reply.

use super::trash_notes::Entry;
use super::{trash, trash_space};
use crate::apply::attributes::inode::{self, S_ISVTX};
use crate::apply::attributes::{acl, flags, xattr};
use crate::apply::changes;
use crate::apply::clone::workshop;
use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::quotas::quota;
use crate::store::inode_record::Inode;
use crate::store::records::Dentry;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::{FsErrno, Name, ROOT_INO, limits};

pub fn name(bytes: &Bytes) -> Ruling<Name> {
    Ok(Name::new(bytes.clone())?)
}

/// Loads a directory. ESTALE if it is gone, ENOTDIR for anything else, ENOENT if it was removed and is only open or in
/// the trash.
pub fn load(view: &dyn KvRead, cx: &Context<'_>, ino: u64) -> Ruling<Inode> {
    let dir = inode::load(view, cx, ino)?;
    if !dir.is_dir() {
        return Err(FsErrno::NotDir.into());
    }
    if dir.is_orphan() || trash::holds(&dir) || ino == workshop::INO {
        return Err(FsErrno::NoEnt.into());
    }
    Ok(dir)
}

pub fn find(view: &dyn KvRead, cx: &Context<'_>, dir: &Inode, name: &Name) -> Result<Option<Dentry>, StoreError> {
    trash::dentry(view, cx.volume, dir.ino, name.as_bytes())
}

/// The inode of an entry. ENOENT where there is no such name.
pub(crate) fn find_inode(view: &dyn KvRead, cx: &Context<'_>, dir: &Inode, name: &Name) -> Ruling<Inode> {
    let dentry = find(view, cx, dir, name)?.ok_or(FsErrno::NoEnt)?;
    Ok(read::named_inode(view, cx.volume, dentry.ino)?)
}

/// ESTALE if a client expects a version of a file at a name, and `found` is something else.
pub(crate) fn check_expected(cx: &Context<'_>, expected: Option<pb::FileVersion>, found: Option<&Inode>) -> Ruling<()> {
    let found = found.map(|file| pb::FileVersion { ino: file.ino, data_version: file.data_version });
    let differs = expected.is_some() && expected != found;
    if differs && cx.supports_requested(Feature::ConditionalNames) { Err(FsErrno::Stale.into()) } else { Ok(()) }
}

/// EEXIST if the name exists, EPERM in the trash, EMLINK if the directory can take no further subdirectory.
pub fn check_free(view: &dyn KvRead, cx: &Context<'_>, dir: &Inode, name: &Name, kind: FileKind) -> Ruling<()> {
    if find(view, cx, dir, name)?.is_some() {
        return Err(FsErrno::Exist.into());
    }
    trash::check_adds_to(dir)?;
    flags::check_grows(dir)?;
    check_subdir_room(dir, kind)
}

pub(crate) fn check_subdir_room(dir: &Inode, kind: FileKind) -> Ruling<()> {
    if kind == FileKind::Directory && dir.nlink >= limits::NLINK_MAX {
        return Err(FsErrno::MLink.into());
    }
    Ok(())
}

/// In a sticky directory only root and the owners of the file and of the directory may remove a name (unlink(2),
/// EPERM). Nobody may if one of the two has a flag.
pub(crate) fn check_sticky(cx: &Context<'_>, dir: &Inode, victim: &Inode) -> Ruling<()> {
    flags::check_changes(dir).and(flags::check_changes(victim))?;
    let free = dir.mode & S_ISVTX == 0 || cx.is_root() || cx.creds.uid == victim.uid || cx.creds.uid == dir.uid;
    if free { Ok(()) } else { Err(FsErrno::Perm.into()) }
}

/// Whether `ino` is `dir` or one of its ancestors. ELOOP if `dir` is too deep to tell.
pub fn is_above(view: &dyn KvRead, cx: &Context<'_>, ino: u64, dir: &Inode) -> Ruling<bool> {
    let (mut at, mut parent) = (dir.ino, dir.parent);
    for _ in 0..cx.rules.move_depth_max {
        if at == ino {
            return Ok(true);
        }
        if at == ROOT_INO {
            return Ok(false);
        }
        at = parent;
        parent = read::named_inode(view, cx.volume, at)?.parent;
    }
    Err(FsErrno::Loop.into())
}

/// The inode that a caller wants.
pub struct NewInode {
    pub kind: FileKind,
    pub mode: u32,
    /// Applies only if the directory has no default ACL.
    pub umask: u32,
}

/// Creates an inode under a name that the caller has found to be free. `shape` sets the fields of its kind. ENOSPC if
/// there may be no more inodes; then nothing is written.
pub(crate) fn add_new(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    dir: &mut Inode,
    name: &Name,
    new: NewInode,
    shape: impl FnOnce(&mut Txn<'_>, &mut Inode),
) -> Ruling<pb::EntryReply> {
    flags::check_grows(dir)?;
    let mut usage = read::usage(txn, cx.volume)?;
    quota::check_inode(txn, cx, &usage, dir)?;
    if cx.ahead.is_some_and(|ahead| !ahead.owner.has_ino()) {
        return Err(Stop::Failed(pb::FailureCode::Unavailable));
    }
    let inherited = acl::inherited(txn, cx, dir, new.kind, new.mode, new.umask)?;
    let mut child = inode::new_child(cx, &mut usage, dir, new.kind, inherited.mode);
    inherited.put(txn, cx, &mut child);
    xattr::inherit_flag(txn, cx, dir, &mut child);
    shape(txn, &mut child);
    quota::enter(txn, cx.volume, &child)?;
    txn.put(&keys::usage(cx.volume), &usage);
    inode::save(txn, cx, &child);
    add_entry(txn, cx, dir, name, &child);
    changes::of_name(txn, cx.volume, (dir.ino, name.as_bytes()), pb::ChangeKind::Created, false, &child)?;
    Ok(pb::EntryReply { attr: Some(child.to_attr()), created: true, dirs: vec![dir.to_attr()], ..Default::default() })
}

/// Adds an entry. Updates and saves `dir`.
pub(crate) fn add_entry(txn: &mut Txn<'_>, cx: &mut Context<'_>, dir: &mut Inode, name: &Name, child: &Inode) {
    let dentry = Dentry { ino: child.ino, kind: child.kind };
    txn.put(&keys::dentry(cx.volume, dir.ino, name.as_bytes()), &dentry);
    changes::index(txn, cx.volume, (dir.ino, name.as_bytes()), child.ino);
    if trash_space::has_sum(cx, dir.ino) {
        dir.size = dir.size.saturating_add(child.charge_bytes());
    }
    dir.entries += 1;
    dir.nlink += u32::from(child.is_dir());
    touch(txn, cx, dir, name);
}

/// Removes an entry. Updates and saves `dir`.
pub fn remove_entry(txn: &mut Txn<'_>, cx: &mut Context<'_>, dir: &mut Inode, name: &Name, child: &Inode) {
    txn.delete(&keys::dentry(cx.volume, dir.ino, name.as_bytes()));
    changes::unindex(txn, cx.volume, (dir.ino, name.as_bytes()), child.ino);
    if trash::is_hour(dir.ino)
        && cx.supports(Feature::Removals)
        && let Some(entry) = Entry::parse(name.as_bytes())
    {
        txn.delete(&keys::removal(cx.volume, entry.parent, child.ino));
    }
    if trash_space::has_sum(cx, dir.ino) {
        dir.size = dir.size.saturating_sub(child.charge_bytes());
    }
    dir.entries = dir.entries.saturating_sub(1);
    dir.nlink = dir.nlink.saturating_sub(u32::from(child.is_dir()));
    touch(txn, cx, dir, name);
}

/// Points an existing entry to another inode. Updates and saves `dir`.
pub(crate) fn replace_entry(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    dir: &mut Inode,
    name: &Name,
    old: &Inode,
    new: &Inode,
) {
    txn.put(&keys::dentry(cx.volume, dir.ino, name.as_bytes()), &Dentry { ino: new.ino, kind: new.kind });
    changes::unindex(txn, cx.volume, (dir.ino, name.as_bytes()), old.ino);
    changes::index(txn, cx.volume, (dir.ino, name.as_bytes()), new.ino);
    dir.nlink = (dir.nlink + u32::from(new.is_dir())).saturating_sub(u32::from(old.is_dir()));
    touch(txn, cx, dir, name);
}

fn touch(txn: &mut Txn<'_>, cx: &mut Context<'_>, dir: &mut Inode, name: &Name) {
    dir.mtime = cx.now;
    dir.ctime = cx.now;
    dir.data_version = match cx.ahead {
        Some(_) => cx.version_after(dir.data_version),
        None => cx.log_index.max(dir.data_version),
    };
    inode::save(txn, cx, dir);
    cx.changed_name(dir.ino, name);
}
