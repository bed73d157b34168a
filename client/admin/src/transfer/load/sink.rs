//! What the readers of dumps give to `holdfast load`, whatever the format of the dump.

use crate::transfer::dump::settings::Settings;
use holdfast_common::error::ClientError;
use holdfast_proto::pb::dump_record::Record;
use std::collections::BTreeMap;
use tokio::sync::mpsc;

/// What a dump says about the volume itself.
#[derive(Clone, Debug, PartialEq)]
pub struct Head {
    /// Of the objects in the bucket.
    pub prefix: String,
    pub block_size: u32,
    pub capacity_bytes: u64,
    pub inodes_max: u64,
    pub trash_days: u32,
    pub inline_max: u32,
    pub next_session: u64,
    /// How the objects are stored, as options of the storage.
    pub formats: BTreeMap<String, String>,
    /// None: the dump is of JuiceFS, or from before version 0.10.
    pub settings: Option<Box<Settings>>,
}

/// How much of its volume a dump has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    Whole,
    /// Files that it lacks may need the objects that it names.
    Part,
    /// It does not say. No file that it lacks needs an object that it names.
    Closed,
}

#[derive(Debug, PartialEq)]
pub enum Item {
    Head(Head),
    Record(Record),
    /// A sentence about what is different in the new volume.
    Note(String),
    /// Without this, the dump is whole.
    Extent(Extent),
}

impl Item {
    pub fn record(self) -> Option<Record> {
        match self {
            Item::Record(record) => Some(record),
            Item::Head(_) | Item::Note(_) | Item::Extent(_) => None,
        }
    }
}

/// Takes what a reader finds in a dump. Waits while the cluster is slower than the reader.
pub struct Sink(mpsc::Sender<Item>);

impl Sink {
    /// Holds so many items until somebody receives them.
    pub fn new(items: usize) -> (Sink, mpsc::Receiver<Item>) {
        let (sender, receiver) = mpsc::channel(items);
        (Sink(sender), receiver)
    }

    /// # Errors
    /// The command is ending.
    pub(crate) fn head(&mut self, head: Head) -> Result<(), ClientError> {
        self.send(Item::Head(head))
    }

    /// # Errors
    /// The command is ending.
    pub fn records(&mut self, records: impl IntoIterator<Item = Record>) -> Result<(), ClientError> {
        records.into_iter().try_for_each(|record| self.send(Item::Record(record)))
    }

    /// # Errors
    /// The command is ending.
    pub fn note(&mut self, note: String) -> Result<(), ClientError> {
        self.send(Item::Note(note))
    }

    /// # Errors
    /// The command is ending.
    pub(crate) fn extent(&mut self, extent: Extent) -> Result<(), ClientError> {
        self.send(Item::Extent(extent))
    }

    fn send(&mut self, item: Item) -> Result<(), ClientError> {
        // Even if there is room, a call that may wait costs several times as much.
        if let Ok(room) = self.0.try_reserve() {
            room.send(item);
            return Ok(());
        }
        self.0.blocking_send(item).map_err(|_| ClientError::Failed("interrupted".to_owned()))
    }
}
