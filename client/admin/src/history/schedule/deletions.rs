//! Deletes the objects of removed data, in volumes whose writers have no keys for that. The leader hands this job to a
//! session, as to a mount. A session keeps `destroy` out, so it is open only while the volume has deleted slices.

use super::{End, POLL, Runner, before};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_proto::{pb, role_keys};
use holdfast_vfs::Jobs;
use holdfast_volume::Volume;
use holdfast_volume::layers::{Purpose, Setup};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// A session stays for so long after its last work, so that a busy volume does not open one for each removal. After a
/// failure, the next attempt waits as long.
const LINGER: Duration = Duration::from_secs(30);
/// Bounds the queries of an idle process, however many volumes there are.
const VOLUME_PAUSE: Duration = Duration::from_millis(50);
/// If the cluster is silent for longer, the session is left to its timeout.
const CLOSE_MAX: Duration = Duration::from_secs(5);

/// The session of one volume.
struct Deleter {
    /// None: it could not be opened.
    volume: Option<Volume>,
    until: Instant,
}

async fn close(volume: Option<Volume>) {
    if let Some(volume) = volume {
        let _ = timeout(CLOSE_MAX, volume.layers().abandon()).await;
    }
}

impl Runner<'_> {
    pub(super) async fn delete_for_writers(&self, end: &End<'_>) {
        let mut deleters = BTreeMap::new();
        while before(end, Box::pin(self.tend_deleters(&mut deleters))).await.is_some() {
            before(end, sleep(POLL)).await;
        }
        futures::future::join_all(deleters.into_values().map(|deleter| close(deleter.volume))).await;
    }

    /// Opens the sessions that are needed, and closes the others. `deleters`: by the id of their volume.
    async fn tend_deleters(&self, deleters: &mut BTreeMap<u32, Deleter>) {
        let began = Instant::now();
        // The renewal of the lease reports a silent cluster.
        let Ok(volumes) = self.volumes().await else { return };
        for settings in volumes.iter().filter(|settings| role_keys::limits_writers(settings)) {
            sleep(VOLUME_PAUSE).await;
            let ask = pb::VolumeQuery { name: settings.name.clone(), without_sessions: true };
            if !self.meta.query_unbound(ask).await.is_ok_and(|answer| answer.reply.deleted_slices > 0) {
                continue;
            }
            let until = Instant::now() + LINGER;
            match deleters.get_mut(&settings.id) {
                Some(deleter) if deleter.volume.is_some() => deleter.until = until,
                Some(_) => {}
                None => {
                    let opened = self.open(settings, Jobs::OnlyDeletions).await;
                    let volume = opened.inspect_err(|error| self.report(settings, error)).ok();
                    deleters.insert(settings.id, Deleter { volume, until });
                }
            }
        }
        for (_, idle) in deleters.extract_if(.., |_, deleter| deleter.until < began) {
            close(idle.volume).await;
        }
    }

    /// Returns how many volumes have failed.
    pub(super) async fn delete_once(&self, volumes: &[pb::VolumeSettings], end: &End<'_>) -> usize {
        let mut failed = 0;
        for settings in volumes.iter().filter(|settings| role_keys::limits_writers(settings)) {
            match Box::pin(self.reclaim(settings, end)).await {
                Ok(count) => self.operator.tell(&format!(
                    "{}: deletions: done, {}",
                    settings.name,
                    counted(count, "slice", "slices")
                )),
                Err(error) => {
                    self.report(settings, &error);
                    failed += 1;
                }
            }
        }
        failed
    }

    async fn reclaim(&self, settings: &pb::VolumeSettings, end: &End<'_>) -> Result<u64, ClientError> {
        let interrupted = || ClientError::Failed("interrupted".to_owned());
        let volume = before(end, self.open(settings, Jobs::None)).await.ok_or_else(interrupted)??;
        let purged = before(end, volume.layers().vfs.data().reclaim()).await;
        close(Some(volume)).await;
        purged.ok_or_else(interrupted)?
    }

    async fn open(&self, settings: &pb::VolumeSettings, jobs: Jobs) -> Result<Volume, ClientError> {
        let mut setup = Setup::new(self.config.clone(), &settings.name, "upkeep", Purpose::Jobs);
        setup.vfs.jobs = jobs;
        setup.data.cache_bytes_max = 0;
        let volume = Volume::open(setup.into()).await?;
        let Some(error) = volume.layers().stores.unusable.clone() else { return Ok(volume) };
        close(Some(volume)).await;
        Err(error)
    }

    fn report(&self, settings: &pb::VolumeSettings, error: &ClientError) {
        self.operator.remark(&format!("{}: deletions: {error}", settings.name));
    }
}
