//! The CHANGE_LOG and CHANGES records, and the changes that a transaction has gathered for them. Their values are
//! pb::ChangeLog and pb::ChangeRecord. A NAMED key has no value.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::{KvRead, StoreError, read};
use holdfast_proto::pb;
use prost::Message;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

macro_rules! stored_message {
    ($name:ident, $message:ty, $kind:expr) => {
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name(pub $message);

        impl Record for $name {
            const KIND: u8 = $kind;
            const SIZE_HINT: usize = 64;

            fn write(&self, out: &mut Writer) {
                out.rest(&self.0.encode_to_vec());
            }

            fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
                Message::decode(input.rest()).map($name).map_err(|error| input.damaged(&error.to_string()))
            }
        }
    };
}

stored_message!(ChangeLog, pb::ChangeLog, kind::CHANGE_LOG);
stored_message!(Changes, pb::ChangeRecord, kind::CHANGES);

/// What operations tell the change log of their volume (apply/changes).
#[derive(Debug, Default)]
pub struct PendingChanges {
    pub changes: Vec<pb::Change>,
    /// The paths of directories, until one of them moves.
    pub paths: BTreeMap<u64, pb::ChangedPath>,
    /// What the log entry may still spend on paths. None: it has no limit.
    pub budget: Option<usize>,
}

pub fn log(view: &dyn KvRead, volume: u32) -> Result<Option<pb::ChangeLog>, StoreError> {
    view.get(&keys::change_log(volume))?.map(|stored| Ok(ChangeLog::decode(&stored)?.0)).transpose()
}

/// Visits the records that end at `number` or later, each with its end and its stored bytes.
pub(crate) fn each_from(
    view: &dyn KvRead,
    volume: u32,
    number: u64,
    mut visit: impl FnMut(u64, pb::ChangeRecord, usize) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let [from, end] = [number, u64::MAX].map(|number| keys::numbered(volume, kind::CHANGES, number));
    read::scan(view, &from, &end, |key, value| {
        Ok(visit(keys::parse_number(key)?, Changes::decode(value)?.0, value.len()))
    })
}
