//! REVOKED: pb::Revocation. REVOCATIONS: how often those have changed, u64.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::{KvRead, StoreError, read};
use holdfast_proto::pb;
use prost::Message;
use std::ops::ControlFlow;

pub(crate) struct Revoked(pub pb::Revocation);

impl Record for Revoked {
    const KIND: u8 = kind::REVOKED;
    const SIZE_HINT: usize = 64;
    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Revocation::decode(input.rest()).map(Revoked).map_err(|error| input.damaged(&error.to_string()))
    }
}

pub(crate) struct Version(pub u64);

impl Record for Version {
    const KIND: u8 = kind::REVOCATIONS;
    const SIZE_HINT: usize = 8;
    fn write(&self, out: &mut Writer) {
        out.u64(self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Version(input.u64()?))
    }
}

/// Changes with the result of `all`.
pub fn version(view: &dyn KvRead) -> Result<u64, StoreError> {
    Ok(read::record::<Version>(view, &keys::revocations())?.map_or(0, |version| version.0))
}

pub fn is_revoked(view: &dyn KvRead, key_id: &str) -> Result<bool, StoreError> {
    Ok(view.get(&keys::revoked(key_id))?.is_some())
}

pub fn all(view: &dyn KvRead) -> Result<Vec<pb::Revocation>, StoreError> {
    let (prefix, mut found) = (keys::revoked(""), Vec::new());
    read::scan(view, &prefix, &prefix.end(), |_, value| {
        found.push(Revoked::decode(value)?.0);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}
