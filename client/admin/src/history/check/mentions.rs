//! The slices that the metadata of a volume mentions, sorted on the disk. Only a first guess while clients write,
//! because the pages of metadata are of different moments.

use crate::spill::{Sorted, Spill};
use crate::volume::inspection::Inspection;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;

/// A slice that is removed during the scan has both. The first one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mention {
    /// It is listed as deleted.
    Deleted,
    /// A file shows it.
    Shown,
}

/// Slice and mention.
pub struct Mentions(Sorted<[u64; 2]>);

impl Mentions {
    /// Reads the files first, so that a slice that leaves its file meanwhile is found among the deleted ones.
    pub async fn read(volume: &Inspection<'_>) -> Result<Mentions, ClientError> {
        let mut all = Spill::default();
        let note = async |page: Vec<pb::FilePiece>| {
            let mut slices = page.iter().filter_map(|piece| piece.slice.as_ref());
            slices.try_for_each(|slice| all.push([slice.slice_id, Mention::Shown as u64]))
        };
        volume.each_page(note).await?;
        let mut ask = pb::DeletedSlicesQuery { count_max: BACKGROUND_BATCH_MAX as u32, ..Default::default() };
        loop {
            let slices = volume.meta.query(&own_creds(), ask).await?.reply.slices;
            let Some(last) = slices.last() else { return all.sorted().map(Mentions) };
            ask.after = last.slice_id;
            slices.iter().try_for_each(|slice| all.push([slice.slice_id, Mention::Deleted as u64]))?;
        }
    }

    /// The questions must come in the order of their slices.
    pub async fn of(&mut self, slice_id: u64) -> Result<Option<Mention>, ClientError> {
        while self.0.next_if(|[id, _]| *id < slice_id).await?.is_some() {}
        let first = self.0.peek().filter(|[id, _]| *id == slice_id);
        Ok(first.map(|[_, how]| if *how == Mention::Deleted as u64 { Mention::Deleted } else { Mention::Shown }))
    }
}
