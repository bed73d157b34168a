//! The records of imports (client/admin/src/transfer/import/imports.md), and how they are found. They exist from
//! feature level 2 on.
//!
//! ```text
//! SOURCE          pb::Source
//! SOURCE_SECRETS  pb::Storage, with nothing but credentials
//! SLICE           version 2 is an imported piece. In place of checksums, it has:
//!                 source | object size | offset (u64 each) | length of the version u8 | version | key
//! ```

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::{KvRead, StoreError, read};
use bytes::Bytes;
use holdfast_proto::pb;
use prost::Message;
use std::ops::ControlFlow;

#[derive(Clone, Debug, PartialEq)]
pub struct Source(pub pb::Source);

impl Record for Source {
    const KIND: u8 = kind::SOURCE;
    const SIZE_HINT: usize = 128;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Source::decode(input.rest()).map(Source).map_err(|e| input.damaged(&e.to_string()))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct SourceSecrets(pub pb::Storage);

impl Record for SourceSecrets {
    const KIND: u8 = kind::SOURCE_SECRETS;
    const SIZE_HINT: usize = 256;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Storage::decode(input.rest()).map(SourceSecrets).map_err(|e| input.damaged(&e.to_string()))
    }
}

pub(super) fn write_origin(origin: &pb::Origin, out: &mut Writer) {
    for field in [origin.source, origin.size, origin.offset] {
        out.u64(field);
    }
    out.u8(origin.version.len() as u8);
    out.rest(&[origin.version.as_bytes(), &origin.key].concat());
}

pub(super) fn read_origin(input: &mut Reader<'_>) -> Result<pb::Origin, StoreError> {
    let (source, size, offset, version_len) = (input.u64()?, input.u64()?, input.u64()?, input.u8()?);
    let (version, key) = input.rest().split_at_checked(version_len.into()).ok_or_else(|| input.damaged("too short"))?;
    let version = String::from_utf8(version.to_vec()).map_err(|_| input.damaged("a version that is no text"))?;
    Ok(pb::Origin { source, key: Bytes::copy_from_slice(key), version, size, offset })
}

pub fn source(view: &dyn KvRead, volume: u32, id: u64) -> Result<Option<pb::Source>, StoreError> {
    Ok(read::record::<Source>(view, &keys::numbered(volume, kind::SOURCE, id))?.map(|found| found.0))
}

pub fn secrets(view: &dyn KvRead, volume: u32, id: u64) -> Result<Option<pb::Storage>, StoreError> {
    Ok(read::record::<SourceSecrets>(view, &keys::numbered(volume, kind::SOURCE_SECRETS, id))?.map(|found| found.0))
}

/// The first `max` sources of a volume, by id.
pub fn sources(view: &dyn KvRead, volume: u32, max: usize) -> Result<Vec<pb::Source>, StoreError> {
    let [first, last] = [0, u64::MAX].map(|id| keys::numbered(volume, kind::SOURCE, id));
    let mut found = Vec::new();
    read::scan(view, &first, &last.end(), |_, value| {
        found.push(Source::decode(value)?.0);
        Ok(if found.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}
