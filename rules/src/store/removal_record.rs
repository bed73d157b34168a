//! The record REMOVAL, a `pb::Removal`, from feature level 8 on. It ends with its entry in the trash. No backup has it.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::{KvRead, StoreError, read, txn::Txn};
use holdfast_proto::pb;
use prost::Message;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Removal(pub pb::Removal);

impl Record for Removal {
    const KIND: u8 = kind::REMOVAL;
    const SIZE_HINT: usize = 160;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Removal::decode(input.rest()).map(Removal).map_err(|error| input.damaged(&error.to_string()))
    }
}

pub(crate) fn find(view: &dyn KvRead, volume: u32, dir: u64, id: u64) -> Result<Option<pb::Removal>, StoreError> {
    Ok(read::record::<Removal>(view, &keys::removal(volume, dir, id))?.map(|found| found.0))
}

pub(crate) fn put(txn: &mut Txn<'_>, volume: u32, removal: pb::Removal) {
    txn.put(&keys::removal(volume, removal.dir, removal.id), &Removal(removal));
}

/// Whether a user may see a removal, and take it back. `of_all`: as in `RemovalsQuery`.
pub(crate) fn is_open_to(removal: &pb::Removal, creds: &pb::Creds, of_all: bool) -> bool {
    // All callers whom a mount cannot identify have the uid -1.
    (removal.uid == creds.uid && creds.uid != u32::MAX) || (of_all && creds.uid == 0)
}
