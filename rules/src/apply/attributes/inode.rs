//! Inodes: creating, loading and saving them, and when their set-id bits are cleared.

use super::xattr;
use crate::apply::context::{Context, Ruling};
use crate::store::inode_record::Inode;
use crate::store::records::Usage;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::FsErrno;
use holdfast_proto::account::Owners;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::FileKind;

pub const S_ISUID: u32 = 0o4000;
pub const S_ISGID: u32 = 0o2000;
pub const S_ISVTX: u32 = 0o1000;
pub const S_IXGRP: u32 = 0o0010;
/// Permission bits that are stored.
pub(crate) const MODE_BITS: u32 = 0o7777;

/// Loads the inode that a client names by number. ESTALE if it is gone.
pub(crate) fn load_to_read(view: &dyn KvRead, cx: &Context<'_>, ino: u64) -> Ruling<Inode> {
    Ok(read::inode(view, cx.volume, ino)?.ok_or(FsErrno::Stale)?)
}

/// The same for an inode that is to change. EROFS in a snapshot.
pub fn load(view: &dyn KvRead, cx: &Context<'_>, ino: u64) -> Ruling<Inode> {
    let inode = load_to_read(view, cx, ino)?;
    if inode.read_only { Err(FsErrno::ROFs.into()) } else { Ok(inode) }
}

/// Loads a regular file that is to change.
pub(crate) fn load_file(view: &dyn KvRead, cx: &Context<'_>, ino: u64) -> Ruling<Inode> {
    regular(load(view, cx, ino)?)
}

/// EISDIR for a directory, EINVAL for anything else that is no regular file.
pub fn regular(inode: Inode) -> Ruling<Inode> {
    if inode.is_dir() {
        return Err(FsErrno::IsDir.into());
    }
    if inode.is_regular() { Ok(inode) } else { Err(FsErrno::Inval.into()) }
}

/// What each change of a file's data does to its inode: new times, no file capabilities, and with `kill_priv` (the
/// writer lacks CAP_FSETID) no set-id bits. The caller saves the inode.
pub(crate) fn note_write(
    txn: &mut Txn<'_>,
    cx: &Context<'_>,
    inode: &mut Inode,
    kill_priv: bool,
) -> Result<(), StoreError> {
    inode.mtime = cx.now;
    inode.ctime = cx.now;
    if kill_priv {
        inode.mode = without_set_id_bits(inode.mode);
    }
    xattr::drop_capability(txn, cx.volume, inode)
}

pub fn save(txn: &mut Txn<'_>, cx: &mut Context<'_>, inode: &Inode) {
    cx.changed_inode(inode);
    txn.put(&keys::inode(cx.volume, inode.ino), inode);
}

/// A new inode for an entry in `parent`, numbered and counted. Group and S_ISGID come from a set-group-id
/// parent (mkdir(2), inode(7)). Writes nothing.
pub(crate) fn new_child(cx: &mut Context<'_>, usage: &mut Usage, parent: &Inode, kind: FileKind, mode: u32) -> Inode {
    let inherits = parent.mode & S_ISGID != 0;
    let gid = if inherits { parent.gid } else { cx.creds.gid };
    let mut mode = mode & MODE_BITS;
    if kind == FileKind::Directory {
        // mkdir(2) takes permission and sticky bits only. The set-group-id bit comes from the parent.
        mode &= 0o777 | S_ISVTX;
        mode |= parent.mode & S_ISGID;
    } else if inherits && mode & (S_ISGID | S_IXGRP) == (S_ISGID | S_IXGRP) && !cx.is_root() && !cx.in_group(gid) {
        // Otherwise anybody could make a program that runs as the directory's group.
        mode &= !S_ISGID;
    }
    let (ino, owner) = match &mut cx.ahead {
        Some(ahead) => (ahead.owner.take_ino(), ahead.owner.id),
        None => {
            usage.next_ino += 1;
            (usage.next_ino - 1, 0)
        }
    };
    usage.used_inodes += 1;
    let owner = if kind == FileKind::Directory { owner } else { 0 };
    Inode { quota: parent.quota, owner, ..blank(cx, ino, kind, mode, Owners { uid: cx.creds.uid, gid }, parent.ino) }
}

/// An empty inode, created now. Its link count includes the entry in `parent` that the caller adds next.
pub fn blank(cx: &Context<'_>, ino: u64, kind: FileKind, mode: u32, owners: Owners, parent: u64) -> Inode {
    Inode {
        ino,
        kind,
        mode,
        nlink: if kind == FileKind::Directory { 2 } else { 1 },
        uid: owners.uid,
        gid: owners.gid,
        rdev: 0,
        size: 0,
        atime: cx.now,
        mtime: cx.now,
        ctime: cx.now,
        btime: cx.now,
        generation: cx.first_version(),
        data_version: cx.first_version(),
        parent,
        entries: 0,
        orphaned_at: 0,
        xattrs: 0,
        quota: 0,
        owner: 0,
        read_only: false,
        uncharged: false,
        appends: None,
    }
}

/// The mode after a change of data or owner. Set-user-id is cleared. Set-group-id is cleared too, unless it means
/// mandatory locking.
pub(crate) fn without_set_id_bits(mode: u32) -> u32 {
    let mode = mode & !S_ISUID;
    if mode & S_IXGRP != 0 { mode & !S_ISGID } else { mode }
}

/// ESTALE if a client expects another data version.
pub(crate) fn check_version(cx: &Context<'_>, inode: &Inode, expected: Option<u64>) -> Ruling<()> {
    let differs = expected.is_some_and(|expected| expected != inode.data_version);
    if differs && cx.supports_requested(Feature::ExpectedVersions) { Err(FsErrno::Stale.into()) } else { Ok(()) }
}
