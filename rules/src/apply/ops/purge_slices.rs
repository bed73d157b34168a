//! Purge slices: forgets deleted slices whose objects are gone from the object store.
//! Slices that a clone may need stay on the list.
//!
//! A writer whose keys cannot delete may not purge. `gc` would take the objects for garbage, and delete them although
//! backups need them.

use crate::apply::clone;
use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::key_role;
use crate::store::codec::Record;
use crate::store::records::Deleted;
use crate::store::{KvRead, keys, read, txn::Txn};
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::PurgeSlicesOp) -> Ruling<pb::Empty> {
    if key_role::reserves_deletions(txn, cx.volume)? && !key_role::is_of_admin(txn, cx.session)? {
        return Err(FsErrno::Access.into());
    }
    let mut usage = read::usage(txn, cx.volume)?;
    let before = usage.deleted_slices;
    let needed_after = clone::needs_deleted_after(txn, cx.volume)?;
    for &slice_id in &op.slice_ids {
        let key = keys::deleted(cx.volume, slice_id);
        if let Some(deleted) = txn.get(&key)?
            && Deleted::decode(&deleted)?.index <= needed_after
        {
            txn.delete(&key);
            let used = keys::used_slice(cx.volume, slice_id);
            if txn.get(&used)?.is_some() {
                txn.delete(&used);
            }
            usage.deleted_slices = usage.deleted_slices.saturating_sub(1);
        }
    }
    if usage.deleted_slices != before {
        txn.put(&keys::usage(cx.volume), &usage);
    }
    Ok(pb::Empty {})
}
