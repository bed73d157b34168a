//! The record SESSION_GAPS, a `pb::SessionGaps`, from feature level 6 on: the session numbers that the cluster has
//! skipped, in ascending order.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::txn::Txn;
use super::{KvRead, StoreError, read};
use holdfast_proto::pb;
use prost::Message;

/// Older gaps are forgotten, and count as the cluster's own sessions.
const GAPS_MAX: usize = 1024;
/// No gap reaches beyond this number. Restores take higher ones for the names of stray objects.
pub(crate) const END_MAX: u64 = 1 << 31;

#[derive(Default)]
struct SessionGaps(pb::SessionGaps);

impl Record for SessionGaps {
    const KIND: u8 = kind::SESSION_GAPS;
    const SIZE_HINT: usize = 512;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::SessionGaps::decode(input.rest()).map(SessionGaps).map_err(|error| input.damaged(&error.to_string()))
    }
}

pub(crate) fn all(view: &dyn KvRead) -> Result<Vec<pb::SessionGap>, StoreError> {
    Ok(read::record::<SessionGaps>(view, &keys::session_gaps())?.unwrap_or_default().0.all)
}

/// Skips the numbers of a gap that starts at the next session.
pub(crate) fn skip(txn: &mut Txn<'_>, gap: pb::SessionGap) -> Result<(), StoreError> {
    if gap.end <= gap.start {
        return Ok(());
    }
    let mut counters = read::counters(txn)?;
    counters.next_session = gap.end;
    txn.put(&keys::counters(), &counters);
    let mut all = all(txn)?;
    if all.len() >= GAPS_MAX {
        all.remove(0);
    }
    all.push(gap);
    txn.put(&keys::session_gaps(), &SessionGaps(pb::SessionGaps { all }));
    Ok(())
}
