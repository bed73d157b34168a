//! A sync pass makes one backup in the replica, with all its objects, and deletes what no kept backup needs.

use super::heartbeats::{Heartbeats, PassProgress};
use super::inventory::{self, Difference, Entry, Inventory, Slices};
use super::pins::PinCopy;
use super::seat::Seat;
use super::transfer::{BLOCKS_MAX, InFlightLimit, Transfer};
use crate::backup::prune::Plan;
use crate::backup::records::{Record, has_passed_through};
use crate::backup::store::{Backup, Backups, LACKING, Stored};
use crate::backup::{Job, write_state};
use crate::objects::deletion::Deletion;
use crate::objects::marker::{self, Fence};
use crate::spill::Spill;
use bytes::Bytes;
use holdfast_backups::survey::Survey;
use holdfast_blocks::Bucket;
use holdfast_blocks::codec::formats::options_of;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::{self, rotation::Rotation};
use holdfast_blocks::replica::{named, settings_in};
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, LogPosition};
use holdfast_volume::layers::owner::{COPY_IS_ALIVE, Claims, Guard, is_about_copy};
use holdfast_volume::layers::{self, limits};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tonic::Streaming;

/// Longest time between two heartbeats, and between two checks of the marker.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1200);
/// How often the cluster is asked for new pins.
const PINS_INTERVAL: Duration = Duration::from_secs(5);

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
    /// The times of the pinned backups when the pass began.
    pins: Vec<i64>,
    /// Of the primary bucket.
    guard: Guard,
    seat: Seat,
    /// Stops all writes when this cluster's marker is gone.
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
        let clock_ahead_ms = job.clock.now_ms() - progress.get().position.time_ms;
        let status = job.status_now().await?;
        let replica = named(&status, &heartbeats.replica.name)?.clone();
        let settings = status.settings.unwrap_or_default();
        let pb::Custody { doubt, pins, .. } = status.custody.unwrap_or_default();
        // Both have the same marker.
        if is_about_copy(&doubt) {
            return Err(ClientError::Failed(doubt));
        }
        let rotation = layers::rotation(&job.meta, &settings.name);
        let primary =
            pb::VolumeSettings { storage: Some(with_parallel_requests(settings.storage.clone())), ..settings.clone() };
        let primary = Bucket::open_rotating(&primary, &KeyFile::or_variable(None), Arc::default(), Some(&rotation))?;
        let storage = with_parallel_requests(replica.storage.clone());
        let credentials = || layers::replica::rotation(&job.meta, &settings.name, &replica.name);
        let open = || object::open_rotating(&storage, &volume_prefix(&settings), Arc::default(), Some(&credentials()));
        // With a store of its own, a look at the marker never waits behind blocks.
        let markers = open()?;
        let seat = Seat::new(markers.clone(), marker::key(&settings, heartbeats.replica.id), &job.cluster);
        let fence = Fence::new(markers, seat.key.clone());
        let guard = Guard::new(job.meta.clone(), &settings, primary.objects().clone());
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
            pins,
            guard,
            seat,
            fence,
            has_advanced,
        })
    }

    /// Runs work for as long as the cluster accepts heartbeats, and the replica has its marker.
    pub async fn run_with_heartbeats<T>(
        &self,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        self.take_seat().await?;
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
        if done.is_err() && self.fence.is_closed() {
            self.take_seat().await?;
            return Err(ClientError::Failed("another cluster has tried to take over this replica".to_owned()));
        }
        done
    }

    async fn take_seat(&self) -> Result<(), ClientError> {
        if Box::pin(self.seat.take(&self.guard)).await? { Ok(()) } else { Err(self.heartbeats.fatal(marker::GONE)) }
    }

    /// Returns when the volume has a pin that it lacked when the pass began.
    pub async fn until_new_pin(&self) {
        loop {
            tokio::time::sleep(PINS_INTERVAL).await;
            let custody = self.job.status_now().await.ok().and_then(|status| status.custody).unwrap_or_default();
            if custody.pins.iter().any(|made| !self.pins.contains(made)) {
                return;
            }
        }
    }

    /// Starts a dispute and fails, if a copy of this cluster has made the replica's newest backup.
    async fn refuse_copy(&self, newest: &Stored) -> Result<(), ClientError> {
        let Some(known) = self.job.catalog(&self.settings).fetch().await? else { return Ok(()) };
        let is_settled = known.catalog.as_ref().is_some_and(|catalog| newest.backup.made <= catalog.taken);
        if is_settled
            || newest.history != self.job.history(&self.settings)
            || has_passed_through(&known, &newest.backup)
        {
            return Ok(());
        }
        Box::pin(self.guard.dispute_copy()).await?;
        Err(ClientError::Failed(COPY_IS_ALIVE.to_owned()))
    }

    /// Deletes what killed passes have left. A backup that has lost its manifest stays, so that checks report it.
    async fn delete_unfinished(&self, survey: &Survey, like: &Backup) -> Result<(), ClientError> {
        let unfinished = survey.incomplete(&like.uuid).filter(|(_, directory)| !directory.was_complete());
        // The pass before may be copying a pinned backup.
        let times = unfinished.map(|(made, _)| made).filter(|made| !self.pins.contains(made));
        let names: Vec<String> = times.map(|made| Backup::of(&self.settings, made).name()).collect();
        if names.is_empty() {
            return Ok(());
        }
        self.backups.delete(like, |name, is_complete| !is_complete && names.iter().any(|other| other == name)).await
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
        let survey = backups.survey().await?;
        let before = survey.stored.iter().rfind(|stored| stored.backup.uuid == like.uuid).cloned();
        if let Some(newest) = &before {
            self.refuse_copy(newest).await?;
        }
        self.delete_unfinished(&survey, &like).await?;
        drop(survey);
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

    /// Copies pinned backups. Then it deletes old backups, and the objects that only those have needed. Returns the
    /// kept backups. `slices`: of the new backup.
    pub async fn prune(
        &self,
        made: &Backup,
        unneeded: Spill<Entry>,
        slices: &Slices,
    ) -> Result<Vec<Backup>, ClientError> {
        if self.is_claimed().await? {
            return self.backups.list().await;
        }
        let pins = PinCopy { job: self.job, replica: &self.backups, transfer: self.transfer.sibling(), slices };
        let mut plan = self.job.plan(Box::pin(pins.run()).await?, &self.guard, false).await?;
        plan.protect(&self.backups).await?;
        plan.execute(&self.backups, None).await?;
        let Some(permit) = &plan.permit else { return Ok(plan.kept_backups()) };
        let mut deletion = Deletion::new(&*self.transfer.replica, permit, &*self.job.operator);
        for due in self.due_blocks(&plan, made, unneeded).await? {
            let mut due = due.sorted()?;
            while let Some(page) = due.page().await? {
                deletion.add(page.into_iter().map(|entry| self.transfer.primary.key(entry.block))).await?;
            }
        }
        deletion.finish().await.map(|_| plan.kept_backups())
    }

    /// The blocks that are unneeded since the oldest backup, and those that are unneeded since the continuous window
    /// began and that no older backup names.
    async fn due_blocks(
        &self,
        plan: &Plan,
        made: &Backup,
        unneeded: Spill<Entry>,
    ) -> Result<[Spill<Entry>; 2], ClientError> {
        let window = plan.continuous().map(Record::made).fold(made.made, i64::min);
        // The times in the list say nothing about a pinned backup, which is a copy from the primary bucket.
        let oldest = plan.kept().map(|it| if it.is_pinned() { 0 } else { it.made() }).fold(window, i64::min);
        let sparse = plan.kept().filter(|record| record.made() < window || record.is_pinned());
        let sparse: Vec<Stored> = sparse.map(|record| record.stored.clone()).collect();
        let mut unneeded = unneeded.sorted()?;
        let mut expired = Spill::one_of(2);
        let mut candidates = Spill::one_of(2);
        while let Some(entry) = unneeded.next().await? {
            if entry.number <= oldest as u64 {
                expired.push(entry)?;
            } else if entry.number <= window as u64 {
                candidates.push(entry)?;
            }
        }
        let unnamed = self.job.sieve.unnamed(&self.backups, &sparse, candidates, |entry| entry.block.slice_id).await;
        if let Err(error) = &unnamed {
            self.job.operator.remark(&format!("warning: the replica keeps all data since its oldest backup: {error}"));
        }
        Ok([expired, unnamed.unwrap_or_default()])
    }
}
