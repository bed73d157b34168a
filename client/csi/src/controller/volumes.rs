//! Finds, makes, enlarges and deletes volumes. A volume is a directory with its own quota.

use super::class::{Class, Parameters};
use super::dirs::{self, OWN, capacity};
use super::turns::Turns;
use crate::spec::volume_capability::{AccessType, access_mode};
use crate::spec::{CapacityRange, Volume, VolumeCapability};
use crate::volume_id::VolumeId;
use futures::future::BoxFuture;
use holdfast_admin::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_daemon::status::clusters::strangers;
use holdfast_meta::admin::cluster_status;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::FsErrno;
use holdfast_volume::Error;
use holdfast_volume::layers::Purpose;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::Status;

const MEMBERS_EVERY: Duration = Duration::from_secs(5);
/// After so many looks in a row that found only another cluster, ours counts as replaced.
const REPLACED_LOOKS: u32 = 3;

/// Makes volumes in one metadata cluster.
pub struct Volumes {
    url: MetaUrl,
    config: MetaConfig,
    /// A session in each Holdfast volume that was used.
    trees: Mutex<HashMap<String, Arc<Tree>>>,
    pub(super) turns: Turns,
}

pub(super) fn status(error: ClientError) -> Status {
    match error {
        ClientError::Refused(FsErrno::NoSpc) => Status::resource_exhausted("the Holdfast volume is full"),
        ClientError::Refused(FsErrno::DQuot) => Status::resource_exhausted("the quota of a user or group is full"),
        ClientError::Refused(errno @ (FsErrno::NoEnt | FsErrno::Stale)) => Status::not_found(errno.to_string()),
        ClientError::Refused(errno) => Status::failed_precondition(errno.to_string()),
        ClientError::Usage(why) => Status::invalid_argument(why),
        ClientError::Failed(_) | ClientError::Caused(_) => Status::failed_precondition(error.to_string()),
        other => Status::unavailable(other.to_string()),
    }
}

/// Any access by many pods on many machines is possible. Block devices are not.
pub(crate) fn check_abilities(wanted: &[VolumeCapability]) -> Result<(), Status> {
    if wanted.is_empty() {
        return Err(Status::invalid_argument("no capability is given"));
    }
    for ability in wanted {
        match &ability.access_type {
            Some(AccessType::Mount(_)) => {}
            Some(AccessType::Block(_)) => return Err(Status::invalid_argument("volumeMode Block is not supported")),
            None => return Err(Status::invalid_argument("a capability without an access type")),
        }
        let mode = ability.access_mode.unwrap_or_default().mode();
        if mode == access_mode::Mode::Unknown {
            return Err(Status::invalid_argument("a capability without an access mode"));
        }
    }
    Ok(())
}

/// The size to make, and the largest one that will do. 0: no limit.
pub(super) fn sizes(range: Option<CapacityRange>) -> Result<(u64, u64), Status> {
    let CapacityRange { required_bytes, limit_bytes } = range.unwrap_or_default();
    match (u64::try_from(required_bytes), u64::try_from(limit_bytes)) {
        (Ok(0), Ok(limit)) => Ok((limit, limit)),
        (Ok(required), Ok(limit)) if limit == 0 || required <= limit => Ok((required, limit)),
        _ => Err(Status::out_of_range("the range of sizes is empty")),
    }
}

/// A volume that exists, with the inode of its directory.
type Found = (Arc<Tree>, VolumeId, u64);

impl Volumes {
    pub fn new(url: MetaUrl, config: MetaConfig) -> Volumes {
        Volumes { url, config, trees: Mutex::default(), turns: Turns::default() }
    }

    pub(super) fn tree<'a>(&'a self, volume: &'a str) -> BoxFuture<'a, Result<Arc<Tree>, Status>> {
        Box::pin(async move {
            let mut trees = self.trees.lock().await;
            if let Some(tree) = trees.get(volume) {
                return Ok(tree.clone());
            }
            let config = self.config.clone();
            // With jobs, or the files of the last deleted claim would stay in the store until the next pod needs a
            // volume.
            let opened = Tree::open_for(Purpose::Jobs, config, volume, "csi").await;
            let tree = Arc::new(opened.map_err(|error| match error {
                Error::NoSuchVolume(_) => Status::not_found(ClientError::from(error).to_string()),
                error => status(error.into()),
            })?);
            if let Some(error) = &tree.volume.layers().stores.unusable {
                tracing::warn!(%error, "objects of deleted volumes wait for the next mount");
            }
            trees.insert(volume.to_owned(), tree.clone());
            Ok(tree)
        })
    }

    /// Follows the members, also while no volume is open. Returns when another cluster has replaced ours: the process
    /// stays with one cluster, so only a new process can go on.
    pub(super) async fn follow_cluster(&self) -> ClientError {
        let (mut has_answered, mut looks) = (false, 0);
        loop {
            let views = cluster_status(&self.config).await;
            let answers = views.iter().any(|view| view.status.is_ok());
            has_answered |= answers;
            match strangers(&views).filter(|_| has_answered && !answers) {
                Some(why) if looks + 1 >= REPLACED_LOOKS => {
                    return ClientError::Failed(format!("a new cluster has replaced the metadata nodes: {why}"));
                }
                Some(_) => looks += 1,
                None => looks = 0,
            }
            tokio::time::sleep(MEMBERS_EVERY).await;
        }
    }

    /// Ends all sessions.
    pub async fn close(&self) {
        for (_, tree) in self.trees.lock().await.drain() {
            tree.close().await;
        }
    }

    pub(super) fn class(&self, parameters: &Parameters) -> Result<Class, Status> {
        Class::parse(parameters, self.url.volume().ok()).map_err(Status::invalid_argument)
    }

    /// The default Holdfast volume, and all that were used.
    pub(super) async fn known_volumes(&self) -> BTreeSet<String> {
        self.trees.lock().await.keys().cloned().chain(self.url.volume().ok().map(str::to_owned)).collect()
    }

    /// A volume whose files may be copied. The controller reads everything, and a claim's own identity may not. So this
    /// is never a whole Holdfast volume, or a directory that somebody else has made.
    pub(super) async fn find_source(&self, id: &str) -> Result<(Arc<Tree>, u64), Status> {
        let (tree, id, ino) = self.find(id).await?.ok_or_else(|| no_volume(id))?;
        if id.is_whole() || id.path.split('/').next() == Some(OWN) || !tree.has_quota(ino).await.map_err(status)? {
            let why = format!("this driver has not made the volume {id}: use `holdfast snapshot` on a mount");
            return Err(Status::invalid_argument(why));
        }
        Ok((tree, ino))
    }

    /// The directory with this id. None: there is none.
    pub(super) fn find<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Found>, Status>> {
        Box::pin(async move {
            let Some(id) = VolumeId::parse(id) else { return Ok(None) };
            let tree = match self.tree(&id.volume).await {
                Err(status) if status.code() == tonic::Code::NotFound => return Ok(None),
                tree => tree?,
            };
            match tree.find(&id.path).await {
                Ok(ino) => Ok(Some((tree, id, ino))),
                Err(ClientError::Refused(_)) => Ok(None),
                Err(error) => Err(status(error)),
            }
        })
    }

    /// Makes a volume without files. `wanted` is its size, and `most` the largest one that will do.
    pub(super) async fn create_empty(
        &self,
        class: &Class,
        id: VolumeId,
        (wanted, most): (u64, u64),
    ) -> Result<Volume, Status> {
        let tree = self.tree(&id.volume).await?;
        let (ino, is_new) = tree.make_dirs(&id.path, class.mode).await.map_err(status)?;
        if !is_new && dirs::note(&tree, ino).await.map_err(status)?.is_some() {
            return Err(Status::already_exists("the volume exists, and has a source"));
        }
        let found = tree.quota(ino).await.map_err(status)?.limits.unwrap_or_default().capacity_bytes;
        let fits = found >= wanted && (most == 0 || found <= most);
        let capacity = match found {
            // It is new, or an earlier call ended before it set the quota.
            0 => {
                if class.owner != (0, 0) {
                    tree.set_owner(ino, class.owner, class.mode).await.map_err(status)?;
                }
                tree.set_limits(ino, capacity(wanted)).await.map_err(status)?;
                wanted
            }
            found if fits => found,
            found => return Err(Status::already_exists(format!("the volume exists, with {found} bytes"))),
        };
        Ok(Volume { capacity_bytes: capacity as i64, volume_id: id.to_string(), ..Default::default() })
    }

    /// Deletes a volume with all its files. Returns when they are gone. If it is interrupted, the next call goes on.
    ///
    /// # Errors
    /// The cluster does not answer, or the directory was not made by this driver.
    pub async fn delete(&self, id: &str) -> Result<(), Status> {
        let _turn = self.turns.take(id, None)?;
        let Some((tree, id, ino)) = self.find(id).await? else { return Ok(()) };
        check_is_part(&id)?;
        if !tree.has_quota(ino).await.map_err(status)? {
            let why = format!("directory {} of volume {} has no quota of its own", id.path, id.volume);
            return Err(Status::failed_precondition(format!(
                "{why}, so this driver has not made it: delete it by hand"
            )));
        }
        tree.remove(&id.path).await.map_err(status)
    }

    /// Returns the new size.
    ///
    /// # Errors
    /// There is no such volume.
    pub(crate) async fn expand(&self, id: &str, range: Option<CapacityRange>) -> Result<u64, Status> {
        let (wanted, _) = sizes(range)?;
        let Some((tree, id, ino)) = self.find(id).await? else { return Err(no_volume(id)) };
        check_is_part(&id)?;
        let found = tree.quota(ino).await.map_err(status)?.limits.unwrap_or_default().capacity_bytes;
        if found >= wanted {
            return Ok(found);
        }
        tree.set_limits(ino, capacity(wanted)).await.map_err(status)?;
        Ok(wanted)
    }
}

/// Only people delete or limit a whole Holdfast volume.
fn check_is_part(id: &VolumeId) -> Result<(), Status> {
    if !id.is_whole() {
        return Ok(());
    }
    let name = &id.volume;
    Err(Status::failed_precondition(format!(
        "{name} is a whole Holdfast volume: see `holdfast destroy` and `holdfast quota`"
    )))
}

pub(super) fn no_volume(id: &str) -> Status {
    Status::not_found(format!("there is no volume \"{id}\""))
}
