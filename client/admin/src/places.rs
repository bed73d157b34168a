//! Where a volume writes and deletes. Neither the source of an import nor the target of an export may overlap that.

use crate::backup::store::BACKUPS_PREFIX;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::place::Place;
use holdfast_proto::pb;

/// Each with what it has. None if the URL of the bucket is none, since nothing can be in such a bucket.
pub fn of_volume(volume: &pb::VolumeSettings) -> impl Iterator<Item = (String, Place)> {
    let (name, bucket) = (&volume.name, volume.storage.clone().unwrap_or_default());
    let prefixes = [("objects", volume_prefix(volume)), ("backups", format!("{BACKUPS_PREFIX}{name}"))];
    prefixes.into_iter().filter_map(move |(what, prefix)| {
        Some((format!("the {what} of the volume \"{name}\""), Place::of(&bucket, &prefix).ok()?))
    })
}
