//! Keeps an export away from objects that volumes need: their own, their backups, and those that they have imported.

use futures::TryStreamExt;
use holdfast_blocks::keys::{BLOCKS_PREFIX, BlockName, volume_prefix};
use holdfast_blocks::object::ObjectError;
use holdfast_blocks::object::export::Target;
use holdfast_blocks::object::place::Place;
use holdfast_common::error::ClientError;
use holdfast_proto::{FsErrno, pb};
use holdfast_volume::layers::Layers;

/// Refuses a target that overlaps a place which no export may write. Every target passes here before its first change.
pub async fn refuse_protected_places(
    storage: &pb::Storage,
    target: &dyn Target,
    layers: &Layers,
) -> Result<(), ClientError> {
    let overlaps = |what: &str, place: &Place| {
        let (url, below) = (&storage.url, place.names.join("/"));
        Err(ClientError::Usage(format!("--bucket {url} overlaps {what}, below {below}: choose a prefix beside that")))
    };
    let (place, own) = (Place::of(storage, "")?, &layers.settings);
    if let Some((what, other)) = protected_places(layers).await?.iter().find(|(_, other)| place.overlaps(other)) {
        return overlaps(what, other);
    }
    let (bucket, prefix) = (own.storage.clone().unwrap_or_default(), volume_prefix(own));
    if has_blocks(target, &Place::of(&bucket, "")?, &prefix).await? {
        return overlaps(&format!("the objects of the volume \"{}\"", own.name), &Place::of(&bucket, &prefix)?);
    }
    Ok(())
}

/// Each with what it has, for all volumes that this client may know.
async fn protected_places(layers: &Layers) -> Result<Vec<(String, Place)>, ClientError> {
    let mut places = Vec::new();
    for volume in layers.meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes {
        places.extend(crate::places::of_volume(&volume));
        let name = &volume.name;
        let ask = pb::VolumeQuery { name: name.clone(), without_sessions: true };
        let sources = match layers.meta.query_unbound(ask).await {
            // The volume was destroyed meanwhile.
            Err(ClientError::Refused(FsErrno::NoEnt)) => Vec::new(),
            answer => answer?.reply.sources,
        };
        let imported = sources.iter().filter_map(|source| Place::of(&source.storage(None), "").ok());
        places.extend(imported.map(|place| (format!("objects that the volume \"{name}\" has imported"), place)));
    }
    Ok(places)
}

/// A bucket has many URLs, so this looks for a volume's blocks wherever the target would have them if it began above.
async fn has_blocks(target: &dyn Target, bucket: &Place, prefix: &str) -> Result<bool, ClientError> {
    for above in 0..=bucket.names.len() {
        let folder = bucket.names[above..].iter().map(|name| format!("{name}/")).collect::<String>() + prefix;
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
