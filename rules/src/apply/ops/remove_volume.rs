//! Remove volume: hides a volume from its users at once, and deletes its keys over several steps. It also deletes what
//! an unfinished restoration left.

use crate::apply::context::Ruling;
use crate::apply::sessions::lapsed_slots;
use crate::apply::totals;
use crate::store::keys::Key;
use crate::store::records::PartVolume;
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::{FsErrno, pb};
use std::ops::ControlFlow;

/// Keys that one step deletes.
const KEYS_MAX: usize = 4096;

pub fn apply(txn: &mut Txn<'_>, op: &pb::RemoveVolumeOp) -> Ruling<pb::RemoveVolumeReply> {
    let named = read::volume_named(txn, &op.name)?;
    let of_another = |there| Ok::<_, StoreError>(read::settings(txn, there)?.uuid != op.uuid);
    let part = match (read::part_volume(txn, &op.name)?, named) {
        (Some(part), _) => part,
        (None, Some(there)) if !op.uuid.is_empty() => {
            if of_another(there)? {
                return Err(FsErrno::Exist.into());
            }
            if read::sessions(txn)?.iter().any(|(_, session)| session.volume == there) {
                return Err(FsErrno::Busy.into());
            }
            txn.delete(&keys::volume_name(&op.name));
            totals::give_up(txn, there)?;
            lapsed_slots::forget_volume(txn, there)?;
            PartVolume { volume: there, steps: 0 }
        }
        (None, _) => return Ok(pb::RemoveVolumeReply { after: Default::default(), is_done: true }),
    };
    let (keys, is_end) = next_keys(txn, part.volume, &op.after)?;
    let after = keys.last().map(Key::to_bytes).unwrap_or_default();
    keys.iter().for_each(|key| txn.delete(key));
    if !is_end {
        txn.put(&keys::part_volume(&op.name), &part);
        return Ok(pb::RemoveVolumeReply { after, is_done: false });
    }
    txn.delete(&keys::part_volume(&op.name));
    // This step ended the remains of another attempt. The volume itself comes next.
    let is_done = op.uuid.is_empty() || named.is_none_or(|there| there == part.volume);
    Ok(pb::RemoveVolumeReply { after: Default::default(), is_done })
}

/// The next keys of a volume after `after`, and whether they are the last.
fn next_keys(txn: &Txn<'_>, volume: u32, after: &[u8]) -> Result<(Vec<Key>, bool), StoreError> {
    let all = keys::all_of(volume);
    // Deleting the key `after` once more changes nothing.
    let start = if after.starts_with(&all) { Key::from_stored(after) } else { all.clone() };
    let mut found = Vec::new();
    read::scan(txn, &start, &all.end(), |key, _| {
        found.push(Key::from_stored(key));
        Ok(if found.len() < KEYS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    let is_end = found.len() < KEYS_MAX;
    Ok((found, is_end))
}
