//! Sweep: ends abandoned clones, and deletes some old notes and some litter of the workshop. The leader only names the
//! volume. A directory's subdirectories move up into the workshop, so that no step has to descend.

use crate::apply::changes;
use crate::apply::clone::{self, notes, workshop};
use crate::apply::context::{Context, Ruling};
use crate::apply::tree::{home, orphan};
use crate::store::keys::{self, Key};
use crate::store::records::Dentry;
use crate::store::{KvRead, StoreError, read, txn::Txn};
use holdfast_proto::pb;

/// What one step deletes.
const NAMES_MAX: usize = 256;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::SweepOp) -> Ruling<pb::Empty> {
    cx.volume = op.volume;
    if txn.get(&keys::usage(op.volume))?.is_none() {
        return Ok(pb::Empty {});
    }
    let abandoned = clone::abandoned(txn, op.volume, cx.now)?;
    clone::end(txn, op.volume, |job| abandoned.contains(&job.id))?;
    notes::sweep(txn, cx)?;
    let mut left = NAMES_MAX;
    for (key, top) in workshop::litter(txn, op.volume, NAMES_MAX)? {
        let is_here = read::inode(txn, op.volume, top.ino)?.is_some_and(|top| top.parent == workshop::INO);
        let entries = if is_here { workshop::entries(txn, op.volume, top.ino, left)? } else { Vec::new() };
        for (key, entry) in entries.into_iter().chain([(key, top)]).take(left) {
            remove(txn, cx, &key, entry)?;
            left -= 1;
        }
        if left == 0 {
            break;
        }
    }
    Ok(pb::Empty {})
}

fn remove(txn: &mut Txn<'_>, cx: &mut Context<'_>, key: &Key, entry: Dentry) -> Result<(), StoreError> {
    let keys::DentryKey { parent: dir, name, .. } = keys::parse_dentry(key)?;
    changes::unindex(txn, cx.volume, (dir, name), entry.ino);
    workshop::take(txn, cx.volume, key, entry.kind)?;
    cx.changed_dir(dir);
    // In a damaged state the entry may lead nowhere, or to an inode that lives elsewhere.
    let found = read::inode(txn, cx.volume, entry.ino)?;
    let Some(mut victim) = found.filter(|victim| [dir, 0].contains(&victim.parent)) else { return Ok(()) };
    if victim.is_dir() && dir != workshop::INO {
        cx.changed_inode(&victim);
        return workshop::put(txn, cx, victim);
    }
    cx.changed_link_group(&victim);
    home::lose(txn, cx.volume, &mut victim, dir)?;
    orphan::lose_name(txn, cx, victim).map(drop)
}
