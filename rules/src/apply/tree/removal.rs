//! Removes names. An inode that loses its last name goes to the trash, if the volume has one with room. Otherwise it
//! becomes an orphan. Any other name leaves a note in the trash. Inodes with the flag no-trash leave neither.
//! From feature level 8 on, each name in the trash also has a record of its removal.

use super::trash_notes::{self, Entry};
use super::{dir, home, orphan, trash};
use crate::apply::attributes::{flags, inode, xattr};
use crate::apply::changes;
use crate::apply::context::{Context, Ruling};
use crate::apply::quotas::quota;
use crate::store::inode_record::Inode;
use crate::store::records::{Stamp, Usage};
use crate::store::{StoreError, keys, read, removal_record, token_record, txn::Txn};
use bytes::Bytes;
use holdfast_proto::account::Owners;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::removal::PROGRAM_BYTES_MAX;
use holdfast_proto::{FsErrno, Name, TRASH_INO};

/// Why an inode loses a name.
#[derive(Clone, Copy)]
pub(crate) enum Cause<'a> {
    /// `dir_mtime`: of the directory, before the removal.
    Removed {
        remover: Option<&'a pb::Remover>,
        dir_mtime: Stamp,
    },
    Replaced,
    /// The name is an entry of the trash.
    LeavesTrash,
}

/// unlink(2) and rmdir(2): removes the entry, then decides what its inode becomes. `check` refuses inodes of the wrong
/// kind. `unwritten`: as in `UnlinkOp`.
pub fn remove(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    parent: u64,
    bytes: &Bytes,
    unwritten: &[u64],
    remover: Option<&pb::Remover>,
    check: impl FnOnce(&Inode) -> Result<(), FsErrno>,
) -> Ruling<pb::RemovedReply> {
    let name = dir::name(bytes)?;
    let mut dir = dir::load(txn, cx, parent)?;
    let victim = dir::find_inode(txn, cx, &dir, &name)?;
    dir::check_sticky(cx, &dir, &victim)?;
    trash::check_removes(victim.ino)?;
    check(&victim)?;
    let cause = Cause::Removed { remover, dir_mtime: dir.mtime };
    dir::remove_entry(txn, cx, &mut dir, &name, &victim);
    changes::of_name(txn, cx.volume, (parent, name.as_bytes()), pb::ChangeKind::Removed, false, &victim)?;
    let is_scratch = unwritten.contains(&victim.ino) && victim.size == 0 && victim.nlink == 1;
    let orphaned = if is_scratch {
        orphan::lose_name(txn, cx, victim)?
    } else {
        lose_name(txn, cx, parent, &name, victim, cause)?
    };
    Ok(pb::RemovedReply { ino: victim.ino, orphaned, attrs: vec![dir.to_attr()] })
}

/// Decides what an inode becomes whose entry `name` in `parent` is gone already. True where it became an orphan.
pub(crate) fn lose_name(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    parent: u64,
    name: &Name,
    mut victim: Inode,
    cause: Cause<'_>,
) -> Result<bool, StoreError> {
    if trash::is_own(victim.ino) {
        // An empty hour directory. Usage does not count it, and a later removal may make it again under the same
        // number.
        txn.delete(&keys::inode(cx.volume, victim.ino));
        if cx.supports(Feature::TrashNotes) {
            xattr::delete_all(txn, cx.volume, victim.ino)?;
        }
        cx.changed_inode(&victim);
        return Ok(false);
    }
    if victim.is_dir() && cx.supports(Feature::TokenRates) && !cx.rehearses() {
        token_record::untie_root(txn, cx.volume, victim.ino)?;
    }
    let is_last = victim.is_dir() || victim.nlink <= 1;
    if !is_last {
        cx.changed_link_group(&victim);
        home::lose(txn, cx.volume, &mut victim, parent)?;
    }
    if trash::is_own(parent) || !(is_last || cx.supports(Feature::TrashNotes)) {
        return orphan::lose_name(txn, cx, victim);
    }
    let is_in_exempt_dir = |txn: &Txn<'_>, volume| {
        Ok::<_, StoreError>(read::inode(txn, volume, parent)?.is_some_and(|dir| flags::bypasses_trash(&dir)))
    };
    let is_exempt =
        if flags::lacks_own(cx, &victim) { is_in_exempt_dir(txn, cx.volume)? } else { flags::bypasses_trash(&victim) };
    if is_exempt {
        // `untrash` reports the loss at the top of an exempt tree. Removals within it do not touch the trash.
        if !is_in_exempt_dir(txn, cx.volume)? {
            skip_trash(txn, cx, parent)?;
        }
        return orphan::lose_name(txn, cx, victim);
    }
    if !has_trash(cx, &read::usage(txn, cx.volume)?) {
        skip_trash(txn, cx, parent)?;
        return orphan::lose_name(txn, cx, victim);
    }
    let removed = Entry { parent, ino: victim.ino, note: None, name: name.as_bytes() };
    let stored = removed.stored();
    let has_note = cx.supports(Feature::TrashNotes) && (!is_last || trash_notes::may_be_cut(&stored));
    if cx.rehearses() {
        return rehearse(txn, cx, victim, (is_last, has_note));
    }
    // The state is damaged. fsck reports it where something is in the trash.
    let Some(mut hour) = this_hour(txn, cx)? else { return orphan::lose_name(txn, cx, victim) };
    let now = cx.now;
    let note = if has_note { trash_notes::add(txn, cx, &mut hour, removed, now)? } else { 0 };
    if cx.supports(Feature::Removals) {
        let id = if is_last { victim.ino } else { note };
        let record = pb::Removal { dir: parent, id, hour: hour.ino, note, ..describe(cx, name, &victim, cause) };
        removal_record::put(txn, cx.volume, record);
    }
    if !is_last {
        return orphan::lose_name(txn, cx, victim);
    }
    let victim = put_into(txn, cx, hour.ino, victim)?;
    dir::add_entry(txn, cx, &mut hour, &trash::stored_name(stored)?, &victim);
    Ok(false)
}

/// The record of a removal, without its place in the trash.
fn describe(cx: &Context<'_>, name: &Name, victim: &Inode, cause: Cause<'_>) -> pb::Removal {
    let (remover, dir_mtime) = match cause {
        Cause::Removed { remover, dir_mtime } => (remover, Some(dir_mtime.into())),
        Cause::Replaced | Cause::LeavesTrash => (None, None),
    };
    pb::Removal {
        ino: victim.ino,
        name: name.clone().into_bytes(),
        kind: victim.kind.into(),
        time: Some(cx.now.into()),
        born: Some(victim.btime.into()),
        uid: cx.creds.uid,
        remover: remover.map(|remover| as_recorded(cx, remover)),
        was_replaced: matches!(cause, Cause::Replaced),
        dir_mtime,
        data_version: victim.data_version,
        ..Default::default()
    }
}

fn as_recorded(cx: &Context<'_>, remover: &pb::Remover) -> pb::Remover {
    let mut recorded = remover.clone();
    recorded.program.truncate(if cx.supports(Feature::ProgramNames) { PROGRAM_BYTES_MAX } else { 0 });
    recorded
}

/// The part of a removal that a mount does ahead. It knows nothing of the trash's directories.
fn rehearse(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    victim: Inode,
    (is_last, has_note): (bool, bool),
) -> Result<bool, StoreError> {
    if has_note {
        let usage = read::usage(txn, cx.volume)?;
        txn.put(&keys::usage(cx.volume), &Usage { used_inodes: usage.used_inodes + 1, ..usage });
    }
    if !is_last {
        return orphan::lose_name(txn, cx, victim);
    }
    put_into(txn, cx, trash::hour_ino(cx.now.sec), victim)?;
    Ok(false)
}

fn has_trash(cx: &Context<'_>, usage: &Usage) -> bool {
    usage.trash_days > 0 && !cx.tight && (cx.supports(Feature::FairTrash) || !quota::is_nearly_full(usage))
}

/// Something is removed from `parent` for good. If the volume has a trash, records that it cannot come back.
pub(crate) fn skip_trash(txn: &mut Txn<'_>, cx: &mut Context<'_>, parent: u64) -> Result<(), StoreError> {
    if !cx.supports(Feature::TrashNotes) || cx.rehearses() || read::usage(txn, cx.volume)?.trash_days == 0 {
        return Ok(());
    }
    this_hour(txn, cx)?.map_or(Ok(()), |mut hour| trash_notes::skip(txn, cx, &mut hour, parent))
}

/// The directory of this hour. The caller saves it. None: the volume has no trash.
fn this_hour(txn: &mut Txn<'_>, cx: &mut Context<'_>) -> Result<Option<Inode>, StoreError> {
    let Some(mut trash) = read::inode(txn, cx.volume, TRASH_INO)? else { return Ok(None) };
    let ino = trash::hour_ino(removal_time(txn, cx)?);
    if let Some(hour) = read::inode(txn, cx.volume, ino)? {
        return Ok(Some(hour));
    }
    let hour = inode::blank(cx, ino, FileKind::Directory, trash::MODE, Owners::ROOT, TRASH_INO);
    let name = trash::stored_name(trash::hour_name(ino).unwrap_or_default().into_bytes())?;
    dir::add_entry(txn, cx, &mut trash, &name, &hour);
    Ok(Some(hour))
}

/// Seconds since 1970. A step brings its own time. Without a limit, a client could fill the trash, which lies outside
/// its grant, with hours that never expire.
fn removal_time(txn: &Txn<'_>, cx: &Context<'_>) -> Result<i64, StoreError> {
    const STEP_AHEAD_MAX_SEC: i64 = 24 * 3600;
    if !cx.is_answered() || !cx.supports(Feature::StrictGrants) {
        return Ok(cx.now.sec);
    }
    Ok(cx.now.sec.min(read::clock(txn)?.sec.saturating_add(STEP_AHEAD_MAX_SEC)))
}

/// Makes an inode part of an hour of the trash. The caller adds its entry there.
fn put_into(txn: &mut Txn<'_>, cx: &mut Context<'_>, hour: u64, mut victim: Inode) -> Result<Inode, StoreError> {
    victim.ctime = cx.now;
    if !(quota::has_own(&victim) && cx.supports(Feature::TrashKeepsQuotas)) {
        quota::leave(txn, cx.volume, &mut victim)?;
    }
    if !victim.is_dir() {
        victim.entries = victim.parent;
    } else if cx.supports(Feature::HiddenTrash) {
        victim.size = victim.parent;
    }
    victim.parent = hour;
    inode::save(txn, cx, &victim);
    Ok(victim)
}
