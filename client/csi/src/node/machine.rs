//! The node service: puts volumes at the places where the kubelet wants them. All volumes of a machine with the same
//! options share one mount, which `keeper` serves.

use super::renewal;
use super::targets::{self, Target, Targets};
use crate::controller::{SECRET_ATTRIBUTE, check_abilities};
use crate::mounts::{Entry, Mounts, Wanted};
use crate::registration::registration_server::Registration;
use crate::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use crate::spares::Spares;
use crate::spec::node_server::Node;
use crate::spec::node_service_capability::{Rpc, Type, rpc};
use crate::spec::volume_capability::AccessType;
use crate::spec::volume_capability::access_mode::Mode;
use crate::spec::*;
use crate::volume_id::VolumeId;
use holdfast_common::error::{ClientError, Context};
use holdfast_meta::url::MetaUrl;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

/// The kubelet asks again after two minutes.
const MOUNT_DEADLINE: Duration = Duration::from_secs(60);
/// A mount that nobody uses any more stays for so long: the next pod may want it.
const IDLE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);
const LOOKS_EVERY: Duration = Duration::from_secs(1);
const TAKEN: &str = "another volume is there, or the same one otherwise";

/// The machine's part of the driver.
pub struct Machine {
    pub name: String,
    /// The metadata cluster.
    pub url: MetaUrl,
    pub mounts: Mounts,
    pub targets: Targets,
    /// Path of the socket on which the driver listens, as the kubelet sees it.
    pub socket: PathBuf,
    /// Created when the kubelet has registered the driver.
    ready_file: Option<PathBuf>,
    /// Until when each mount stays even without a target. Held while targets change.
    turn: Mutex<HashMap<String, Instant>>,
}

fn failed(error: io::Error) -> Status {
    Status::internal(error.to_string())
}

fn given<'a>(what: &str, value: &'a str) -> Result<&'a str, Status> {
    if value.is_empty() { Err(Status::invalid_argument(format!("no {what} is given"))) } else { Ok(value) }
}

/// For a new thread that may wait for a mount. No signal ends such a wait. So after the driver's end, the thread would
/// keep the spares open, and with them the dead mount that it waits for.
///
/// # Safety
/// From now on, the thread uses no descriptor but stderr and those that it opens.
pub(super) unsafe fn drop_descriptors() {
    // SAFETY: only this thread loses descriptors. If the call fails, it goes on sharing them.
    unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_UNSHARE) };
}

/// Runs work that may wait for a mount, on a thread without the descriptors of this process.
fn on_mounts<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let apart = || {
        // SAFETY: `work` opens all that it uses.
        unsafe { drop_descriptors() };
        work()
    };
    let ended = tokio::task::block_in_place(|| std::thread::scope(|scope| scope.spawn(apart).join()));
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl Machine {
    pub fn new(name: String, url: MetaUrl, dir: &Path, ready_file: Option<PathBuf>) -> Machine {
        let (mounts, targets) = (Mounts(dir.join("mounts")), Targets(dir.join("targets")));
        Machine { name, url, mounts, targets, socket: dir.join("csi.sock"), ready_file, turn: Mutex::default() }
    }

    /// # Errors
    /// The directories cannot be made.
    pub(crate) fn make_dirs(&self) -> Result<(), ClientError> {
        for dir in [&self.mounts.0, &self.targets.0] {
            let made = std::fs::create_dir_all(dir);
            made.context(dir.display())?;
        }
        Ok(())
    }

    /// Keeps targets alive, and ends mounts that nobody uses.
    pub(crate) async fn keep_targets(&self, spares: &Spares) {
        loop {
            if let Err(error) = self.look_after(spares).await {
                tracing::error!(%error, "cannot look after the volumes of pods");
            }
            tokio::time::sleep(LOOKS_EVERY).await;
        }
    }

    async fn look_after(&self, spares: &Spares) -> io::Result<()> {
        let mut stays = self.turn.lock().await;
        let targets = on_mounts(|| self.targets.look_after(&self.mounts))?;
        stays.retain(|_, until| *until > Instant::now());
        for entry in self.mounts.entries()? {
            let is_used = targets.iter().any(|target| target.mount == entry.key) || stays.contains_key(&entry.key);
            // A mount that waits for its next keeper may have unsaved data.
            if !is_used && entry.wanted().is_ok() && !spares.waits(&entry.key) {
                entry.give_up()?;
            }
        }
        Ok(())
    }

    /// Whether the volume is at its place already. The kubelet repeats its call for as long as the pod runs, with the
    /// Secret and the options of that moment. A running pod keeps its options.
    async fn republish(
        &self,
        path: &Path,
        id: &VolumeId,
        read_only: bool,
        secrets: &BTreeMap<String, String>,
    ) -> Result<bool, Status> {
        let _turn = self.turn.lock().await;
        let Some(there) = self.targets.get(path).map_err(failed)? else { return Ok(false) };
        let entry = self.mounts.entry(&there.mount);
        let Ok(wanted) = entry.wanted() else { return Ok(false) };
        let is_volume = wanted.meta.rsplit('/').next() == Some(&id.volume);
        // The controller may have reordered the access modes since the pod has started.
        if !is_volume || there.directory != id.path || (read_only && !there.read_only) {
            return Err(Status::already_exists(TAKEN));
        }
        renewal::offer(secrets, there, &entry, &self.targets).map(|()| true).map_err(failed)
    }

    async fn publish(&self, request: NodePublishVolumeRequest) -> Result<(), Status> {
        let id = given("volume", &request.volume_id)?;
        let path = PathBuf::from(given("target path", &request.target_path)?);
        let ability = request.volume_capability.ok_or_else(|| Status::invalid_argument("no capability is given"))?;
        check_abilities(std::slice::from_ref(&ability))?;
        let id = VolumeId::parse(id).ok_or_else(|| Status::not_found(format!("there is no volume \"{id}\"")))?;
        let mode = ability.access_mode.unwrap_or_default().mode();
        let (mut options, group) = match ability.access_type {
            Some(AccessType::Mount(mount)) => (mount.mount_flags, mount.volume_mount_group),
            _ => (Vec::new(), String::new()),
        };
        let group = group_id(&group)?;
        let reads_only = matches!(mode, Mode::SingleNodeReaderOnly | Mode::MultiNodeReaderOnly);
        let read_only = request.readonly || reads_only || options.iter().any(|option| option == "ro");
        // One mount serves those who write and those who only read.
        options.retain(|option| option != "ro" && option != "rw");
        if self.republish(&path, &id, read_only, &request.secrets).await? {
            return Ok(());
        }
        let meta = self.url.with_volume(&id.volume);
        if let Some(secret) = request.volume_context.get(SECRET_ATTRIBUTE).filter(|_| request.secrets.is_empty()) {
            return Err(Status::invalid_argument(format!("the Secret {secret} is empty")));
        }
        let wanted = Wanted::new(meta, options, &request.secrets)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let entry = {
            let mut stays = self.turn.lock().await;
            let entry = self.mounts.want(&wanted, &request.secrets).map_err(failed)?;
            stays.insert(entry.key.clone(), Instant::now() + MOUNT_DEADLINE + IDLE);
            entry
        };
        wait_for(&entry).await?;
        let (mount, certificate) = (entry.key.clone(), wanted.certificate.clone());
        let target = Target { path, mount, directory: id.path.clone(), read_only, certificate };
        let mut stays = self.turn.lock().await;
        if !entry.serves(&wanted) {
            return Err(Status::unavailable("the certificate was just renewed: try again"));
        }
        stays.insert(entry.key, Instant::now() + IDLE);
        match self.targets.get(&target.path).map_err(failed)? {
            Some(there) if there == target => return Ok(()),
            Some(_) => return Err(Status::already_exists(TAKEN)),
            None => {}
        }
        let add = || {
            if let Some(group) = group {
                targets::give_to(group, &target, &self.mounts)?;
            }
            self.targets.add(&target, &self.mounts)
        };
        match on_mounts(add) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(Status::not_found(format!("there is no volume \"{id}\"")))
            }
            added => added.map_err(failed),
        }
    }
}

/// The pod's `fsGroup`, if it has one.
fn group_id(group: &str) -> Result<Option<u32>, Status> {
    let id = (!group.is_empty()).then(|| group.parse()).transpose();
    id.map_err(|_| Status::invalid_argument(format!("\"{group}\" is not the number of a group")))
}

/// Waits until the keeper has mounted it, or has failed to. The kubelet makes one call at a time for each volume
/// handle, so a wait for a further attempt would block other pods. It repeats the call by itself.
async fn wait_for(entry: &Entry) -> Result<(), Status> {
    let deadline = Instant::now() + MOUNT_DEADLINE;
    loop {
        let error = entry.error();
        match (entry.device(), error) {
            (Ok(Some(_)), _) => return Ok(()),
            // The keeper was just removing a mount of the same kind.
            (Ok(None), _) if entry.wanted().is_err() => return Err(Status::unavailable("try again")),
            (Ok(None), Some(why)) => {
                return Err(Status::failed_precondition(format!("the volume is not mounted: {why}")));
            }
            (Ok(None), None) if Instant::now() < deadline => tokio::time::sleep(POLL).await,
            (Ok(None), None) => {
                return Err(Status::unavailable(
                    "the volume is not mounted: does `holdfast csi mounts` run on this machine?",
                ));
            }
            (Err(error), _) => return Err(Status::internal(error.to_string())),
        }
    }
}

fn usage(of: &Path) -> io::Result<Vec<VolumeUsage>> {
    let found = nix::sys::statvfs::statvfs(of)?;
    let usage = |unit: volume_usage::Unit, total: u64, free: u64, size: u64| VolumeUsage {
        unit: unit.into(),
        total: (total * size) as i64,
        available: (free * size) as i64,
        used: (total.saturating_sub(free) * size) as i64,
    };
    Ok(vec![
        usage(volume_usage::Unit::Bytes, found.blocks(), found.blocks_available(), found.fragment_size()),
        usage(volume_usage::Unit::Inodes, found.files(), found.files_available(), 1),
    ])
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Node for Arc<Machine> {
    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Answer<NodePublishVolumeResponse> {
        self.publish(request.into_inner()).await?;
        Ok(Response::new(NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Answer<NodeUnpublishVolumeResponse> {
        given("volume", &request.get_ref().volume_id)?;
        let path = PathBuf::from(given("target path", &request.get_ref().target_path)?);
        let mut stays = self.turn.lock().await;
        if let Some(target) = self.targets.get(&path).map_err(failed)? {
            stays.insert(target.mount, Instant::now() + IDLE);
        }
        on_mounts(|| self.targets.remove(&path)).map_err(failed)?;
        Ok(Response::new(NodeUnpublishVolumeResponse {}))
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<NodeGetVolumeStatsRequest>,
    ) -> Answer<NodeGetVolumeStatsResponse> {
        given("volume", &request.get_ref().volume_id)?;
        let path = PathBuf::from(given("path", &request.get_ref().volume_path)?);
        if self.targets.get(&path).map_err(failed)?.is_none() {
            return Err(Status::not_found(format!("no volume is at {}", path.display())));
        }
        let usage = on_mounts(|| usage(&path)).map_err(failed)?;
        Ok(Response::new(NodeGetVolumeStatsResponse { usage }))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<NodeGetCapabilitiesRequest>,
    ) -> Answer<NodeGetCapabilitiesResponse> {
        let can = [rpc::Type::GetVolumeStats, rpc::Type::VolumeMountGroup];
        let ability =
            |ability: rpc::Type| NodeServiceCapability { r#type: Some(Type::Rpc(Rpc { r#type: ability.into() })) };
        let capabilities = can.map(ability).to_vec();
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities }))
    }

    async fn node_get_info(&self, _: Request<NodeGetInfoRequest>) -> Answer<NodeGetInfoResponse> {
        Ok(Response::new(NodeGetInfoResponse { node_id: self.name.clone(), ..Default::default() }))
    }
}

/// The kubelet finds the driver by this service.
#[tonic::async_trait]
impl Registration for Arc<Machine> {
    async fn get_info(&self, _: Request<InfoRequest>) -> Answer<PluginInfo> {
        Ok(Response::new(PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: crate::DRIVER.to_owned(),
            endpoint: self.socket.to_string_lossy().into_owned(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        request: Request<RegistrationStatus>,
    ) -> Answer<RegistrationStatusResponse> {
        match request.get_ref() {
            RegistrationStatus { plugin_registered: true, .. } => {
                tracing::info!("the kubelet knows this driver");
                self.ready_file.iter().for_each(|file| crate::announce_ready(file));
            }
            RegistrationStatus { error, .. } => tracing::error!(%error, "the kubelet refuses this driver"),
        }
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}
