//! Orphans: inodes without a name. A client may still have a file or directory open, so it stays until every session
//! has been asked. Anything else is deleted at once.

use crate::apply::attributes::{inode, xattr};
use crate::apply::context::Context;
use crate::apply::quotas::quota;
use crate::store::inode_record::Inode;
use crate::store::{KvRead, StoreError, keys, read, records, txn::Txn};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::pb::FileKind;
use std::ops::ControlFlow;

/// Counts one name less (a directory has only one) and saves the inode. True if it became an orphan.
pub(crate) fn lose_name(txn: &mut Txn<'_>, cx: &mut Context<'_>, mut victim: Inode) -> Result<bool, StoreError> {
    victim.nlink = if victim.is_dir() { 0 } else { victim.nlink.saturating_sub(1) };
    victim.ctime = cx.now;
    if victim.nlink > 0 {
        inode::save(txn, cx, &victim);
        return Ok(false);
    }
    quota::leave(txn, cx.volume, &mut victim)?;
    let mut usage = read::usage(txn, cx.volume)?;
    usage.used_inodes = usage.used_inodes.saturating_sub(1);
    usage.used_bytes = usage.used_bytes.saturating_sub(victim.charge_bytes());
    let waits = matches!(victim.kind, FileKind::Regular | FileKind::Directory);
    if waits {
        usage.orphans += 1;
        victim.orphaned_at = cx.log_index;
        txn.put_bytes(&keys::orphan(cx.volume, cx.log_index, victim.ino), records::marker());
        inode::save(txn, cx, &victim);
        cx.effects.orphaned.push(victim.ino);
    } else {
        txn.delete(&keys::inode(cx.volume, victim.ino));
        xattr::delete_all(txn, cx.volume, victim.ino)?;
        if victim.kind == FileKind::Symlink {
            txn.delete(&keys::symlink(cx.volume, victim.ino));
        }
        cx.changed_inode(&victim);
    }
    txn.put(&keys::usage(cx.volume), &usage);
    Ok(waits)
}

/// The log index up to which every session of the volume has said which orphans it holds. u64::MAX without sessions.
pub fn watermark(view: &dyn KvRead, volume: u32) -> Result<u64, StoreError> {
    let sessions = read::sessions(view)?;
    Ok(sessions.iter().filter(|(_, s)| s.volume == volume).map(|(_, s)| s.watermark).min().unwrap_or(u64::MAX))
}

/// Whether no client can still have this orphan open.
pub(crate) fn is_reclaimable(
    view: &dyn KvRead,
    volume: u32,
    orphaned_at: u64,
    ino: u64,
    watermark: u64,
) -> Result<bool, StoreError> {
    let is_free = orphaned_at <= watermark && !is_held(view, volume, ino)?;
    Ok(is_free || bugs::planted(Bug::OrphanFreed))
}

/// Whether a live session has it open.
fn is_held(view: &dyn KvRead, volume: u32, ino: u64) -> Result<bool, StoreError> {
    let prefix = keys::holds(volume, ino);
    let mut held = false;
    read::scan(view, &prefix, &prefix.end(), |key, _| {
        held = read::session(view, keys::parse_hold(key)?.1)?.is_some();
        Ok(if held { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(held)
}
