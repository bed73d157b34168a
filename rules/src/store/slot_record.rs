//! SLOT, version 2: fingerprint u64, then the fields of version 1 (records.rs). Written from feature level 3 on.
//! LAPSED_SESSION: volume u32 | key u64 | ended at sec i64 | slots u32. Written from feature level 8 on.

use super::codec::{Reader, Record, Writer};
use super::records::Slot;
use super::{KvRead, StoreError, keys, kind, read};
use std::ops::ControlFlow;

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

/// A session that has ended, and still has its slots. apply/sessions/lapsed_slots.rs has the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LapsedSession {
    pub volume: u32,
    pub key: u64,
    pub at_sec: i64,
    pub slots_count: u32,
    /// It has timed out, so its client may come back, and commit its slices under the next session. Since version 2.
    pub may_be_taken_over: bool,
}

impl LapsedSession {
    pub(crate) fn find(view: &dyn KvRead, session: u64) -> Result<Option<LapsedSession>, StoreError> {
        read::record(view, &keys::lapsed_session(session))
    }

    /// All of them, each with its id.
    pub(crate) fn all(view: &dyn KvRead) -> Result<Vec<(u64, LapsedSession)>, StoreError> {
        let mut all = Vec::new();
        let prefix = keys::lapsed_sessions();
        read::scan(view, &prefix, &prefix.end(), |key, value| {
            all.push((keys::parse_number(key)?, LapsedSession::decode(value)?));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(all)
    }
}

impl Record for LapsedSession {
    const KIND: u8 = kind::LAPSED_SESSION;
    const VERSION: u8 = 2;
    const SIZE_HINT: usize = 24;

    fn version(&self) -> u8 {
        if self.may_be_taken_over { 2 } else { 1 }
    }

    fn write(&self, out: &mut Writer) {
        out.u32(self.volume);
        out.u64(self.key);
        out.i64(self.at_sec);
        out.u32(self.slots_count);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(LapsedSession {
            volume: input.u32()?,
            key: input.u64()?,
            at_sec: input.i64()?,
            slots_count: input.u32()?,
            may_be_taken_over: input.version == 2,
        })
    }
}
