//! Volumes that begin with the files of a snapshot or of another volume.
//!
//! An attempt makes the clone under a name of its own in `/.csi/new`. There the clone gets its quota, and a note of its
//! source. One rename then makes it the volume, so no pod sees a volume that lacks files or its limit. No attempt
//! continues another one: it removes what that has left.

use super::dirs::{self, Place, capacity, unless};
use super::snapshots::FILES;
use super::volumes::{Volumes, no_volume, status};
use crate::mounts::digest;
use crate::spec::volume_content_source::Type;
use crate::spec::{Volume, VolumeContentSource};
use crate::volume_id::VolumeId;
use holdfast_admin::time::now;
use holdfast_admin::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use tonic::Status;

const ATTEMPTS: &str = ".csi/new";
/// An attempt of this age belongs to a controller that died, and to a claim that was deleted meanwhile.
const ABANDONED_SEC: i64 = 24 * 3600;
const ABOVE_MODE: u32 = 0o755;

/// What a new volume begins with.
struct Source {
    tree: Arc<Tree>,
    id: String,
    /// From the root of the Holdfast volume.
    path: String,
    ino: u64,
    is_snapshot: bool,
    /// A new volume must be at least so large.
    bytes: u64,
}

/// The id of the snapshot or volume.
fn id_of(source: &VolumeContentSource) -> Result<&str, Status> {
    match &source.r#type {
        Some(Type::Snapshot(snapshot)) => Ok(&snapshot.snapshot_id),
        Some(Type::Volume(volume)) => Ok(&volume.volume_id),
        None => Err(Status::invalid_argument("the source is neither a snapshot nor a volume")),
    }
}

impl Volumes {
    /// The volume keeps the owner and mode of its source.
    pub(super) async fn create_from(
        &self,
        from: VolumeContentSource,
        id: VolumeId,
        (wanted, most): (u64, u64),
    ) -> Result<Volume, Status> {
        let (volume_id, source_id) = (id.to_string(), id_of(&from)?);
        let turn = self.turns.take(&volume_id, Some(source_id))?;
        // A repeated call succeeds also if the source is gone by now.
        if let Some((tree, ..)) = self.find(&volume_id).await? {
            tidy(&tree, &id).await.map_err(status)?;
        } else {
            let source = self.source(&from, &id.volume).await?;
            let bytes = if wanted == 0 { source.bytes } else { wanted };
            if bytes < source.bytes {
                return Err(too_small(source_id, source.bytes, bytes));
            }
            turn.finish(make(source, id, bytes)).await?;
        }
        let (tree, _, ino) = self.find(&volume_id).await?.ok_or_else(|| no_volume(&volume_id))?;
        let (found, _) = dirs::room(&tree, ino).await.map_err(status)?;
        let is_same = dirs::note(&tree, ino).await.map_err(status)?.as_deref() == Some(source_id);
        if !is_same || found < wanted || (most != 0 && found > most) {
            return Err(Status::already_exists(format!("the volume exists, with {found} bytes or another source")));
        }
        Ok(Volume { capacity_bytes: found as i64, volume_id, content_source: Some(from), ..Default::default() })
    }

    /// `volume`: the Holdfast volume that gets the clone.
    async fn source(&self, source: &VolumeContentSource, volume: &str) -> Result<Source, Status> {
        let (id, is_snapshot) = (id_of(source)?.to_owned(), matches!(source.r#type, Some(Type::Snapshot(_))));
        let (tree, ino, bytes) = if is_snapshot {
            let missing = || Status::not_found(format!("there is no snapshot \"{id}\""));
            let (tree, found) = self.find_snapshot(&id).await?.ok_or_else(missing)?;
            (tree, found.ino, found.snapshot.size_bytes as u64)
        } else {
            let (tree, ino) = self.find_source(&id).await?;
            let (limit, used) = dirs::room(&tree, ino).await.map_err(status)?;
            (tree, ino, limit.max(used))
        };
        if tree.settings.name != volume {
            let why = format!("{id} is not in the Holdfast volume {volume}, and a clone cannot leave its volume");
            return Err(Status::invalid_argument(format!("{why}: choose another StorageClass, or copy in a pod")));
        }
        let path = id.split_once('/').unwrap_or_default().1.to_owned();
        let path = if is_snapshot { format!("{path}/{FILES}") } else { path };
        Ok(Source { tree, id, path, ino, is_snapshot, bytes })
    }
}

/// Makes the volume `id`, with a limit of `bytes`. It is no error if another controller has made it meanwhile.
async fn make(source: Source, id: VolumeId, bytes: u64) -> Result<(), Status> {
    let (tree, claim) = (&source.tree, digest(&id.path));
    let attempts = dirs::make_own(tree, ATTEMPTS).await.map_err(status)?;
    remove_attempts(tree, attempts, &claim).await.map_err(status)?;
    let name = format!("{claim}.{}", UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos());
    let made = attempt(&source, (attempts, &name), &id, bytes).await;
    if let Err(error) = remove_attempts(tree, attempts, &name).await {
        tracing::warn!(%id, %error, "cannot remove what a clone has left: a later clone will");
    }
    made
}

async fn attempt(source: &Source, place: Place<'_>, id: &VolumeId, bytes: u64) -> Result<(), Status> {
    let tree = &source.tree;
    let copy = async {
        let (mut from, mut origin) = (source.ino, source.path.clone());
        if !source.is_snapshot {
            // Only a snapshot leaves out the snapshots in its source. A clone would get a writable copy of each.
            let moment = format!("{}.moment", place.1);
            from = dirs::clone(tree, from, (place.0, &moment), true).await?;
            origin = format!("{ATTEMPTS}/{moment}");
        }
        let top = dirs::clone(tree, from, place, false).await?;
        // ENOENT if another controller has removed the source, of which the clone may then have only a part.
        tree.find(&origin).await?;
        tree.set_quota(top, Some(capacity(bytes)), |_| {}).await?;
        dirs::set_note(tree, top, &source.id).await?;
        dirs::room(tree, top).await
    };
    let (_, used) = copy.await.map_err(status)?;
    if bytes != 0 && used > bytes {
        return Err(too_small(&source.id, used, bytes));
    }
    let (above, name) = id.path.rsplit_once('/').unwrap_or(("", &id.path));
    let (above, _) = tree.make_dirs(above, ABOVE_MODE).await.map_err(status)?;
    unless(FsErrno::Exist, dirs::rename(tree, place, (above, name)).await).map(drop).map_err(status)
}

/// A controller that died just after it had made the volume has left the snapshot of its source.
async fn tidy(tree: &Tree, id: &VolumeId) -> Result<(), ClientError> {
    match unless(FsErrno::NoEnt, tree.find(ATTEMPTS).await)? {
        Some(attempts) => remove_attempts(tree, attempts, &digest(&id.path)).await,
        None => Ok(()),
    }
}

fn too_small(source: &str, needed: u64, bytes: u64) -> Status {
    Status::out_of_range(format!("{source} needs a claim of at least {needed} bytes, and this one has {bytes}"))
}

/// Removes the attempts whose names have a prefix, and the abandoned ones of all claims.
async fn remove_attempts(tree: &Tree, attempts: u64, prefix: &str) -> Result<(), ClientError> {
    let mut found = dirs::list(tree, attempts).await?;
    found.retain(|(name, attr)| name.starts_with(prefix) || now() - attr.btime.unwrap_or_default().sec > ABANDONED_SEC);
    for (name, attr) in found {
        // Its controller may still be alive. That one publishes by the old name, so never a tree that lacks files.
        let gone = format!("{prefix}.gone.{}", attr.ino);
        if unless(FsErrno::NoEnt, dirs::rename(tree, (attempts, &name), (attempts, &gone)).await)?.is_some() {
            tree.remove(&format!("{ATTEMPTS}/{gone}")).await?;
        }
    }
    Ok(())
}
