//! A sync pass makes one backup in the replica, with all its objects, and deletes what no kept backup needs.

use super::heartbeats::{Heartbeats, PassProgress};
use super::inventory::{self, Difference, Entry, Inventory, Slices};
use super::transfer::{BLOCKS_MAX, InFlightLimit, Transfer};
use crate::backup::store::{Backup, Backups, LACKING};
use crate::backup::{Job, write_state};
use crate::objects::deletion::Deletion;
use crate::objects::marker::{self, Fence};
use crate::spill::Spill;
use bytes::Bytes;
use holdfast_blocks::Bucket;
use holdfast_blocks::codec::formats::options_of;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::{self, rotation::Rotation};
use holdfast_blocks::replica::{named, settings_in};
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, LogPosition};
use holdfast_volume::layers::owner::{Claims, Guard};
use holdfast_volume::layers::{self, limits};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tonic::Streaming;

/// Longest time between two heartbeats, and between two checks of the marker.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1200);

/// One sync pass: the stores and settings with which it began, and its progress.
pub struct SyncPass<'a> {
    pub job: &'a Job,
    pub heartbeats: &'a Heartbeats,
    pub settings: pb::VolumeSettings,
    /// Supplies the current credentials of the primary bucket.
    pub rotation: Arc<Rotation>,
    /// The backups in the replica.
    pub backups: Backups,
    pub transfer: Transfer<'a>,
    /// Each heartbeat reports this.
    pub progress: Rc<Cell<PassProgress>>,
    /// How far the job's clock, which names the backups, is ahead of the times in the log.
    pub clock_ahead_ms: i64,
    replica: pb::Replica,
    /// Stops all writes when the replica's marker is gone.
    fence: Arc<Fence>,
    /// Triggers a heartbeat at once.
    has_advanced: Notify,
}

/// A new full backup in the replica, whose objects are copied.
pub struct SyncedBackup {
    pub backup: Backup,
    /// Has all later changes, if the copier follows.
    pub changes: Streaming<pb::DumpFrame>,
    pub slices: Slices,
    /// Blocks in the replica that the backup does not need, each with the time since when.
    pub unneeded: Spill<Entry>,
    /// The backup is marked as one that lacks blocks.
    pub lacks_blocks: bool,
}

/// The storage with enough parallel requests for a high-latency link, unless its operator has chosen a number.
fn with_parallel_requests(storage: Option<pb::Storage>) -> pb::Storage {
    let mut storage = storage.unwrap_or_default();
    storage.options.entry("requests_max".to_owned()).or_insert_with(|| BLOCKS_MAX.to_string());
    storage
}

impl<'a> SyncPass<'a> {
    pub async fn open(
        job: &'a Job,
        heartbeats: &'a Heartbeats,
        in_flight: &'a InFlightLimit,
    ) -> Result<SyncPass<'a>, ClientError> {
        let progress = heartbeats.begin_pass(&*job.operator).await?;
        let clock_ahead_ms = job.now_ms() - progress.get().position.time_ms;
        let status = job.status_now().await?;
        let replica = named(&status, &heartbeats.replica.name)?.clone();
        let settings = status.settings.unwrap_or_default();
        let rotation = layers::rotation(&job.meta, &settings.name);
        let primary =
            pb::VolumeSettings { storage: Some(with_parallel_requests(settings.storage.clone())), ..settings.clone() };
        let primary = Bucket::open_rotating(&primary, &KeyFile::or_variable(None), Arc::default(), Some(&rotation))?;
        let storage = with_parallel_requests(replica.storage.clone());
        let credentials = || layers::replica::rotation(&job.meta, &settings.name, &replica.name);
        let open = || object::open_rotating(&storage, &volume_prefix(&settings), Arc::default(), Some(&credentials()));
        // With a store of its own, a look at the marker never waits behind blocks.
        let fence = Fence::new(open()?, marker::key(&settings, heartbeats.replica.id));
        let transfer = Transfer::new(job, in_flight, primary, fence.around(open()?, heartbeats.rate.clone()));
        let mut backups = Backups::open_rotating(&storage, &settings.name, job.keys.clone(), Some(&credentials()))?;
        backups.store = fence.around(backups.store, heartbeats.rate.clone());
        let has_advanced = Notify::new();
        Ok(SyncPass {
            job,
            heartbeats,
            settings,
            rotation,
            backups,
            transfer,
            progress,
            clock_ahead_ms,
            replica,
            fence,
            has_advanced,
        })
    }

    /// Runs work for as long as the cluster accepts heartbeats, and the replica has its marker.
    pub async fn run_with_heartbeats<T>(
        &self,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let renew = async {
            loop {
                let _ = tokio::time::timeout(HEARTBEAT_INTERVAL, self.has_advanced.notified()).await;
                self.fence.renew().await?;
                self.heartbeats.send().await?;
            }
        };
        let done = tokio::select! {
            done = work => done,
            failed = renew => failed,
        };
        done.map_err(|error| if self.fence.is_closed() { self.heartbeats.fatal(marker::GONE) } else { error })
    }

    /// The replica has this state now.
    pub fn advance(&self, position: LogPosition, lacking: u64) {
        self.progress.set(PassProgress { position, is_stored: true, lacking });
        self.has_advanced.notify_one();
    }

    /// Whether the frame gives the volume another key or format. A backup has those of its beginning.
    pub fn is_outdated_by(&self, frame: &pb::DumpFrame) -> bool {
        let new = frame.settings.as_ref().and_then(|settings| settings.volume.as_ref()?.storage.as_ref());
        new.is_some_and(|new| Some(options_of(new)) != self.settings.storage.as_ref().map(options_of))
    }

    /// Marks a backup as one that lacks blocks, or removes the mark.
    pub async fn mark_lacking(&self, backup: &Backup, lacks_blocks: bool) -> Result<(), ClientError> {
        let key = format!("{}/{LACKING}", backup.name());
        if !lacks_blocks {
            return self.backups.release(&key).await;
        }
        Ok(self.backups.store.put(&key, Bytes::from_static(b"Blocks of this state were not uploaded.\n")).await?)
    }

    /// A restore from the replica needs the options of that store, and not those of the primary bucket.
    pub fn adapt_settings(&self, frame: &mut pb::DumpFrame) {
        let Some(pb::BackupSettings { volume: Some(volume), replicas, .. }) = &mut frame.settings else { return };
        let Some(own) = replicas.extract_if(.., |replica| replica.id == self.replica.id).next() else { return };
        let primary = std::mem::replace(volume, settings_in(volume, &own)).storage.unwrap_or_default();
        let rates = primary.options.into_iter().filter(|(name, _)| name == limits::UPLOAD || name == limits::DOWNLOAD);
        volume.storage.get_or_insert_default().options.extend(rates);
    }

    /// Lists the replica, writes the metadata, copies the missing objects, and then completes the backup.
    pub async fn make(&self, follow: bool) -> Result<SyncedBackup, ClientError> {
        let SyncPass { job, backups, settings, transfer, .. } = self;
        let check_replica = self.heartbeats.passes().len() > 1;
        backups.prepare().await?;
        job.update_custody(pb::NoteCustodyOp::default()).await?;
        job.check_key(settings, backups).await?;
        let like = Backup::of(settings, job.now());
        backups.delete_incomplete(&like).await?;
        let mut all = backups.stored().await?;
        all.retain(|stored| stored.backup.uuid == like.uuid);
        let before = all.into_iter().next_back();
        if let Some(later) = before.as_ref().filter(|before| before.backup.made > job.now()) {
            let made = later.backup.made();
            return Err(ClientError::Failed(format!("the replica has a backup of {made}: check this machine's clock")));
        }
        let replica_settings = settings_in(settings, &self.replica);
        let mut inventory =
            Inventory::list(settings, &transfer.primary, &replica_settings, &*transfer.replica, &*job.operator).await?;
        let listed = self.heartbeats.send().await?;
        let request = pb::DumpRequest { volume: settings.name.clone(), follow, positions: true, ..Default::default() };
        let on_frame = |frame: &mut pb::DumpFrame| {
            if self.is_outdated_by(frame) {
                return Err(ClientError::Unavailable("the volume's settings have changed: try again".to_owned()));
            }
            self.adapt_settings(frame);
            frame.pairs.iter().try_for_each(|pair| inventory.take(pair))
        };
        let (backup, changes) = write_state(job, backups, settings, request, on_frame).await?;
        if backup.log_index < listed.index {
            return Err(ClientError::Unavailable("a node that lags has answered: run the command again".to_owned()));
        }
        let Difference { missing, has_short, surplus, slices } = inventory.compare().await?;
        let unneeded = inventory::record_unneeded(surplus, backups, before.as_ref(), &backup).await?;
        let progress = job.operator.stage("copying objects", Some(missing.count()));
        let mut missing = missing.sorted()?;
        let missing = std::iter::from_fn(|| missing.pop().transpose()).inspect(|_| progress.advance(1));
        transfer.copy_all(futures::stream::iter(missing), check_replica || has_short).await?;
        // Fails if another copier has taken over, which deletes incomplete backups.
        self.heartbeats.send().await?;
        let lacks_blocks = transfer.lacking_count() > 0;
        if lacks_blocks {
            self.mark_lacking(&backup, true).await?;
        }
        backups.finish(&backup, &job.history(settings)).await?;
        self.advance(LogPosition { index: backup.log_index, ..listed }, transfer.lacking_count());
        self.heartbeats.problem.take();
        self.heartbeats.send().await?;
        Ok(SyncedBackup { backup, changes, slices, unneeded, lacks_blocks })
    }

    /// Whether a restore has claimed the replica, and has not removed its marker. Its volume may exist, and the copier
    /// would take that volume's objects for unneeded. Warns if so.
    async fn is_claimed(&self) -> Result<bool, ClientError> {
        // The credentials may have been rotated during a long copy.
        let status = self.job.status_now().await?;
        let there = settings_in(&self.settings, named(&status, &self.replica.name)?);
        let claims = Claims::find(&self.job.meta, &there).await?;
        let Some(claim) = claims.entries.first() else { return Ok(false) };
        self.job.operator.remark(&format!(
            "warning: replica {} is not pruned, because an unfinished restore has claimed it for cluster {}: if that \
             cluster has no such volume, run `holdfast owner {} --take` on this one",
            self.replica.name, claim.party.cluster, self.settings.name
        ));
        Ok(true)
    }

    /// Deletes old backups, and then the objects that only those have needed. Returns the kept ones.
    pub async fn prune(
        &self,
        made: &Backup,
        unneeded: Spill<Entry>,
        follows: bool,
    ) -> Result<Vec<Backup>, ClientError> {
        if self.is_claimed().await? {
            return self.backups.list().await;
        }
        let guard = Guard::new(self.job.meta.clone(), &self.settings, self.transfer.primary.objects().clone());
        let plan = self.job.plan(&self.backups, &guard, follows).await?;
        plan.protect(&self.backups, self.job.now()).await;
        let kept = plan.kept_backups();
        let Some(permit) = &plan.permit else { return Ok(kept) };
        plan.execute(&self.backups).await?;
        let oldest = kept.first().unwrap_or(made);
        let mut unneeded = unneeded.sorted()?;
        let mut deletion = Deletion::new(&*self.transfer.replica, permit, &*self.job.operator);
        while let Some(page) = unneeded.page().await? {
            let due = page.into_iter().filter(|entry| entry.number <= oldest.made as u64);
            deletion.add(due.map(|entry| self.transfer.primary.key(entry.block))).await?;
        }
        deletion.finish().await.map(|_| kept)
    }
}
