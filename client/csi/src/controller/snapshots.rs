//! Snapshots of volumes. Each has a directory `/.csi/snapshots/NAME`, outside of all claims: no pod sees it, it counts
//! in no claim's quota, and it outlives its source.
//!
//! The directory gets a quota, which counts the size, and a note of the source. Then the read-only clone `files`
//! appears in it, in one step. The snapshot exists exactly while `files` does.

use super::class::{self, Parameters};
use super::dirs::{self, capacity, unless};
use super::volumes::{Volumes, no_volume, status};
use crate::spec::{CreateSnapshotRequest, ListSnapshotsRequest, ListSnapshotsResponse, Snapshot};
use crate::volume_id::VolumeId;
use holdfast_admin::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tonic::Status;

const DIRECTORY: &str = ".csi/snapshots";
pub const FILES: &str = "files";

#[derive(Serialize, Deserialize)]
struct Note {
    source: String,
    /// Of the source's claim.
    capacity_bytes: u64,
}

/// A snapshot that exists.
pub struct Found {
    /// The top of its files.
    pub ino: u64,
    pub snapshot: Snapshot,
}

/// The last part of a snapshot's id. None: this id is of something else.
fn name_in(id: &VolumeId) -> Option<&str> {
    id.path.strip_prefix(DIRECTORY)?.strip_prefix('/').filter(|name| !name.contains('/'))
}

async fn describe(tree: &Tree, id: &VolumeId, dir: u64) -> Result<Option<Found>, ClientError> {
    let read = async {
        let Some(files) = dirs::lookup(tree, (dir, FILES)).await?.filter(|files| files.read_only) else {
            return Ok(None);
        };
        let note = dirs::note(tree, dir).await?.and_then(|text| serde_json::from_str(&text).ok());
        let Some(Note { source, capacity_bytes }) = note else { return Ok(None) };
        let (_, used_bytes) = dirs::room(tree, dir).await?;
        let born = files.btime.unwrap_or_default();
        let snapshot = Snapshot {
            size_bytes: i64::try_from(capacity_bytes.max(used_bytes)).unwrap_or(i64::MAX),
            snapshot_id: id.to_string(),
            source_volume_id: source,
            creation_time: Some(prost_types::Timestamp { seconds: born.sec, nanos: born.nsec as i32 }),
            ready_to_use: true,
            ..Default::default()
        };
        Ok(Some(Found { ino: files.ino, snapshot }))
    };
    // Somebody deletes it just now.
    Ok(unless(FsErrno::Stale, read.await)?.flatten())
}

/// Returns the snapshot of this id, which may be another controller's. An attempt that was interrupted is repeated.
async fn take(tree: &Tree, id: &VolumeId, (source, ino): (String, u64)) -> Result<Option<Found>, ClientError> {
    let dir = dirs::make_own(tree, &id.path).await?;
    let taken = async {
        let note = Note { source, capacity_bytes: dirs::room(tree, ino).await?.0 };
        tree.set_limits(dir, capacity(0)).await?;
        dirs::set_note(tree, dir, &serde_json::json!(note).to_string()).await?;
        unless(FsErrno::Exist, dirs::clone(tree, ino, (dir, FILES), true).await)
    };
    if let Err(error) = taken.await {
        // Kubernetes never deletes a snapshot of which it has got no id.
        let removed =
            async { dirs::remove_empty(tree, (tree.find(DIRECTORY).await?, name_in(id).unwrap_or(""))).await };
        if let Err(error) = removed.await {
            tracing::warn!(%id, %error, "the directory of a failed snapshot stays");
        }
        return Err(error);
    }
    describe(tree, id, dir).await
}

impl Volumes {
    /// The snapshot with this id, and its Holdfast volume. None: there is none.
    pub(super) async fn find_snapshot(&self, id: &str) -> Result<Option<(Arc<Tree>, Found)>, Status> {
        let Some((tree, id, dir)) = self.find(id).await?.filter(|(_, id, _)| name_in(id).is_some()) else {
            return Ok(None);
        };
        Ok(describe(&tree, &id, dir).await.map_err(status)?.map(|found| (tree, found)))
    }

    /// # Errors
    /// What the specification says for `CreateSnapshot`.
    pub async fn create_snapshot(&self, request: CreateSnapshotRequest) -> Result<Snapshot, Status> {
        let CreateSnapshotRequest { name, source_volume_id: source, parameters, .. } = request;
        if name.is_empty() || source.is_empty() {
            return Err(Status::invalid_argument("a snapshot needs a name and a source"));
        }
        check_parameters(&parameters)?;
        let volume = VolumeId::parse(&source).ok_or_else(|| no_volume(&source))?.volume;
        let id = class::id_in(&volume, DIRECTORY, &name).map_err(Status::invalid_argument)?;
        let turn = self.turns.take(&id.to_string(), Some(&source))?;
        let found = match self.find_snapshot(&id.to_string()).await? {
            Some((_, found)) => found,
            None => {
                let (tree, ino) = self.find_source(&source).await?;
                let source = (source.clone(), ino);
                let taken = turn.finish(async move { take(&tree, &id, source).await.map_err(status) }).await?;
                taken.ok_or_else(|| Status::aborted("the snapshot was deleted meanwhile"))?
            }
        };
        match &found.snapshot.source_volume_id {
            other if *other != source => Err(Status::already_exists(format!("the snapshot exists, of {other}"))),
            _ => Ok(found.snapshot),
        }
    }

    /// It is no error if there is no such snapshot. Volumes that were made from it keep their files.
    ///
    /// # Errors
    /// The cluster does not answer, or a volume is being made from the snapshot.
    pub async fn delete_snapshot(&self, id: &str) -> Result<(), Status> {
        let _turn = self.turns.take(id, None)?;
        match self.find(id).await? {
            Some((tree, id, _)) if name_in(&id).is_some() => tree.remove(&id.path).await.map_err(status),
            _ => Ok(()),
        }
    }

    /// In the order of their ids. A token is the id of the last snapshot so far.
    ///
    /// # Errors
    /// What the specification says for `ListSnapshots`.
    pub(crate) async fn list_snapshots(&self, request: ListSnapshotsRequest) -> Result<ListSnapshotsResponse, Status> {
        let ListSnapshotsRequest { starting_token: after, source_volume_id: source, .. } = &request;
        let most = match usize::try_from(request.max_entries) {
            Ok(0) => usize::MAX,
            Ok(most) => most,
            Err(_) => return Err(Status::invalid_argument("max_entries is negative")),
        };
        if !after.is_empty() && VolumeId::parse(after).is_none_or(|id| name_in(&id).is_none()) {
            return Err(Status::aborted(format!("\"{after}\" is no token of this driver: list from the beginning")));
        }
        let (mut listed, mut last) = (ListSnapshotsResponse::default(), String::new());
        for id in self.snapshot_ids(&request).await?.into_iter().filter(|id| id > after) {
            let Some((_, Found { snapshot, .. })) = self.find_snapshot(&id).await? else { continue };
            if !source.is_empty() && snapshot.source_volume_id != *source {
                continue;
            }
            if listed.entries.len() == most {
                listed.next_token = last;
                break;
            }
            listed.entries.push(crate::spec::list_snapshots_response::Entry { snapshot: Some(snapshot) });
            last = id;
        }
        Ok(listed)
    }

    /// The ids that may fit a request, sorted. Without a filter, those in the default volume and in all that were used.
    async fn snapshot_ids(&self, request: &ListSnapshotsRequest) -> Result<Vec<String>, Status> {
        let volumes = match (request.snapshot_id.as_str(), request.source_volume_id.as_str()) {
            ("", "") => self.known_volumes().await,
            ("", source) => VolumeId::parse(source).map(|id| id.volume).into_iter().collect(),
            (id, _) => return Ok(vec![id.to_owned()]),
        };
        let mut ids = Vec::new();
        for volume in volumes {
            let Some((tree, above, dir)) = self.find(&format!("{volume}/{DIRECTORY}")).await? else { continue };
            ids.extend(dirs::list(&tree, dir).await.map_err(status)?.iter().map(|(name, _)| format!("{above}/{name}")));
        }
        ids.sort();
        Ok(ids)
    }
}

/// A VolumeSnapshotClass has no parameters of this driver.
fn check_parameters(parameters: &Parameters) -> Result<(), Status> {
    match parameters.keys().find(|name| !name.starts_with(class::COMMON)) {
        Some(name) => Err(Status::invalid_argument(format!("unknown parameter \"{name}\": snapshots have none"))),
        None => Ok(()),
    }
}
