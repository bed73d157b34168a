//! Puts the records of a dump into a volume that is being loaded. Link counts, entries and usage are counted here, so a
//! dump cannot make them wrong.

use super::{lasting, volume};
use crate::apply::attributes::xattr;
use crate::apply::clone::workshop;
use crate::apply::context::{Context, Ruling};
use crate::apply::data::chunk::{Chunk, Limit};
use crate::apply::data::{imported, pieces, slices};
use crate::apply::quotas::{account, quota};
use crate::apply::tree::{home, trash};
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::records::{Dentry, SliceRefs, Stamp, Symlink, Usage};
use crate::store::{KvRead, keys, read, txn::Txn};
use holdfast_proto::account::Account;
use holdfast_proto::acl::Acl;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{FILE_BYTES_MAX, SYMLINK_BYTES_MAX, XATTR_VALUE_BYTES_MAX};
use holdfast_proto::pb::{self, FileKind, dump_name::Half, dump_record::Record};
use holdfast_proto::{FsErrno, Name, ROOT_INO, TRASH_INO, slice_id};

/// Adds records to a volume in several steps. Nothing is written if one of them is refused.
///
/// # Errors
/// EINVAL: no sound volume has such a record, or its inode has not come yet.
pub(crate) fn take_in_all(
    txn: &mut Txn<'_>,
    cx: &Context<'_>,
    settings: &pb::VolumeSettings,
    records: &[pb::DumpRecord],
) -> Ruling<()> {
    let mut step = Txn::new(txn);
    let key = keys::usage(cx.volume);
    let mut usage = match step.get(&key)? {
        Some(_) => read::usage(&step, cx.volume)?,
        None => volume::new_usage(settings),
    };
    for record in records {
        take_in(&mut step, cx, &mut usage, record)?;
    }
    step.put(&key, &usage);
    let changes = step.into_batch();
    txn.take_over(changes);
    Ok(())
}

fn take_in(txn: &mut Txn<'_>, cx: &Context<'_>, usage: &mut Usage, record: &pb::DumpRecord) -> Ruling<()> {
    match record.record.as_ref().ok_or(FsErrno::Inval)? {
        Record::Inode(attr) => put_inode(txn, cx, usage, attr),
        Record::Name(name) => put_name(txn, cx, usage, name),
        Record::Piece(slice) => put_piece(txn, cx, usage, slice),
        Record::Symlink(link) => put_target(txn, cx, link),
        Record::Xattr(attribute) => put_xattr(txn, cx, attribute),
        Record::Shared(shared) if shared.slice_id != 0 && shared.pieces > 1 => {
            txn.put(&keys::slice_refs(cx.volume, shared.slice_id), &SliceRefs(shared.pieces));
            Ok(())
        }
        Record::Shared(_) => Err(FsErrno::Inval.into()),
        Record::Source(source) => Ok(imported::put_source(txn, cx.volume, source)?),
        Record::Quota(found) => put_limits(txn, cx, found),
    }
}

fn sound(is_sound: bool) -> Ruling<()> {
    if is_sound { Ok(()) } else { Err(FsErrno::Inval.into()) }
}

fn inode(view: &dyn KvRead, cx: &Context<'_>, ino: u64) -> Ruling<Inode> {
    Ok(read::inode(view, cx.volume, ino)?.ok_or(FsErrno::Inval)?)
}

fn stamp(time: Option<pb::TimeSpec>) -> Ruling<Stamp> {
    let stamp = Stamp::from(time.unwrap_or_default());
    sound(stamp.nsec < 1_000_000_000)?;
    Ok(stamp)
}

/// Without names: they come later, and count.
fn put_inode(txn: &mut Txn<'_>, cx: &Context<'_>, usage: &mut Usage, attr: &pb::Attr) -> Ruling<()> {
    let (ino, kind) = (attr.ino, attr.kind());
    let is_dir = kind == FileKind::Directory;
    let is_numbered = (ROOT_INO..TRASH_INO).contains(&ino) || (trash::is_own(ino) && is_dir);
    let is_new = read::inode(txn, cx.volume, ino)?.is_none();
    sound(is_numbered && is_new && kind != FileKind::Unspecified && attr.mode <= 0o7777)?;
    sound(attr.size <= FILE_BYTES_MAX && (ino != ROOT_INO || is_dir))?;
    sound(if cx.supports(Feature::Clones) { Account::of(attr.quota).is_none() } else { ino != workshop::INO })?;
    if !trash::is_own(ino) {
        usage.next_ino = usage.next_ino.max(ino + 1);
    }
    // The root, the trash and the workshop have no names.
    let parent = if [ROOT_INO, TRASH_INO, workshop::INO].contains(&ino) { ROOT_INO } else { 0 };
    let inode = Inode {
        ino,
        kind,
        mode: attr.mode,
        nlink: if is_dir { 2 } else { 0 },
        uid: attr.uid,
        gid: attr.gid,
        rdev: attr.rdev,
        size: if kind == FileKind::Regular { attr.size } else { 0 },
        atime: stamp(attr.atime)?,
        mtime: stamp(attr.mtime)?,
        ctime: stamp(attr.ctime)?,
        btime: stamp(attr.btime.or(attr.ctime))?,
        generation: cx.log_index,
        data_version: lasting::kept_version(cx.level, kind, attr.data_version).unwrap_or(cx.log_index),
        parent,
        entries: 0,
        orphaned_at: 0,
        xattrs: 0,
        quota: attr.quota,
        owner: 0,
        read_only: attr.read_only && cx.supports(Feature::Clones),
        uncharged: attr.read_only && attr.uncharged && cx.supports(Feature::UnchargedSnapshots),
        appends: None,
    };
    txn.put(&keys::inode(cx.volume, ino), &inode);
    Ok(())
}

fn put_name(txn: &mut Txn<'_>, cx: &Context<'_>, usage: &mut Usage, entry: &pb::DumpName) -> Ruling<()> {
    let name = Name::new(entry.name.clone());
    match if cx.supports(Feature::HalfNames) { entry.half() } else { Half::Both } {
        Half::Both => {
            let (name, kind) = (name?, put_link(txn, cx, usage, entry)?);
            put_entry(txn, cx, entry, &name, kind)
        }
        Half::OfInode => put_link(txn, cx, usage, entry).map(drop),
        Half::OfDirectory => put_entry(txn, cx, entry, &name?, entry.kind()),
    }
}

/// Returns the kind of the inode.
fn put_link(txn: &mut Txn<'_>, cx: &Context<'_>, usage: &mut Usage, entry: &pb::DumpName) -> Ruling<FileKind> {
    let mut child = inode(txn, cx, entry.ino)?;
    let is_first = if child.is_dir() { child.parent == 0 } else { child.nlink == 0 };
    sound(entry.parent != 0 && entry.parent != child.ino && (is_first || !child.is_dir()))?;
    if is_first {
        child.parent = entry.parent;
        if !trash::is_own(child.ino) {
            usage.used_inodes += 1;
            usage.used_bytes = usage.used_bytes.checked_add(child.charge_bytes()).ok_or(FsErrno::Inval)?;
            quota::enter(txn, cx.volume, &child)?;
        }
    } else {
        home::gain(txn, cx.volume, &mut child, entry.parent)?;
    }
    child.nlink += u32::from(!child.is_dir());
    txn.put(&keys::inode(cx.volume, child.ino), &child);
    Ok(child.kind)
}

fn put_entry(txn: &mut Txn<'_>, cx: &Context<'_>, entry: &pb::DumpName, name: &Name, kind: FileKind) -> Ruling<()> {
    let mut dir = inode(txn, cx, entry.parent)?;
    let key = keys::dentry(cx.volume, dir.ino, name.as_bytes());
    sound(dir.is_dir() && kind != FileKind::Unspecified && txn.get(&key)?.is_none())?;
    dir.nlink += u32::from(kind == FileKind::Directory);
    dir.entries += 1;
    txn.put(&key, &Dentry { ino: entry.ino, kind });
    txn.put(&keys::inode(cx.volume, dir.ino), &dir);
    Ok(())
}

/// Pieces of a loaded file never overlap, so each is settled (apply/data/chunk). Data beyond the size of the file goes:
/// its truncation had not ended.
fn put_piece(txn: &mut Txn<'_>, cx: &Context<'_>, usage: &mut Usage, found: &pb::FilePiece) -> Ruling<()> {
    let (ino, slice) = (found.key.unwrap_or_default().ino, found.slice.as_ref().ok_or(FsErrno::Inval)?);
    let (file, block_bytes) = (inode(txn, cx, ino)?, usage.block_bytes);
    let has_data = slice.slice_id != 0 && slices::is_within_bounds(slice) && slice.is_checked(block_bytes);
    sound(file.is_regular() && has_data)?;
    sound(!slice_id::is_wide(slice.slice_id) || cx.supports(Feature::WideJuicefsIds))?;
    let beyond = slices::end_of(slice).saturating_sub(file.size).min(slice.len.into()) as u32;
    let range = slice.chunk_offset..slice.chunk_offset + slice.len - beyond;
    if range.is_empty() {
        return Ok(());
    }
    let chunk = Chunk { volume: cx.volume, ino, number: slice.chunk, block_bytes };
    sound(chunk.seen(txn, range.clone(), Limit::pieces(1))?.pieces.is_empty())?;
    let whole = SlicePiece { origin: slice.origin.clone(), ..SlicePiece::from_wire(slice) };
    let piece = whole.part(range.clone(), block_bytes);
    if let Some(origin) = &piece.origin {
        imported::count(txn, cx.volume, origin.source, piece.len.into())?;
    }
    pieces::put(txn, usage, &keys::settled(cx.volume, ino, slice.chunk, range.end), &piece);
    Ok(())
}

fn put_limits(txn: &mut Txn<'_>, cx: &Context<'_>, found: &pb::Quota) -> Ruling<()> {
    if cx.supports(Feature::AccountQuotas) && Account::of(found.ino).is_some() {
        return Ok(account::set_limits(txn, cx.volume, found.ino, found.limits.unwrap_or_default())?);
    }
    let (dir, limits) = (inode(txn, cx, found.ino)?, found.limits.unwrap_or_default());
    sound(quota::has_own(&dir) && dir.is_dir() && dir.ino != ROOT_INO)?;
    Ok(quota::set_limits(txn, cx.volume, dir.ino, limits)?)
}

fn put_target(txn: &mut Txn<'_>, cx: &Context<'_>, link: &pb::DumpSymlink) -> Ruling<()> {
    let mut inode = inode(txn, cx, link.ino)?;
    sound(inode.kind == FileKind::Symlink && (1..=SYMLINK_BYTES_MAX).contains(&link.target.len()))?;
    inode.size = link.target.len() as u64;
    txn.put(&keys::symlink(cx.volume, link.ino), &Symlink(link.target.clone()));
    txn.put(&keys::inode(cx.volume, link.ino), &inode);
    Ok(())
}

fn put_xattr(txn: &mut Txn<'_>, cx: &Context<'_>, attribute: &pb::DumpXattr) -> Ruling<()> {
    let mut inode = inode(txn, cx, attribute.ino)?;
    xattr::check_stored_name(cx, &attribute.name)?;
    sound(attribute.value.len() <= XATTR_VALUE_BYTES_MAX)?;
    // An invalid ACL would count as damage later.
    sound(!xattr::is_acl(&attribute.name) || Acl::parse(&attribute.value)?.is_some())?;
    xattr::put(txn, cx.volume, &mut inode, &attribute.name, attribute.value.clone());
    txn.put(&keys::inode(cx.volume, attribute.ino), &inode);
    Ok(())
}
