//! Backups of a volume's metadata, in its bucket. A backup is the state at one moment. Clients do not wait for
//! it. The cluster keeps the objects that the remaining backups need.
//!
#![doc = include_str!("backups.md")]

mod clock;
pub mod copier;
mod follow;
mod idle;
mod keys;
mod legacy;
pub mod marks;
pub(crate) mod moving;
pub(crate) mod needs;
pub(crate) mod newer;
pub mod policy;
pub mod prune;
mod release;
pub(crate) mod retention;
pub(crate) mod sparse;
mod state;
mod stream;
mod unfinished;

pub(crate) use holdfast_backups::{changes, store};
pub use store::Backup;

use crate::time;
use crate::volume::catalog::Catalog;
use crate::volume::objects::marker;
use crate::volume::storage::BucketOptions;
use crate::{Operator, upkeep};
use clock::{Clock, Seconds};
use holdfast_backups::completeness;
use holdfast_backups::holds::PINNED_UNTIL;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{check_admin, cluster_status, leader_of};
use holdfast_meta::config::MetaConfig;
use holdfast_meta::upkeep::Upkeep;
use holdfast_proto::limits::BACKUP_KEEPS_OBJECTS_S;
use holdfast_proto::{custody, pb};
use holdfast_volume::layers::owner::{COPY_HAS_TAKEN, Guard, is_full};
use keys::JobKeys;
use prune::LastPruning;
use release::{DeletedSlices, Release};
use sparse::Sieve;
use state::{WrittenState, write_state};

use holdfast_blocks::replica::named;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;
use store::{Backups, History, Sequence, Stored, chosen_keys, locate};
use tonic::Streaming;
use unfinished::Bucket;

/// A backup in a list.
pub struct Listed {
    pub backup: Backup,
    /// The hosts whose readers hold it.
    pub holders: Vec<String>,
}

/// The backups of a volume or of its replica, oldest first, with a warning for each damaged one. With a bucket, the
/// cluster is not asked.
///
/// # Errors
/// The cluster or the object store does not answer.
pub async fn list(
    config: MetaConfig,
    volume: &str,
    bucket: Option<BucketOptions>,
    replica: Option<&str>,
    operator: &dyn Operator,
) -> Result<Vec<Listed>, ClientError> {
    let mut status = pb::VolumeStatusReply::default();
    let storage = match (&bucket, replica) {
        (Some(bucket), _) => locate(bucket.storage(operator)?, &bucket.url, volume, operator).await?,
        (None, Some(replica)) => named(&MetaClient::connect(config.clone()).await?.volume(volume).await?, replica)?
            .storage
            .clone()
            .unwrap_or_default(),
        (None, None) => {
            status = MetaClient::connect(config.clone()).await?.volume(volume).await?;
            status.settings.clone().and_then(|settings| settings.storage).unwrap_or_default()
        }
    };
    let backups = Backups::open(&storage, volume, KeyRing::default())?;
    if let Some(settings) = &status.settings {
        backups.prepare(settings).await?;
    }
    let survey = backups.survey().await?;
    let all = &survey.stored;
    all.iter().filter_map(Stored::damage).for_each(|damage| operator.remark(&format!("warning: {damage}")));
    warn_of_expired(&status, all, operator);
    let uuid = status.settings.as_ref().map(|settings| hex::encode(&settings.uuid));
    let pins = status.custody.as_ref().map_or(&[][..], |custody| &custody.pins);
    let mut records = Vec::new();
    if let Some(settings) = &status.settings
        && all.iter().any(|stored| prune::is_pinned(&stored.backup) && !pins.contains(&stored.backup.made))
    {
        let catalog = Catalog { meta: &MetaClient::connect(config).await?, settings };
        records = catalog.read_primary(&backups).await.map(|contents| contents.records).unwrap_or_default();
    }
    let listed = |Stored { backup, .. }: &Stored| {
        // A record lacks the pin that only an object has.
        let mut recorded = records.iter().map(|record| &record.stored.backup);
        let backup = recorded.find(|it| it.made == backup.made && it.uuid == backup.uuid).unwrap_or(backup);
        // The catalog decides, also if the bucket has lost the object of a pin.
        let is_pinned = Some(&backup.uuid) == uuid.as_ref() && pins.contains(&backup.made);
        let held_until = if is_pinned { Some(PINNED_UNTIL) } else { backup.held_until };
        let holders = survey.directory(backup).holders(time::now());
        Listed { backup: Backup { held_until, ..backup.clone() }, holders }
    };
    Ok(all.iter().filter(|stored| stored.missing_part.is_none()).map(listed).collect())
}

fn warn_of_expired(status: &pb::VolumeStatusReply, all: &[Stored], operator: &dyn Operator) {
    let expired_before = if custody::have_backups_expired(status, time::now()) {
        i64::MAX
    } else {
        status.custody.as_ref().map_or(0, |custody| custody.expired_before)
    };
    if let Some(last) = all.iter().rfind(|stored| stored.backup.made < expired_before) {
        operator.remark(&format!(
            "warning: the backups until {} have expired: the cluster has not kept the objects of files that were \
             removed since, so a restore may need --incomplete",
            last.backup.made()
        ));
    }
}

/// The id of the cluster, as its leader reports it. Empty if no node leads.
pub(crate) async fn cluster_id(config: &MetaConfig) -> String {
    leader_of(&cluster_status(config).await).map(|leader| leader.cluster.clone()).unwrap_or_default()
}

/// The flags of a backup job.
#[derive(Clone, Debug)]
pub struct Options {
    /// The file with the keys that encrypt backups. None: only an encrypted volume has encrypted backups.
    pub key_file: Option<PathBuf>,
    /// Number of backups to keep. A job that follows keeps at least those of so many hours. It never shortens a
    /// retention that the volume has. 0: as the volume says.
    pub keep: usize,
}

/// Makes backups of one volume: [`Job::once`], or [`Job::follow`].
pub struct Job {
    /// Administrative calls to the leader.
    upkeep: Upkeep,
    meta: Arc<MetaClient>,
    /// The volume's settings when the job began.
    settings: pb::VolumeSettings,
    /// The backups in the primary bucket, also for a job that writes to a replica.
    backups: Backups,
    keys: JobKeys,
    /// The hourly retention that `--keep` asks for.
    keep: Option<u32>,
    /// The job makes one backup, and does not follow.
    is_single: bool,
    /// Set if `metad --recover` has made this cluster.
    recovery: Option<pb::Recovery>,
    /// The cluster id, in hex digits.
    cluster: String,
    clock: Clock,
    seconds: Seconds,
    sieve: Sieve,
    operator: Arc<dyn Operator>,
}

impl Job {
    /// From now on, the cluster keeps the objects that a backup may need.
    ///
    /// # Errors
    /// The caller is no administrator, or the cluster or the object store does not answer.
    pub async fn begin(
        config: MetaConfig,
        volume: &str,
        options: &Options,
        operator: Arc<dyn Operator>,
    ) -> Result<Job, ClientError> {
        let (mut job, status) = Job::connect(config, volume, options, operator).await?;
        job.seconds = Seconds::OfPrimary;
        job.prepare(&status, &job.backups, &Guard::open(&job.meta, &job.settings)?).await?;
        newer::warn(&status, &*job.operator).await?;
        remark_on_imports(&status, "no backup keeps", &*job.operator);
        Ok(job)
    }

    /// Connects to the cluster, and reads its clock. Changes nothing but the retention.
    async fn connect(
        config: MetaConfig,
        volume: &str,
        options: &Options,
        operator: Arc<dyn Operator>,
    ) -> Result<(Job, pb::VolumeStatusReply), ClientError> {
        let meta = Arc::new(MetaClient::connect(config.clone()).await?);
        let status = meta.volume(volume).await?;
        let settings = status.settings.clone().unwrap_or_default();
        let chosen = chosen_keys(&settings, options.key_file.as_deref())?;
        check_admin(&config).await?;
        let keys = JobKeys::new(&meta, &settings, chosen).await?;
        let backups = Backups::open(&settings.storage.clone().unwrap_or_default(), volume, keys.current())?;
        let upkeep = upkeep(config, settings.id);
        let keep = (options.keep > 0).then(|| u32::try_from(options.keep).unwrap_or(u32::MAX));
        let recovery = status.recovery;
        let cluster = meta.cluster_id();
        let clock = Clock::default();
        let sieve = Sieve::default();
        let job = Job {
            upkeep,
            meta,
            settings,
            backups,
            keys,
            keep,
            is_single: false,
            recovery,
            cluster,
            clock,
            seconds: Seconds::OfReplica,
            sieve,
            operator,
        };
        job.update_custody(pb::NoteCustodyOp::default()).await?;
        job.apply_keep_flag().await?;
        Ok((job, status))
    }

    /// Makes one backup, and deletes the old ones. Returns it, and all that are kept.
    ///
    /// # Errors
    /// The cluster or the object store does not answer.
    pub async fn once(mut self) -> Result<(Backup, Vec<Backup>), ClientError> {
        self.is_single = true;
        let guard = Guard::open(&self.meta, &self.settings)?;
        let NewBackup { backup, kept, release, .. } = self.make(&self.backups, &guard, &self.settings, false).await?;
        if let Some(release) = release {
            self.release(release).await;
        }
        Ok((backup, kept))
    }

    /// Checks the owner and the key before a backup in the primary bucket, and has the cluster retain objects.
    async fn prepare(
        &self,
        status: &pb::VolumeStatusReply,
        backups: &Backups,
        guard: &Guard,
    ) -> Result<(), ClientError> {
        let settings = status.settings.clone().unwrap_or_default();
        // The guard fails if the disk of a directory is not mounted. Doubt only stops the pruning.
        let prepared = async {
            match guard.check().await? {
                Ok(_) => marker::end_replica(&settings, &*self.operator).await?,
                // No restore could tell this cluster's backups from those of the owner.
                Err(doubt) if doubt == COPY_HAS_TAKEN => return Err(ClientError::Failed(doubt)),
                Err(_) => {}
            }
            backups.prepare(&settings).await
        };
        prepared.await.or_else(unless_full)?;
        self.check_key(&settings, backups).await?;
        // Otherwise mounts would delete objects that the next backup names, while it is being written.
        if status.backed_up.is_none_or(|time| self.now() - time.sec >= BACKUP_KEEPS_OBJECTS_S) {
            self.upkeep
                .note_backup(pb::NoteBackupOp { name: self.settings.name.clone(), ..Default::default() })
                .await?;
        }
        Ok(())
    }

    /// Makes a complete backup in the volume's own bucket, and deletes the old ones.
    async fn make(
        &self,
        backups: &Backups,
        guard: &Guard,
        settings: &pb::VolumeSettings,
        follow: bool,
    ) -> Result<NewBackup, ClientError> {
        let request =
            pb::DumpRequest { volume: settings.name.clone(), follow, positions: follow, ..Default::default() };
        let custody = self.status_now().await?.custody.unwrap_or_default();
        let mut deleted = DeletedSlices::new();
        let on_frame = |frame: &mut pb::DumpFrame| {
            frame.pairs.iter().for_each(|pair| deleted.take(pair));
            Ok(())
        };
        let completed = async {
            let written = write_state(self, backups, settings, request, on_frame).await?;
            backups.complete(&written.backup, &written.claim, &self.history(settings)).await.map(|()| written)
        };
        let WrittenState { backup, changes, .. } = match completed.await {
            Err(error) if is_full(&error) => {
                let contents = self.catalog(settings).reconcile(backups, guard, None).await?;
                let bucket = if self.is_single { Bucket::FullPrimary(backups) } else { Bucket::Primary(backups) };
                let advice = self.free_space(self.plan(contents, guard, bucket).await?, backups).await?;
                return Err(ClientError::Failed(format!("{error}{advice}")));
            }
            written => written?,
        };
        let contents = self.catalog(settings).reconcile(backups, guard, Some(&backup)).await?;
        self.mark_previous(backups, &contents.survey.stored, &backup, &custody).await;
        let mut plan = self.plan(contents, guard, Bucket::Primary(backups)).await?;
        plan.set_newest_index(&backup);
        self.prune(&mut plan, backups, settings, &backup, deleted.bytes).await?;
        let kept = plan.kept_backups();
        let release = Release::after(&plan, deleted);
        let pruning = plan.finish(&backup);
        Ok(NewBackup { backup, kept, changes, release, pruning })
    }

    /// Writes into the previous backup how far its job had followed the log, because a killed job leaves no mark. The
    /// cluster is about to forget that time. `custody` is from before the backup `new` began.
    async fn mark_previous(&self, backups: &Backups, all: &[Stored], new: &Backup, custody: &pb::Custody) {
        let is_earlier = |stored: &&Stored| stored.backup.uuid == new.uuid && stored.backup.made < new.made;
        let mut earlier: Vec<Stored> = all.iter().filter(is_earlier).cloned().collect();
        let Some(previous) = completeness::confirm(&mut earlier, custody, &self.cluster) else { return };
        let at = Sequence { time: previous.complete_until(), number: previous.changes.usable.len() as u64 };
        if let Err(error) = backups.mark_complete(&previous.backup, at).await {
            tracing::warn!(%error, "cannot record how far the backup of {} is complete", previous.backup.made());
        }
    }

    fn catalog<'a>(&'a self, settings: &'a pb::VolumeSettings) -> Catalog<'a> {
        Catalog { meta: &self.meta, settings }
    }

    fn history(&self, settings: &pb::VolumeSettings) -> History {
        History { cluster: self.cluster.clone(), volume_id: settings.id }
    }

    /// Changes the volume's custody record, and reads the cluster's clock.
    async fn update_custody(&self, op: pb::NoteCustodyOp) -> Result<(), ClientError> {
        let sent = Instant::now();
        let reply = self.meta.mutate_unbound(pb::NoteCustodyOp { volume: self.settings.id, ..op }).await?.reply;
        self.clock.set(sent, reply.now_ms);
        Ok(())
    }

    fn now(&self) -> i64 {
        self.clock.now_ms() / 1000
    }
}

fn unless_full(error: ClientError) -> Result<(), ClientError> {
    if is_full(&error) { Ok(()) } else { Err(error) }
}

/// A new backup in the volume's own bucket.
struct NewBackup {
    backup: Backup,
    /// All backups that are left after the pruning.
    kept: Vec<Backup>,
    /// Has all later changes, if the job follows.
    changes: Streaming<pb::DumpFrame>,
    release: Option<Release>,
    pruning: LastPruning,
}

/// Tells the operator that imported objects are not protected. `nothing_has` begins that sentence.
pub(crate) fn remark_on_imports(status: &pb::VolumeStatusReply, nothing_has: &str, operator: &dyn Operator) {
    for pb::Source { url, .. } in status.sources.iter().filter(|source| source.shown_bytes > 0) {
        operator.remark(&format!("note: {nothing_has} the imported objects of {url}; `import --copy` ends that need"));
    }
}
