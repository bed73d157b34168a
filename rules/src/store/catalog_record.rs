//! The record CATALOG, a `pb::Catalog`, from feature level 6 on. The custody record repeats its pins, so that frequent
//! queries need not decode it.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::txn::Txn;
use super::{KvRead, StoreError, custody_record, read};
use holdfast_proto::pb;
use prost::Message;

#[derive(Default)]
struct Catalog(pb::Catalog);

impl Record for Catalog {
    const KIND: u8 = kind::CATALOG;
    const SIZE_HINT: usize = 512;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Catalog::decode(input.rest()).map(Catalog).map_err(|error| input.damaged(&error.to_string()))
    }
}

pub(crate) fn of(view: &dyn KvRead, volume: u32) -> Result<pb::Catalog, StoreError> {
    Ok(read::record::<Catalog>(view, &keys::catalog(volume))?.unwrap_or_default().0)
}

pub(crate) fn put(txn: &mut Txn<'_>, volume: u32, catalog: pb::Catalog) -> Result<(), StoreError> {
    let pinned = catalog.backups.iter().filter(|entry| entry.pinned != 0);
    let mut custody = custody_record::of(txn, volume)?;
    custody.pins = pinned.clone().map(|entry| entry.made).collect();
    custody.pinned_index = pinned.map(|entry| entry.log_index).min().unwrap_or(0);
    custody_record::put(txn, volume, custody);
    txn.put(&keys::catalog(volume), &Catalog(catalog));
    Ok(())
}

/// After a move or a recovery, the bucket may rightly lack any backup that is not pinned.
pub(crate) fn forget_unpinned(txn: &mut Txn<'_>, volume: u32) -> Result<(), StoreError> {
    let custody = custody_record::of(txn, volume)?;
    custody_record::put(txn, volume, pb::Custody { newest_state: 0, ..custody });
    let mut catalog = of(txn, volume)?;
    catalog.version += 1;
    catalog.backups.retain(|entry| entry.pinned != 0 || entry.is_of_copy);
    put(txn, volume, catalog)
}
