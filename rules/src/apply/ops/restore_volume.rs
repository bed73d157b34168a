//! Restore volume: writes the pairs of a backup or the records of a dump, over several steps. Nobody finds the volume
//! before the last step. `step` counts the steps before this one, so that a retry changes nothing.

use crate::apply::context::{Context, Ruling};
use crate::apply::data::pieces;
use crate::apply::sessions::access;
use crate::apply::volumes::lasting::{self, Adopted};
use crate::apply::volumes::{load, volume};
use crate::store::keys::Key;
use crate::store::records::{self, Grant, PartVolume, Settings, Usage, VolumeRef};
use crate::store::{KvRead, StoreError, backup_record, custody_record, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, ROOT_INO, limits, pb};

/// Session ids are the upper half of slice ids.
const SESSION_MAX: u64 = u32::MAX as u64;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::RestoreVolumeOp) -> Ruling<pb::Empty> {
    let wanted = op.settings.as_ref().ok_or(FsErrno::Inval)?;
    volume::check_settings(wanted)?;
    if let Some(there) = read::volume_named(txn, &wanted.name)? {
        let is_repeated = op.is_end && read::settings(txn, there)?.uuid == wanted.uuid;
        return if is_repeated { Ok(pb::Empty {}) } else { Err(FsErrno::Exist.into()) };
    }
    let mut counters = read::counters(txn)?;
    let mut part = match read::part_volume(txn, &wanted.name)? {
        Some(part) if op.step < part.steps => return Ok(pb::Empty {}),
        Some(part) => part,
        None => PartVolume { volume: counters.next_volume, steps: 0 },
    };
    if op.step != part.steps || part.volume >= 1 << 31 || op.next_session > SESSION_MAX {
        return Err(FsErrno::Inval.into());
    }
    let adopted: Option<Vec<_>> = op.pairs.iter().map(|pair| lasting::adopt(part.volume, cx.level, pair)).collect();
    let adopted = adopted.ok_or(FsErrno::Inval)?;
    // Older versions cannot decode these records, and refuse them in the same way.
    if !cx.supports(Feature::UnchargedSnapshots) && lasting::has_uncharged(&op.pairs) {
        return Err(FsErrno::Inval.into());
    }
    if !cx.supports(Feature::Imports) && lasting::has_imports(op) {
        return Err(FsErrno::Inval.into());
    }
    cx.orders.require(adopted.len())?;
    if op.is_end && !is_whole(txn, part.volume, &adopted)? {
        return Err(FsErrno::Inval.into());
    }
    let access = missing_access(txn, cx, op)?;

    if !op.records.is_empty() {
        cx.volume = part.volume;
        load::take_in_all(txn, cx, wanted, &op.records)?;
    }
    for pair in adopted {
        match pair {
            Adopted::Pair(key, value) => txn.put_bytes(&Key::from_stored(&key), value),
            Adopted::Piece { ino, chunk, order, piece } => {
                let order = order.unwrap_or_else(|| cx.orders.take());
                // The usage comes with the backup.
                pieces::put(txn, &mut Usage::default(), &keys::slice(part.volume, ino, chunk, order), &piece);
            }
        }
    }
    part.steps += 1;
    counters.next_volume = counters.next_volume.max(part.volume + 1);
    counters.next_session = counters.next_session.max(op.next_session);
    txn.put(&keys::counters(), &counters);
    if op.is_end {
        let settings = pb::VolumeSettings { id: part.volume, ..volume::at_level(cx, wanted) };
        txn.put(&keys::settings(part.volume), &Settings(settings));
        txn.put(&keys::volume_name(&wanted.name), &VolumeRef(part.volume));
        txn.delete(&keys::part_volume(&wanted.name));
        // No mount deletes an object that a backup from before the restoration needs.
        if cx.supports(Feature::RestoreKeepsBackups) && op.has_backups {
            backup_record::keep_all(txn, part.volume, cx.now);
        }
        if cx.supports(Feature::Custody) && op.inherits {
            custody_record::inherit(txn, part.volume, cx.now.sec)?;
        }
        add_access(txn, access);
    } else {
        txn.put(&keys::part_volume(&wanted.name), &part);
    }
    Ok(pb::Empty {})
}

/// What the last step adds to the cluster's access rules. A grant that the cluster has is newer than any backup.
fn missing_access(txn: &Txn<'_>, cx: &Context<'_>, op: &pb::RestoreVolumeOp) -> Ruling<pb::VolumeAccess> {
    let Some(wanted) = op.access.as_ref().filter(|_| op.is_end && cx.supports(Feature::RestoredAccess)) else {
        return Ok(pb::VolumeAccess::default());
    };
    let mut grants = Vec::new();
    for grant in &wanted.grants {
        access::check_grant(grant)?;
        if read::grant(txn, &grant.client, &grant.volume)?.is_none() {
            grants.push(grant.clone());
        }
    }
    if read::grants(txn, &keys::grants())?.len() + grants.len() > limits::GRANTS_MAX {
        return Err(FsErrno::NoSpc.into());
    }
    Ok(pb::VolumeAccess { enforced: wanted.enforced, grants })
}

fn add_access(txn: &mut Txn<'_>, access: pb::VolumeAccess) {
    for grant in access.grants {
        txn.put(&keys::grant(&grant.client, &grant.volume), &Grant(grant));
    }
    if access.enforced {
        txn.put_bytes(&keys::closed(), records::marker());
    }
}

/// Whether the volume has its usage and root. Without them its first use would stop the nodes.
fn is_whole(txn: &Txn<'_>, volume: u32, adopted: &[Adopted]) -> Result<bool, StoreError> {
    for wanted in [keys::usage(volume), keys::inode(volume, ROOT_INO)] {
        let comes = adopted.iter().any(|pair| matches!(pair, Adopted::Pair(key, _) if key[..] == wanted[..]));
        if !comes && txn.get(&wanted)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
#[path = "restore_volume_test.rs"]
mod tests;
