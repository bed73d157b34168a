//! Compares places. Holdfast writes and deletes among the objects and backups of volumes, so neither the source of an
//! import nor the target of an export may overlap those. A target may not overlap a source either.

use holdfast_backups::store::BACKUPS_PREFIX;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::place::Place;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_proto::{FsErrno, pb};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Use {
    Read,
    Write,
}

/// A place that a volume needs.
pub struct Taken {
    /// What it has, for a message.
    pub what: String,
    pub place: Place,
}

/// Where the objects of a volume are.
pub(crate) fn objects_of(volume: &pb::VolumeSettings) -> Result<Taken, ClientError> {
    let place = Place::of(&volume.storage.clone().unwrap_or_default(), &volume_prefix(volume))?;
    Ok(Taken { what: format!("the objects of the volume \"{}\"", volume.name), place })
}

/// Compares a storage by its URL with the places of all volumes that this client may know.
pub(crate) async fn overlap(meta: &MetaClient, storage: &pb::Storage, used: Use) -> Result<Option<Taken>, ClientError> {
    let place = Place::of(storage, "")?;
    let pb::ListVolumesReply { volumes, replicas } = meta.query_unbound(pb::ListVolumesQuery {}).await?.reply;
    for volume in volumes {
        let name = &volume.name;
        // Nothing can be in a bucket whose URL is none.
        let mut taken = Vec::from_iter(objects_of(&volume));
        let backups = Place::of(&volume.storage.clone().unwrap_or_default(), &format!("{BACKUPS_PREFIX}{name}"));
        taken.extend(backups.map(|place| Taken { what: format!("the backups of the volume \"{name}\""), place }));
        for replica in replicas.iter().filter(|replica| replica.volume == volume.id) {
            for prefix in [volume_prefix(&volume), format!("{BACKUPS_PREFIX}{name}")] {
                let place = Place::of(&replica.storage.clone().unwrap_or_default(), &prefix);
                taken.extend(place.map(|place| Taken { what: format!("a replica of the volume \"{name}\""), place }));
            }
        }
        if used == Use::Write {
            let sources = match meta.query_unbound(pb::VolumeQuery { name: name.clone(), without_sessions: true }).await
            {
                // The volume was destroyed meanwhile.
                Err(ClientError::Refused(FsErrno::NoEnt)) => Vec::new(),
                answer => answer?.reply.sources,
            };
            let imported = sources.iter().filter_map(|source| Place::of(&source.storage(None), "").ok());
            let what = || format!("objects that the volume \"{name}\" has imported");
            taken.extend(imported.map(|place| Taken { what: what(), place }));
        }
        if let Some(taken) = taken.into_iter().find(|taken| place.overlaps(&taken.place)) {
            return Ok(Some(taken));
        }
    }
    Ok(None)
}

/// A bucket has many URLs. These are the folders in which a place would be, in a storage that begins at it or anywhere
/// above it. Each is empty or ends with a slash.
pub(crate) fn folders_to(place: &Place) -> impl Iterator<Item = String> {
    (0..=place.names.len()).map(|above| place.names[above..].iter().map(|name| format!("{name}/")).collect())
}
