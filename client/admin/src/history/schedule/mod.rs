//! Runs backups, snapshots and periodic checks for all volumes of a cluster. The schedule is in the cluster, so any
//! process on any machine can go on with it. Of several such processes, one has the lease and works; the others stand
//! by.

mod backups;
mod checks;
mod deletions;
mod folders;
mod identity;
mod keys;
mod probes;
mod snapshots;
mod usage;

use crate::Operator;
use crate::wildcard::Wildcard;
use futures::FutureExt;
use futures::future::{LocalBoxFuture, Shared};
use holdfast_blocks::object::rates::Rate;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::check_admin;
use holdfast_meta::checks::lease;
use holdfast_meta::config::{MetaConfig, host};
use holdfast_proto::checks::{KEYLESS_VOLUMES_MAX, LEASE_S};
use holdfast_proto::pb::{self, Check};
use identity::Identity;
use keys::MissingKeys;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Between two looks for new work.
const POLL: Duration = Duration::from_secs(2);
const RENEWAL: Duration = Duration::from_secs(LEASE_S as u64 / 5);

/// Ready when the work must end.
type End<'a> = Shared<LocalBoxFuture<'a, ()>>;

pub struct Options {
    pub periods: pb::CheckPeriods,
    /// Bytes a second, for all volumes together. 0: no limit.
    pub scrub_rate: u64,
    pub backup_key: Option<PathBuf>,
    /// As `backup::Options::keep`. None: as each volume says.
    pub keep: Option<usize>,
    pub excluded: Vec<Wildcard>,
    pub without_backups: Vec<Wildcard>,
    /// With this file, a restarted process need not wait until the lease of its killed predecessor expires.
    pub lock_file: Option<PathBuf>,
    /// Where this machine has the key of the certificate authority, if it has that.
    pub authority_key: PathBuf,
}

pub struct Runner<'a> {
    config: MetaConfig,
    meta: MetaClient,
    options: Options,
    scrub_rate: Rate,
    missing_keys: MissingKeys,
    /// Ids of the volumes whose fsck is due at once, because a probe has found a loss.
    suspects: Mutex<BTreeSet<u32>>,
    operator: &'a dyn Operator,
}

fn is_among(patterns: &[Wildcard], volume: &pb::VolumeSettings) -> bool {
    patterns.iter().any(|pattern| pattern.matches(volume.name.as_bytes()))
}

/// None: the end has come first.
async fn before<T>(end: &End<'_>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = end.clone() => None,
        done = work => Some(done),
    }
}

impl<'a> Runner<'a> {
    /// # Errors
    /// The cluster does not answer, or the caller is no administrator.
    pub async fn new(config: MetaConfig, options: Options, operator: &'a dyn Operator) -> Result<Self, ClientError> {
        let (meta, scrub_rate) = (MetaClient::connect(config.clone()).await?, Rate::default());
        check_admin(&config).await?;
        scrub_rate.set(options.scrub_rate);
        Ok(Runner {
            config,
            meta,
            options,
            scrub_rate,
            missing_keys: MissingKeys::default(),
            suspects: Mutex::default(),
            operator,
        })
    }

    fn suspects(&self) -> MutexGuard<'_, BTreeSet<u32>> {
        self.suspects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes one backup of each volume, and runs each check that is switched on as a whole, due or not.
    ///
    /// # Errors
    /// Something has failed or has found a problem. All the rest was done.
    pub async fn once(&self, stop: impl Future) -> Result<(), ClientError> {
        let (end, volumes) = (stop.map(drop).boxed_local().shared(), self.volumes().await?);
        let failed = self.snapshot_once(&volumes, &end).await;
        let failed = failed + self.back_up_once(&end).await? + self.check_once(&volumes, &end).await;
        let failed = failed + self.delete_once(&volumes, &end).await + self.probe_once(&volumes, &end).await;
        let failed = failed + self.measure_once(&volumes, &end).await;
        before(&end, Box::pin(self.close_folders())).await.iter().flatten().for_each(|line| self.operator.remark(line));
        match failed {
            0 => Ok(()),
            _ if end.peek().is_some() => Err(ClientError::Failed("interrupted".to_owned())),
            _ => Err(ClientError::Failed(format!(
                "{} found problems",
                counted(failed, "backup or check has failed, or has", "backups or checks have failed, or have")
            ))),
        }
    }

    /// Works or stands by until `stop` is ready.
    ///
    /// # Errors
    /// A new cluster has replaced the nodes. Only a new process can work for that one.
    pub async fn run(&self, stop: impl Future) -> Result<(), ClientError> {
        let stop = stop.map(drop).boxed_local().shared();
        let identity = Identity::new(self.options.lock_file.as_deref());
        before(&stop, self.end_lease_of_predecessor(&identity)).await;
        if stop.peek().is_some() {
            return Ok(());
        }
        identity.record();
        let runner = identity.name.clone();
        let offer = pb::LeaseUpkeepOp { runner, periods: Some(self.options.periods), ..Default::default() };
        while before(&stop, self.until_lease(&offer, true)).await.is_some() {
            self.meta.dead_end().map_or(Ok(()), Err)?;
            self.operator.tell("this process runs the upkeep now");
            let end = before(&stop, self.until_lease(&offer, false)).map(drop).boxed_local().shared();
            // A part of a scrub may take hours, and must not delay the other checks.
            tokio::join!(
                self.back_up(&end),
                self.probe_when_due(&end),
                self.snapshot_when_due(&end),
                self.measure_when_due(&end),
                self.keep_folders_closed(&end),
                self.delete_for_writers(&end),
                self.check_when_due(&[Check::Verify, Check::Fsck, Check::Gc], &end),
                self.check_when_due(&[Check::Scrub], &end)
            );
        }
        // If this fails, the lease runs out.
        let _ = tokio::time::timeout(RENEWAL, lease(&self.config, &pb::LeaseUpkeepOp { ends: true, ..offer })).await;
        Ok(())
    }

    /// The cluster ignores this if another process has the lease. If it fails, the lease expires.
    async fn end_lease_of_predecessor(&self, identity: &Identity) {
        let Some(runner) = identity.predecessor.clone() else { return };
        let end = pb::LeaseUpkeepOp { runner, periods: Some(self.options.periods), ends: true, ..Default::default() };
        let _ = tokio::time::timeout(2 * RENEWAL, lease(&self.config, &end)).await;
    }

    /// Asks for the lease until this process has it or has lost it, or the cluster is gone for good.
    async fn until_lease(&self, offer: &pb::LeaseUpkeepOp, is_held: bool) {
        let mut known = offer.runner.clone();
        while self.meta.dead_end().is_none() {
            match tokio::time::timeout(2 * RENEWAL, self.request_lease(offer)).await {
                Ok(Ok(runner)) if (runner == offer.runner) == is_held => return,
                Ok(Ok(runner)) if runner != known => {
                    self.operator.tell(&format!("standing by: {runner} runs the upkeep"));
                    known = runner;
                }
                Ok(Ok(_)) => {}
                Ok(Err(error)) => self.operator.remark(&error.to_string()),
                Err(_) => self.operator.remark("no leader answers: see `holdfast cluster status`"),
            }
            tokio::time::sleep(RENEWAL).await;
        }
    }

    /// Returns the process that has the lease now.
    async fn request_lease(&self, offer: &pb::LeaseUpkeepOp) -> Result<String, ClientError> {
        let volumes = self.meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes;
        let mut keyless_volumes = self.missing_keys.ids(self.options.backup_key.as_deref(), &volumes);
        let missing_keys = Some(keyless_volumes.len() as u32);
        keyless_volumes.truncate(KEYLESS_VOLUMES_MAX);
        let has_authority = self.options.authority_key.exists();
        let machine = Some(pb::UpkeepMachine { host: host(), has_authority, keyless_volumes, offered: 0 });
        lease(&self.config, &pb::LeaseUpkeepOp { missing_keys, machine, ..offer.clone() }).await
    }

    async fn volumes(&self) -> Result<Vec<pb::VolumeSettings>, ClientError> {
        let mut volumes = self.meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes;
        volumes.retain(|volume| !is_among(&self.options.excluded, volume));
        Ok(volumes)
    }
}
