//! The copier makes backups in a replica, and brings their objects along. Objects are stored before the metadata that
//! names them, so each state there is complete. It has no local state.
//!
//! A sync pass begins after each hour with changes, each change of the pins, and each interruption. It lists the
//! replica, reads the state, copies the difference, and then follows the changes. If a long copy outlasts the 64 MiB of
//! changes that the node keeps, its backup still counts, and the next pass copies less.
//! - The primary bucket keeps the slices that were deleted after the position that the copier reports each second. That
//!   ends after ten minutes of silence or three days of lag. The next heartbeat is then refused, and a new pass begins.
//! - The replica deletes an unneeded block when the continuous window has passed the first backup that did not need it,
//!   unless a sparse backup names it. Log indexes play no part, so this holds across restores.
//! - A copier writes only within two seconds of having seen the object `replica/UUID-ID-CLUSTER`. `restore`, `load` and
//!   `config --bucket` delete that and the marker `replica/UUID-ID`, and wait as long. A request under way may still
//!   arrive: it deletes nothing that a kept backup needs, and uses no new session's names.
//! - If two clusters know the replica, the owner of the primary bucket deletes the other cluster's object. It then
//!   waits 48 seconds, or eight after `owner --take`. A running copier disputes and puts the object back, unless the
//!   operator has decided against it.
//! - A restore deletes the marker last, when the volume exists. If it is killed before, a hold keeps the chosen backup,
//!   and the restore's claim stops all pruning. The new owner's backups remove a marker that is left.
//! - Readers skip the replica for two seconds after four misses among one writer's newest slices, and for 30 seconds
//!   after a failure.

mod destination;
mod heartbeats;
mod inventory;
mod pins;
mod seat;
mod sync_pass;
mod transfer;

use super::follow::Signals;
use super::store::{Backup, Backups};
use super::{Job, Options, newer, remark_on_imports};
use crate::Operator;
use heartbeats::Heartbeats;
use holdfast_blocks::replica::named;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_daemon::text::counted::counted;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_volume::layers::owner::Guard;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use sync_pass::SyncPass;
use transfer::InFlightLimit;

/// Each attempt lists the replica, so the pauses between failures grow up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(120);

/// The backups in a replica, oldest first.
///
/// # Errors
/// The cluster or the store does not answer.
pub async fn list(config: MetaConfig, volume: &str, replica: &str) -> Result<Vec<Backup>, ClientError> {
    let status = MetaClient::connect(config).await?.volume(volume).await?;
    let storage = named(&status, replica)?.storage.clone().unwrap_or_default();
    Backups::open(&storage, volume, KeyRing::default())?.list().await
}

/// The replication job of one replica.
pub struct Copier {
    job: Job,
    heartbeats: Heartbeats,
    in_flight: InFlightLimit,
    /// The pause before the next sync pass. It grows with each failure.
    backoff: Cell<Duration>,
}

impl Copier {
    /// `upload_limit`: bytes a second, in place of the replica's own limit.
    ///
    /// # Errors
    /// The caller is no administrator, there is no such replica, or the cluster does not answer.
    pub async fn begin(
        config: MetaConfig,
        volume: &str,
        replica: &str,
        options: &Options,
        upload_limit: Option<u64>,
        operator: Arc<dyn Operator>,
    ) -> Result<Copier, ClientError> {
        holdfast_daemon::process::resources::allow_all_descriptors();
        let (job, status) = Job::connect(config, volume, options, operator).await?;
        let heartbeats = Heartbeats::new(job.meta.clone(), named(&status, replica)?.clone(), upload_limit);
        remark_on_imports(&status, "no replica gets", &*job.operator);
        let is_encrypted = |all: Vec<Backup>| all.last().is_some_and(|newest| newest.is_encrypted);
        if job.settings.backup_key.is_some() {
            job.check_key(&job.settings, &job.backups).await?;
        } else if job.keys.current().is_empty() && job.backups.list().await.is_ok_and(is_encrypted) {
            let why = "the volume's backups are encrypted, and the replica would show all names: pass --key";
            return Err(ClientError::Usage(why.to_owned()));
        }
        newer::warn_of_replicas(&status, &*job.operator).await;
        // This also enters the pins of older clients. A primary bucket that does not answer fails the sync pass.
        match job.catalog(&job.settings).look_for_copies(&Guard::open(&job.meta, &job.settings)?).await {
            Ok(()) | Err(ClientError::Object(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(Copier { job, heartbeats, in_flight: InFlightLimit::default(), backoff: Cell::default() })
    }

    /// Makes one backup in the replica, and prunes. Returns the new backup, and all that are kept.
    ///
    /// # Errors
    /// The cluster or a store does not answer, or the backup lacks blocks that were never uploaded.
    pub async fn once(mut self) -> Result<(Backup, Vec<Backup>), ClientError> {
        self.job.is_single = true;
        self.run_pass(async |pass| {
            let made = pass.make(false).await?;
            let kept = pass.prune(&made.backup, made.unneeded, &made.slices).await?;
            match pass.transfer.lacking_count() {
                0 => Ok((made.backup, kept)),
                count => Err(ClientError::Failed(format!(
                    "the replica lacks {} never uploaded",
                    counted(count, "block that was", "blocks that were")
                ))),
            }
        })
        .await
    }

    /// Replicates until `stop` is ready, and then copies the changes that are on their way.
    ///
    /// # Errors
    /// The replica was removed or restored, or a new cluster has replaced the nodes.
    pub async fn follow(self, stop: impl Future) -> Result<(), ClientError> {
        let this = Rc::new(self);
        tokio::select! {
            biased;
            why = this.heartbeats.until_end() => Err(why),
            () = this.job.run(|signals| this.clone().follow_one(signals), stop) => Ok(()),
        }
    }

    async fn follow_one(self: Rc<Self>, Signals { ready, due, stop }: Signals) -> Result<(), ClientError> {
        let pause = self.backoff.replace((2 * self.backoff.get() + Duration::from_secs(1)).min(BACKOFF_MAX));
        tokio::time::sleep(pause).await;
        let work = async |pass: &SyncPass<'_>| {
            let made = pass.make(true).await?;
            self.backoff.take();
            // The receiver is gone if a signal came.
            let _ = ready.send(made.backup.clone());
            destination::follow(pass, made, &due, &stop).await
        };
        let ended = self.run_pass(work).await;
        if self.heartbeats.has_ended() {
            // No new backup will follow.
            std::future::pending::<()>().await;
        }
        ended
    }

    /// Runs work under the lease, and tells the cluster why it has failed.
    async fn run_pass<T>(
        &self,
        work: impl AsyncFnOnce(&SyncPass<'_>) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let attended = async {
            let pass = SyncPass::open(&self.job, &self.heartbeats, &self.in_flight).await?;
            pass.run_with_heartbeats(Box::pin(work(&pass))).await
        };
        let done = Box::pin(attended).await;
        self.heartbeats.end_pass(done.as_ref().err()).await;
        done
    }
}
