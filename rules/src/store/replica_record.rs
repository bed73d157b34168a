//! The record REPLICAS, a `pb::Replicas`, from feature level 4 on. It is no part of the settings, so no restore, load
//! or older client can give a second volume the same replica.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::{KvRead, StoreError, read};
use holdfast_proto::{pb, replicas};
use prost::Message;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Replicas(pub pb::Replicas);

impl Record for Replicas {
    const KIND: u8 = kind::REPLICAS;
    const SIZE_HINT: usize = 512;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Replicas::decode(input.rest()).map(Replicas).map_err(|e| input.damaged(&e.to_string()))
    }
}

/// With their credentials as they are stored.
pub fn all(view: &dyn KvRead, volume: u32) -> Result<Vec<pb::Replica>, StoreError> {
    Ok(read::record::<Replicas>(view, &keys::replicas(volume))?.unwrap_or_default().0.all)
}

/// Without credentials, and without error messages of the store.
pub fn public(view: &dyn KvRead, volume: u32) -> Result<Vec<pb::Replica>, StoreError> {
    let mut all = all(view, volume)?;
    for replica in &mut all {
        let storage = replica.storage.get_or_insert_default();
        (storage.secrets, storage.sealed, replica.readers) = Default::default();
        replica.progress.get_or_insert_default().problem.clear();
    }
    Ok(all)
}

/// A copier may need the slices that were deleted after this log index. u64::MAX if none runs.
pub(crate) fn needs_deleted_after(view: &dyn KvRead, volume: u32, now: i64) -> Result<u64, StoreError> {
    let copiers = all(view, volume)?.into_iter().filter_map(|replica| replica.progress);
    Ok(copiers.filter_map(|progress| replicas::needed_after(&progress, now)).min().unwrap_or(u64::MAX))
}
