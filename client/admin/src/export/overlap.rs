//! Keeps an export away from objects that the volume needs.

use futures::TryStreamExt;
use holdfast_blocks::keys::{BLOCKS_PREFIX, BlockName, volume_prefix};
use holdfast_blocks::object::export::{Place, Target};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

/// Refuses a target that overlaps a place which no export may write. Every target passes here before its first change.
pub async fn refuse_protected_places(
    storage: &pb::Storage,
    target: &dyn Target,
    volume: &pb::VolumeSettings,
) -> Result<(), ClientError> {
    let (place, prefix) = (Place::of(storage, "")?, volume_prefix(volume));
    let own = Place::of(&volume.storage.clone().unwrap_or_default(), &prefix)?;
    if place.overlaps(&own) || has_blocks_of(target, &own, &prefix).await? {
        return Err(ClientError::Usage(format!(
            "--bucket {} overlaps the volume's own objects, which are below {}: choose a prefix beside them",
            storage.url,
            own.names.join("/")
        )));
    }
    Ok(())
}

/// A bucket has many URLs, so this looks for the volume's blocks wherever the target could have them.
async fn has_blocks_of(target: &dyn Target, own: &Place, prefix: &str) -> Result<bool, ClientError> {
    let above_prefix = own.names.len() - prefix.split('/').filter(|name| !name.is_empty()).count();
    for skipped in 0..=above_prefix {
        let folder: String = own.names[skipped..].iter().map(|name| format!("{name}/")).collect();
        let mut keys = target.list(&format!("{folder}{BLOCKS_PREFIX}/"));
        while let Some(key) = keys.try_next().await.map_err(super::sweep::unlisted)? {
            if key.strip_prefix(&folder).and_then(BlockName::parse).is_some() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
