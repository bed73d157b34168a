//! What the BACKUPS record means, and the RECOVERY record: recovered at i64 | last change i64 | log index u64.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::records::{Backups, Stamp};
use super::txn::Txn;
use super::{KvRead, StoreError, read};
use holdfast_proto::pb;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery(pub pb::Recovery);

impl Record for Recovery {
    const KIND: u8 = kind::RECOVERY;
    const SIZE_HINT: usize = 24;

    fn write(&self, out: &mut Writer) {
        out.u64(self.0.recovered as u64);
        out.u64(self.0.last_change as u64);
        out.u64(self.0.log_index);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let (recovered, last_change) = (input.u64()? as i64, input.u64()? as i64);
        Ok(Recovery(pb::Recovery { recovered, last_change, log_index: input.u64()? }))
    }
}

pub fn recovery(view: &dyn KvRead, volume: u32) -> Result<Option<pb::Recovery>, StoreError> {
    Ok(read::record::<Recovery>(view, &keys::recovery(volume))?.map(|found| found.0))
}

/// When the newest backup was finished. A record that only keeps objects is no backup.
pub fn backed_up(view: &dyn KvRead, volume: u32) -> Result<Option<pb::TimeSpec>, StoreError> {
    Ok(read::backups(view, volume)?.filter(|backups| backups.newest > 0).map(|backups| backups.noted.into()))
}

/// Forgets which backups there are, and keeps all objects for those that the bucket may have.
pub(crate) fn keep_all(txn: &mut Txn<'_>, volume: u32, now: Stamp) {
    txn.put(&keys::backups(volume), &Backups { oldest: 0, newest: 0, noted: now });
}
