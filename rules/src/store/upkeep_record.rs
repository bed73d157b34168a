//! The record UPKEEP, a `pb::UpkeepState`, from feature level 4 on. That of the cluster has the lease and `verify`, and
//! that of a volume the other checks. No backup has it, so a restored volume is checked anew.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::{KvRead, StoreError, read};
use holdfast_proto::features::Feature;
use holdfast_proto::{checks, pb};
use prost::Message;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Upkeep(pub pb::UpkeepState);

impl Record for Upkeep {
    const KIND: u8 = kind::UPKEEP;
    const SIZE_HINT: usize = 128;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::UpkeepState::decode(input.rest()).map(Upkeep).map_err(|e| input.damaged(&e.to_string()))
    }
}

impl Upkeep {
    pub(crate) fn of(view: &dyn KvRead, volume: u32) -> Result<Upkeep, StoreError> {
        Ok(read::record(view, &keys::upkeep(volume))?.unwrap_or_default())
    }

    /// Takes the state of a check out of the record.
    pub(crate) fn take(&mut self, check: pb::Check) -> pb::CheckState {
        match self.0.checks.iter().position(|state| state.check() == check) {
            Some(at) => self.0.checks.remove(at),
            None => pb::CheckState { check: check.into(), ..Default::default() },
        }
    }
}

/// The lease, and all checks that concern a volume. None: the feature level has no such records.
pub fn status(view: &dyn KvRead, volume: u32) -> Result<Option<pb::UpkeepState>, StoreError> {
    if !Feature::Checks.is_at(read::level(view)?) {
        return Ok(None);
    }
    let mut all = Upkeep::of(view, keys::CLUSTER)?;
    let own = Upkeep::of(view, volume)?.0;
    all.0.checks.extend(own.checks);
    let checks = checks::ALL.map(|check| all.take(check)).into();
    let pb::UpkeepState { probe, verified, usage, schedules, .. } = own;
    Ok(Some(pb::UpkeepState { checks, probe, verified, usage, schedules, ..all.0 }))
}
