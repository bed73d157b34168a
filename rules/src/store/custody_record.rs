//! The record CUSTODY, a `pb::Custody`, from feature level 5 on. No backup has it: it is about one cluster.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::txn::Txn;
use super::{KvRead, StoreError, read};
use holdfast_proto::features::Feature;
use holdfast_proto::{custody, pb};
use prost::Message;

#[derive(Clone, Debug, Default, PartialEq)]
struct Custody(pb::Custody);

impl Record for Custody {
    const KIND: u8 = kind::CUSTODY;
    const SIZE_HINT: usize = 128;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Custody::decode(input.rest()).map(Custody).map_err(|e| input.damaged(&e.to_string()))
    }
}

/// The record of a volume. An inheritance that is over is left out.
pub(crate) fn of(view: &dyn KvRead, volume: u32) -> Result<pb::Custody, StoreError> {
    let mut found = read::record::<Custody>(view, &keys::custody(volume))?.unwrap_or_default().0;
    if !custody::inherits(&found, read::clock(view)?.sec) {
        found.inherits_until = 0;
        found.first_session = 0;
    }
    Ok(found)
}

pub(crate) fn put(txn: &mut Txn<'_>, volume: u32, custody: pb::Custody) {
    txn.put(&keys::custody(volume), &Custody(custody));
}

/// Makes the volume spare the objects of all sessions so far, for a week from `now`.
pub(crate) fn inherit(txn: &mut Txn<'_>, volume: u32, now: i64) -> Result<(), StoreError> {
    let mut record = of(txn, volume)?;
    record.inherits_until = now.saturating_add(custody::INHERITANCE_S);
    record.first_session = read::counters(txn)?.next_session;
    put(txn, volume, record);
    Ok(())
}

/// None: the feature level has no such record.
pub fn status(view: &dyn KvRead, volume: u32) -> Result<Option<pb::Custody>, StoreError> {
    if !Feature::Custody.is_at(read::level(view)?) {
        return Ok(None);
    }
    let newest_backup_index = read::backups(view, volume)?.map_or(0, |backups| backups.newest);
    Ok(Some(pb::Custody { newest_backup_index, ..of(view, volume)? }))
}
