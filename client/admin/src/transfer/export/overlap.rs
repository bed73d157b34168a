//! Keeps an export away from objects that volumes need: their own, their backups, and those that they have imported.

use crate::transfer::places::{self, Taken, Use};
use futures::TryStreamExt;
use holdfast_blocks::keys::{BLOCKS_PREFIX, BlockName};
use holdfast_blocks::object::ObjectError;
use holdfast_blocks::object::export::Target;
use holdfast_blocks::object::place::Place;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use holdfast_volume::layers::Layers;

/// Refuses a target that overlaps a place which no export may write. Every target passes here before its first change.
pub(crate) async fn refuse_protected_places(
    storage: &pb::Storage,
    target: &dyn Target,
    layers: &Layers,
) -> Result<(), ClientError> {
    let own = places::objects_of(&layers.settings)?;
    let Taken { what, place } = match places::overlap(&layers.meta, storage, Use::Write).await? {
        Some(taken) => taken,
        None if has_blocks(target, &own.place).await? => own,
        None => return Ok(()),
    };
    let (url, below) = (&storage.url, place.names.join("/"));
    Err(ClientError::Usage(format!("--bucket {url} overlaps {what}, below {below}: choose a prefix beside that")))
}

/// Looks for a volume's blocks wherever the target would have them if it began above their place.
async fn has_blocks(target: &dyn Target, objects: &Place) -> Result<bool, ClientError> {
    for folder in places::folders_to(objects).filter(|folder| !folder.is_empty()) {
        let mut keys = target.list(&format!("{folder}{BLOCKS_PREFIX}/"));
        loop {
            match keys.try_next().await {
                Ok(Some(key)) if key.strip_prefix(&folder).and_then(BlockName::parse).is_some() => return Ok(true),
                Ok(Some(_)) => {}
                // A file may be on that way. If the whole target refuses, its listing will say so.
                Ok(None) | Err(ObjectError::Refused(_)) => break,
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(false)
}
