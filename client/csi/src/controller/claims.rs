//! Claims: makes a volume for each PersistentVolumeClaim of our StorageClasses, enlarges it when the claim grows, and
//! deletes it after the claim. `jobs` decides what there is to do. Each step can be repeated, so a controller
//! that ended half-way, or a second one beside it, does no harm.

use super::class;
use super::jobs::{
    Job, access_modes, capacity, check, check_class, class_of, is_our_claim, is_our_volume, jobs, name_of, requested,
    volume_for, without_finalizer,
};
use super::kube::{Kube, Refusal, Resource, Seen, Send};
use super::objects::{Claim, Metadata, StorageClass, Volume};
use super::sources;
use super::volumes::Volumes;
use crate::DRIVER;
use crate::spec::volume_capability::access_mode::Mode;
use crate::spec::volume_capability::{AccessMode, AccessType, MountVolume};
use crate::spec::{CapacityRange, CreateVolumeRequest, VolumeCapability};
use holdfast_daemon::process::task;
use holdfast_proto::date::rfc3339;
use serde_json::json;
use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::task::JoinSet;

pub(crate) const CLAIMS: &str = "/api/v1/persistentvolumeclaims";
pub(crate) const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
/// Jobs at the same time. Deletions and clones may take long, so they get only a part.
const JOBS_MAX: usize = 32;
const LONG_JOBS_MAX: usize = 8;
/// Pause after a job that failed. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(120);
/// Time for the cluster to tell of what a job has changed.
const SHOWS_WITHIN: Duration = Duration::from_secs(2);

struct Provisioner {
    kube: Arc<Kube>,
    volumes: Arc<Volumes>,
}

/// The last try of a job.
struct Tried {
    /// None: it runs.
    next: Option<Instant>,
    pause: Duration,
}

/// Works for ever.
pub async fn run(kube: Arc<Kube>, volumes: Arc<Volumes>) {
    let seen_claims = follow(&kube, CLAIMS, is_our_claim);
    let seen_volumes = follow(&kube, VOLUMES, is_our_volume);
    let provisioner = Arc::new(Provisioner { kube, volumes });
    let mut tried: HashMap<String, Tried> = HashMap::new();
    let (mut running, mut long_jobs) = (JoinSet::new(), 0);
    loop {
        let due = jobs(&seen_claims.objects.lock(), &seen_volumes.objects.lock());
        tried.retain(|id, last| last.next.is_none() || due.iter().any(|job| job.id() == *id));
        for job in due {
            let (id, is_long) = (job.id(), job.is_long());
            let last = tried.entry(id.clone()).or_insert(Tried { next: Some(Instant::now()), pause: Duration::ZERO });
            let is_due = last.next.is_some_and(|next| next <= Instant::now());
            if !is_due || running.len() >= JOBS_MAX || (is_long && long_jobs >= LONG_JOBS_MAX) {
                continue;
            }
            last.next = None;
            long_jobs += usize::from(is_long);
            let provisioner = provisioner.clone();
            running.spawn(async move { (id, is_long, provisioner.work(job).await) });
        }
        tokio::select! {
            () = seen_claims.changed.notified() => {}
            () = seen_volumes.changed.notified() => {}
            () = tokio::time::sleep(PAUSE_MIN) => {}
            Some(Ok((id, is_long, done))) = running.join_next() => {
                long_jobs -= usize::from(is_long);
                if let Some(last) = tried.get_mut(&id) {
                    last.pause = if done { Duration::ZERO } else { (last.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX) };
                    last.next = Some(Instant::now() + last.pause.max(SHOWS_WITHIN));
                }
            }
        }
    }
}

/// Starts a task that keeps the returned objects up to date.
fn follow<T>(kube: &Arc<Kube>, path: &'static str, keeps: fn(&T) -> bool) -> Arc<Seen<T>>
where
    T: Resource + std::marker::Send + 'static,
{
    let seen = Arc::new(Seen::new(keeps));
    let kube = kube.clone();
    let followed = seen.clone();
    task::spawn(async move { kube.follow(path, &followed).await });
    seen
}

impl Provisioner {
    /// False: it must be tried again.
    async fn work(&self, job: Job) -> bool {
        let done = match &job {
            Job::Make(claim) => Box::pin(self.make(claim)).await,
            Job::Enlarge { claim, volume } => Box::pin(self.enlarge(claim, volume)).await,
            Job::Reorder(volume) => self.reorder(volume).await,
            Job::Delete(volume) => Box::pin(self.delete(volume)).await,
            Job::Forget(volume) => self.forget(volume).await,
        };
        let name = &job.about().name;
        match done {
            Ok(what) => tracing::info!(name, "{what}"),
            Err(why) => {
                tracing::error!(name, why, "cannot give a claim what it needs");
                self.tell(job.about(), &why).await;
                return false;
            }
        }
        true
    }

    async fn make(&self, claim: &Claim) -> Result<&'static str, String> {
        let class: StorageClass = self.kube.get(&format!("{CLASSES}/{}", class_of(claim)?)).await.map_err(words)?;
        check_class(claim, &class)?;
        let mut parameters = class.parameters.clone();
        let Metadata { namespace, name, .. } = &claim.metadata;
        class::add_claim(&mut parameters, namespace.clone(), name.clone(), name_of(claim));
        let secret = class::secret(&parameters)?;
        check(claim)?;
        let wanted = requested(claim).and_then(|bytes| i64::try_from(bytes).ok()).ok_or("the claim names no size")?;
        let mode = AccessMode { mode: Mode::MultiNodeMultiWriter.into() };
        let ability =
            VolumeCapability { access_mode: Some(mode), access_type: Some(AccessType::Mount(MountVolume::default())) };
        let request = CreateVolumeRequest {
            name: name_of(claim),
            capacity_range: Some(CapacityRange { required_bytes: wanted, limit_bytes: 0 }),
            volume_capabilities: vec![ability],
            parameters,
            volume_content_source: sources::of(&self.kube, claim).await?,
            ..Default::default()
        };
        let made = self.volumes.create(request).await.map_err(|status| status.message().to_owned())?;
        let volume = volume_for(claim, &class, secret, &made.volume_id, made.capacity_bytes as u64);
        match self.kube.send(Send::Create, VOLUMES, &volume).await {
            Err(Refusal { status: 409, .. }) => {}
            sent => sent.map_err(words)?,
        }
        Ok("made a volume")
    }

    async fn enlarge(&self, claim: &Claim, volume: &Volume) -> Result<&'static str, String> {
        let wanted = requested(claim).and_then(|bytes| i64::try_from(bytes).ok()).ok_or("the claim names no size")?;
        let id = &volume.spec.csi.volume_handle;
        let range = CapacityRange { required_bytes: wanted, limit_bytes: 0 };
        let bytes = self.volumes.expand(id, Some(range)).await.map_err(|status| status.message().to_owned())?;
        let capacity = json!({"capacity": {"storage": capacity(claim, bytes)}});
        let path = path_of_volume(volume);
        self.kube.send(Send::Merge, &path, &json!({"spec": capacity})).await.map_err(words)?;
        let path = format!("{}/status", path_of(claim));
        self.kube.send(Send::Merge, &path, &json!({"status": capacity})).await.map_err(words)?;
        Ok("enlarged a volume")
    }

    async fn reorder(&self, volume: &Volume) -> Result<&'static str, String> {
        let change = json!({"spec": {"accessModes": access_modes(&volume.spec.access_modes)}});
        self.kube.send(Send::Merge, &path_of_volume(volume), &change).await.map_err(words)?;
        Ok("reordered the access modes of a volume")
    }

    async fn delete(&self, volume: &Volume) -> Result<&'static str, String> {
        let id = &volume.spec.csi.volume_handle;
        self.volumes.delete(id).await.map_err(|status| status.message().to_owned())?;
        let path = path_of_volume(volume);
        for (how, object) in [(Send::Merge, without_finalizer(volume)), (Send::Delete, json!({}))] {
            match self.kube.send(how, &path, &object).await {
                Err(Refusal { status: 404, .. }) => break,
                sent => sent.map_err(words)?,
            }
        }
        Ok("deleted a volume")
    }

    async fn forget(&self, volume: &Volume) -> Result<&'static str, String> {
        let path = path_of_volume(volume);
        match self.kube.send(Send::Merge, &path, &without_finalizer(volume)).await {
            Err(Refusal { status: 404, .. }) => {}
            sent => sent.map_err(words)?,
        }
        Ok("forgot a volume, whose files stay")
    }

    /// Shows a failure where `kubectl describe` finds it.
    async fn tell(&self, about: &Metadata, why: &str) {
        let now = rfc3339(UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs() as i64));
        let own_namespace = Some(about.namespace.as_str()).filter(|namespace| !namespace.is_empty());
        let namespace = own_namespace.unwrap_or("default");
        let kind = if own_namespace.is_none() { "PersistentVolume" } else { "PersistentVolumeClaim" };
        let event = json!({
            "metadata": {"generateName": format!("{}.", about.name), "namespace": namespace},
            "involvedObject": {
                "apiVersion": "v1", "kind": kind, "namespace": own_namespace, "name": about.name, "uid": about.uid,
            },
            "type": "Warning", "reason": "VolumeFailed", "message": why, "source": {"component": DRIVER},
            "firstTimestamp": now, "lastTimestamp": now, "count": 1,
        });
        if let Err(error) =
            self.kube.send(Send::Create, &format!("/api/v1/namespaces/{namespace}/events"), &event).await
        {
            tracing::warn!(%error, "cannot write an event");
        }
    }
}

fn words(error: impl Display) -> String {
    error.to_string()
}

fn path_of(claim: &Claim) -> String {
    format!("/api/v1/namespaces/{}/persistentvolumeclaims/{}", claim.metadata.namespace, claim.metadata.name)
}

fn path_of_volume(volume: &Volume) -> String {
    format!("{VOLUMES}/{}", volume.metadata.name)
}
