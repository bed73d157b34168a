//! The record LOSSES, a `pb::Losses`, from feature level 8 on. No backup has it.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::{KvRead, StoreError, read};
use holdfast_proto::pb;
use prost::Message;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Losses(pub pb::Losses);

impl Record for Losses {
    const KIND: u8 = kind::LOSSES;
    const SIZE_HINT: usize = 256;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Losses::decode(input.rest()).map(Losses).map_err(|error| input.damaged(&error.to_string()))
    }
}

pub(crate) fn find(view: &dyn KvRead, volume: u32) -> Result<Option<pb::Losses>, StoreError> {
    Ok(read::record::<Losses>(view, &keys::losses(volume))?.map(|found| found.0))
}
