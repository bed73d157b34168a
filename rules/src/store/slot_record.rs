//! SLOT, version 2: fingerprint u64, then the fields of version 1 (records.rs). Written from feature level 3 on.

use super::codec::{Reader, Record, Writer};
use super::records::Slot;
use super::{KvRead, StoreError, keys, kind};

/// A slot, with what tells a retry of its last mutation from another process's mutation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotRecord {
    /// `pb::Mutation::fingerprint`. 0: unknown, and the record has version 1.
    pub fingerprint: u64,
    pub slot: Slot,
}

impl SlotRecord {
    /// # Errors
    /// Storage or stored data is damaged.
    pub fn find(view: &dyn KvRead, session: u64, slot: u32) -> Result<Option<SlotRecord>, StoreError> {
        view.get(&keys::slot(session, slot))?.map(|bytes| SlotRecord::decode(&bytes)).transpose()
    }
}

impl Record for SlotRecord {
    const KIND: u8 = kind::SLOT;
    const VERSION: u8 = 2;
    const SIZE_HINT: usize = 8 + Slot::SIZE_HINT;

    fn version(&self) -> u8 {
        if self.fingerprint == 0 { 1 } else { 2 }
    }

    fn write(&self, out: &mut Writer) {
        if self.fingerprint != 0 {
            out.u64(self.fingerprint);
        }
        self.slot.write(out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let fingerprint = if input.version == 1 { 0 } else { input.u64()? };
        if input.version > 1 && fingerprint == 0 {
            return Err(input.damaged("no fingerprint"));
        }
        Ok(SlotRecord { fingerprint, slot: Slot::read(input)? })
    }
}
