//! Relink: gives a file a name again that a note in the trash records (apply/tree/trash_notes.rs). The file keeps no
//! name in the trash, so its link count is what it was.

use super::{link, rename};
use crate::apply::context::{Context, Ruling};
use crate::apply::tree::trash_notes::{self, Entry};
use crate::apply::tree::{dir, trash};
use crate::store::inode_record::Inode;
use crate::store::{read, removal_record, txn::Txn};
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::RelinkOp) -> Ruling<pb::EntryReply> {
    if !cx.is_root() {
        return Err(FsErrno::Perm.into());
    }
    relink(txn, cx, op)
}

/// For a caller who may give the file a name.
pub(super) fn relink(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::RelinkOp) -> Ruling<pb::EntryReply> {
    let file = read::inode(txn, cx.volume, op.ino)?.ok_or(FsErrno::NoEnt)?;
    if op.hour != 0 {
        return take_out(txn, cx, op, &file);
    }
    let link = pb::LinkOp { ino: op.ino, new_parent: op.new_parent, new_name: op.new_name.clone(), from_trash: true };
    // Names that are older than a quota may lie on both sides of it.
    link::link(txn, cx, &link, |file, _| !trash::is_hour(file.parent))
}

/// Moves the file out of the trash. A note takes the place of its entry, so that its last name can come back, too.
fn take_out(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::RelinkOp, file: &Inode) -> Ruling<pb::EntryReply> {
    let entry = Entry::parse(&op.entry).filter(|_| trash::is_hour(op.hour) && !file.is_dir()).ok_or(FsErrno::Inval)?;
    let found = dir::find_inode(txn, cx, &dir::load(txn, cx, op.hour)?, &dir::name(&op.entry)?)?;
    if found.ino != file.ino || entry.name.is_empty() {
        return Err(FsErrno::Inval.into());
    }
    let (name, new_name) = (op.entry.clone(), op.new_name.clone());
    let moves = pb::RenameOp {
        parent: op.hour,
        name,
        new_parent: op.new_parent,
        new_name,
        flags: rename::NOREPLACE,
        condition: None,
    };
    let record = removal_record::find(txn, cx.volume, entry.parent, file.ino)?;
    rename::apply(txn, cx, &moves)?;
    let mut note = record.as_ref().map_or(0, |record| record.note);
    // A name that may be cut has its note already.
    if !trash_notes::may_be_cut(&op.entry) {
        let mut hour = read::named_inode(txn, cx.volume, op.hour)?;
        note = trash_notes::add(txn, cx, &mut hour, entry, file.ctime)?;
    }
    if let Some(record) = record {
        removal_record::put(txn, cx.volume, pb::Removal { id: note, note, ..record });
    }
    let attr = Some(read::named_inode(txn, cx.volume, file.ino)?.to_attr());
    let dirs = vec![read::named_inode(txn, cx.volume, op.new_parent)?.to_attr()];
    Ok(pb::EntryReply { attr, created: true, dirs, ..Default::default() })
}
