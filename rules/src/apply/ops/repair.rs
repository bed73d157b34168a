//! Repair: writes the fixes that apply/repair has planned. A fix is skipped if any key that it was planned from has
//! changed since.

use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::quotas::quota;
use crate::apply::writeback::owner;
use crate::apply::{EVERY_DIR, changes, clone, totals};
use crate::store::keys::{self, DentryKey, Key, kind};
use crate::store::records::{Repaired, Usage};
use crate::store::{KvRead, StoreError, read, txn::Txn};
use holdfast_proto::{Name, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::RepairOp) -> Ruling<pb::RepairOpReply> {
    cx.volume = op.volume;
    let all_keys = op.fixes.iter().flat_map(|fix| &fix.keys).map(|change| &change.key[..]);
    let is_volume = txn.get(&keys::usage(op.volume))?.is_some();
    if !is_volume || !all_keys.into_iter().all(|key| is_in_reach(key, op.volume)) {
        return Err(Stop::Failed(pb::FailureCode::Malformed));
    }
    let mut reply = pb::RepairOpReply { done: vec![false; op.fixes.len()], usage_done: false };
    if read::repaired(txn, op.volume)? > op.found_index {
        return Ok(reply);
    }
    let usage = read::usage(txn, op.volume)?;
    for (fix, done) in op.fixes.iter().zip(&mut reply.done) {
        *done = fits(txn, fix)?;
        if *done {
            write(txn, cx, fix);
        }
    }
    if let Some(fix) = &op.usage {
        txn.put(&keys::usage(op.volume), &recounted(usage, fix));
        for fix in &fix.quotas {
            quota::change(txn, op.volume, fix.ino, |quota| {
                quota.used_bytes = quota.used_bytes.wrapping_add_signed(fix.used_bytes);
                quota.used_inodes = quota.used_inodes.wrapping_add_signed(fix.used_inodes);
            })?;
        }
        reply.usage_done = true;
    }
    if reply.done.contains(&true) || reply.usage_done {
        owner::seize_all(txn, &mut cx.effects, op.volume)?;
        // Their moments have the damage.
        clone::end(txn, op.volume, |_| true)?;
        totals::give_up(txn, op.volume)?;
        changes::log::restart(txn, op.volume)?;
    }
    txn.put(&keys::repaired(op.volume), &Repaired(cx.log_index));
    Ok(reply)
}

/// Whether a fix may write this key: one of the volume or of the cluster, but neither Raft's nor one that changes with
/// every entry.
fn is_in_reach(key: &[u8], volume: u32) -> bool {
    let Some((of, kind)) = keys::volume_and_kind(key) else { return false };
    (of == volume || of == keys::CLUSTER)
        && !matches!(kind, kind::RAFT_APPLIED | kind::RAFT_MEMBERSHIP | kind::CLOCK | kind::USAGE | kind::REPAIRED)
}

/// Whether all keys are still as the plan found them.
fn fits(txn: &Txn<'_>, fix: &pb::Fix) -> Result<bool, StoreError> {
    for change in &fix.keys {
        if txn.get(&change.key)? != change.found {
            return Ok(false);
        }
    }
    Ok(true)
}

fn write(txn: &mut Txn<'_>, cx: &mut Context<'_>, fix: &pb::Fix) {
    cx.effects.dirs = vec![EVERY_DIR];
    for change in fix.keys.iter().filter(|change| change.found != change.wanted) {
        let key = Key::from_stored(&change.key);
        match &change.wanted {
            Some(value) => txn.put_bytes(&key, value.clone()),
            None => txn.delete(&key),
        }
        tell(cx, &change.key, change.wanted.is_none());
    }
}

/// Notes the change for clients that have the inode, name or session in their caches.
fn tell(cx: &mut Context<'_>, key: &[u8], gone: bool) {
    let (Some((_, kind)), Ok(number)) = (keys::volume_and_kind(key), keys::parse_number(key)) else { return };
    match kind {
        kind::INODE => cx.effects.inos.push(number),
        kind::SESSION if gone => cx.effects.ended.push(number),
        kind::DENTRY => {
            if let Ok(DentryKey { parent, name, .. }) = keys::parse_dentry(key)
                && let Ok(name) = Name::new(name.to_vec().into())
            {
                cx.changed_name(parent, &name);
            }
        }
        _ => {}
    }
}

fn recounted(usage: Usage, fix: &pb::UsageFix) -> Usage {
    Usage {
        used_bytes: usage.used_bytes.wrapping_add_signed(fix.used_bytes),
        used_inodes: usage.used_inodes.wrapping_add_signed(fix.used_inodes),
        orphans: usage.orphans.wrapping_add_signed(fix.orphans),
        deleted_slices: usage.deleted_slices.wrapping_add_signed(fix.deleted_slices),
        inline_bytes: usage.inline_bytes.wrapping_add_signed(fix.inline_bytes),
        next_ino: usage.next_ino.max(fix.next_ino_min),
        ..usage
    }
}
