//! A sync pass makes one backup in the replica, with all its objects, and deletes what no kept backup needs.

use super::heartbeats::{Heartbeats, PassProgress};
use super::inventory::{self, Difference, Entry, Inventory, Slices};
use super::pins::{PinCopy, Pins};
use super::seat::Seat;
use super::transfer::{BLOCKS_MAX, InFlightLimit, Transfer};
use crate::history::backup::prune::{LastPruning, Plan};
use crate::history::backup::store::{Backup, Backups, LACKING, Stored};
use crate::history::backup::{Job, WrittenState, unfinished, write_state};
use crate::spill::Spill;
use crate::volume::objects::deletion::Deletion;
use crate::volume::objects::marker::{self, Fence};
use crate::volume::records::{Record, has_passed_through};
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
use holdfast_volume::layers::owner::{COPY_IS_ALIVE, Claims, Guard, Permit, is_about_copy};
use holdfast_volume::layers::{self, limits};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tonic::Streaming;

/// Longest time between two heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1200);
/// How often the cluster is asked for new pins.
const PINS_INTERVAL: Duration = Duration::from_secs(2);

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
    replica: pb::Replica,
    /// The pins when the pass began.
    pins: Pins,
    /// Those that the replica is known to have.
    copied_pins: RefCell<Pins>,
    /// None until a pruning has succeeded.
    pruned: RefCell<Option<Pruned>>,
    /// Of the primary bucket.
    guard: Guard,
    seat: Seat,
    /// Stops all writes when this cluster's marker is gone.
    fence: Arc<Fence>,
    /// Triggers a heartbeat at once.
    has_advanced: Notify,
}

/// The result of a pruning, from which the next one goes on while the volume is idle.
struct Pruned {
    last: LastPruning,
    /// The blocks that only earlier backups need.
    unneeded: Spill<Entry>,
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
        let status = job.status_now().await?;
        let replica = named(&status, &heartbeats.replica.name)?.clone();
        let settings = status.settings.unwrap_or_default();
        let doubt = status.custody.unwrap_or_default().doubt;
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
        let transfer = Transfer::new(job, in_flight, primary, fence.around(&open()?, heartbeats.rate.clone()));
        let keys = job.keys.for_backup(&settings)?;
        let mut backups = Backups::open_rotating(&storage, &settings.name, keys, Some(&credentials()))?;
        backups.store = fence.around(&backups.store, heartbeats.rate.clone());
        let has_advanced = Notify::new();
        Ok(SyncPass {
            job,
            heartbeats,
            settings,
            rotation,
            backups,
            transfer,
            progress,
            replica,
            pins: Pins::fetch(job).await?,
            copied_pins: RefCell::default(),
            pruned: RefCell::default(),
            guard,
            seat,
            fence,
            has_advanced,
        })
    }

    /// Runs work for as long as the cluster accepts heartbeats, and the replica has its marker.
    pub(crate) async fn run_with_heartbeats<T>(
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
        let mut taking = Box::pin(self.seat.take(&self.guard));
        loop {
            // A challenge of another cluster takes longer than the lease.
            match tokio::time::timeout(HEARTBEAT_INTERVAL, &mut taking).await {
                Ok(is_replica) => return is_replica?.then_some(()).ok_or_else(|| self.heartbeats.fatal(marker::GONE)),
                Err(_) => self.heartbeats.send().await?,
            };
        }
    }

    /// Confirms the copied pins to `replica wait`. Returns when a new pin needs another pass.
    pub(crate) async fn until_new_pin(&self) {
        loop {
            tokio::time::sleep(PINS_INTERVAL).await;
            let custody = self.job.status_now().await.ok().and_then(|status| status.custody).unwrap_or_default();
            if custody.pins.is_empty() {
                continue;
            }
            let Ok(pins) = Pins::fetch(self.job).await else { continue };
            if pins.are_among(&self.copied_pins.borrow()) {
                self.heartbeats.pins_index.set(pins.log_index);
            } else if !pins.are_among(&self.pins) {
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
        let times = unfinished.map(|(made, _)| made).filter(|made| !self.pins.since.contains_key(made));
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
    pub(crate) fn is_outdated_by(&self, frame: &pb::DumpFrame) -> bool {
        let new = frame.settings.as_ref().and_then(|settings| settings.volume.as_ref()?.storage.as_ref());
        new.is_some_and(|new| Some(options_of(new)) != self.settings.storage.as_ref().map(options_of))
    }

    /// Marks a backup as one that lacks blocks, or removes the mark.
    pub(crate) async fn mark_lacking(&self, backup: &Backup, lacks_blocks: bool) -> Result<(), ClientError> {
        let key = format!("{}/{LACKING}", backup.name());
        if !lacks_blocks {
            return self.backups.release(&key).await;
        }
        Ok(self.backups.store.put(&key, Bytes::from_static(b"Blocks of this state were not uploaded.\n")).await?)
    }

    /// A restore from the replica needs the options of that store, and not those of the primary bucket. The replica
    /// stays in the list of replicas: by the same URL in both places, a restore knows that it takes a replica's bucket.
    pub(crate) fn adapt_settings(&self, frame: &mut pb::DumpFrame) {
        let Some(pb::BackupSettings { volume: Some(volume), replicas, .. }) = &mut frame.settings else { return };
        let Some(own) = replicas.iter().find(|replica| replica.id == self.replica.id) else { return };
        let primary = std::mem::replace(volume, settings_in(volume, own)).storage.unwrap_or_default();
        let rates = primary.options.into_iter().filter(|(name, _)| name == limits::UPLOAD || name == limits::DOWNLOAD);
        volume.storage.get_or_insert_default().options.extend(rates);
    }

    /// Lists the replica, writes the metadata, copies the missing objects, and then completes the backup.
    pub async fn make(&self, follow: bool) -> Result<SyncedBackup, ClientError> {
        let SyncPass { job, backups, settings, transfer, .. } = self;
        let check_replica = self.heartbeats.passes().len() > 1;
        backups.prepare(settings).await?;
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
        let mut inventory = Inventory::list(settings, &transfer.primary, &transfer.replica, &*job.operator).await?;
        let listed = self.heartbeats.send().await?;
        let request = pb::DumpRequest { volume: settings.name.clone(), follow, positions: true, ..Default::default() };
        let on_frame = |frame: &mut pb::DumpFrame| {
            if self.is_outdated_by(frame) {
                return Err(ClientError::Unavailable("the volume's settings have changed: try again".to_owned()));
            }
            self.adapt_settings(frame);
            frame.pairs.iter().try_for_each(|pair| inventory.take(pair))
        };
        let WrittenState { backup, changes, .. } = write_state(job, backups, settings, request, on_frame).await?;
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
        let mut pins = Pins::fetch(self.job).await?;
        let wanted_count = pins.since.len();
        let copy = PinCopy { job: self.job, replica: &self.backups, transfer: self.transfer.sibling(), slices };
        let contents = Box::pin(copy.run(&mut pins)).await?;
        if pins.since.len() == wanted_count {
            self.heartbeats.pins_index.set(pins.log_index);
        }
        self.copied_pins.replace(pins);
        self.execute(self.job.plan(contents, &self.guard, unfinished::Bucket::Replica).await?, made, unneeded).await
    }

    /// The hourly work for an idle volume, which lists no blocks. False: a new pass is needed after all.
    pub async fn renew(&self, backup: &Backup) -> Result<bool, ClientError> {
        let SyncPass { job, backups, .. } = self;
        let Some(pruned) = self.pruned.take() else { return Ok(false) };
        job.update_custody(pb::NoteCustodyOp::default()).await?;
        let status = job.status_now().await?;
        let pins = Pins::fetch(job).await?.since;
        // Only a listing finds the blocks of a pin that was removed.
        let has_same_pins = pins == self.copied_pins.borrow().since;
        let has_same_store = named(&status, &self.replica.name)?.storage == self.replica.storage;
        let has_copy = status.custody.as_ref().is_some_and(|custody| is_about_copy(&custody.doubt));
        if !has_same_pins
            || !has_same_store
            || has_copy
            || job.renewable(backups, backup, self.replica.id).await?.is_none()
        {
            return Ok(false);
        }
        if pruned.last.is_current(&status, job.now()) {
            self.pruned.replace(Some(pruned));
            return Ok(true);
        }
        let contents = job.catalog(&self.settings).read_replica(backups).await?;
        let has_pin = |made: &i64| {
            contents.records.iter().any(|it| it.made() == *made && it.is_pinned() && it.stored.damage().is_none())
        };
        let is_newest = contents.records.last().is_some_and(|newest| newest.made() == backup.made);
        if !is_newest || !pins.keys().all(has_pin) || self.is_claimed().await? {
            return Ok(false);
        }
        self.execute(job.plan(contents, &self.guard, unfinished::Bucket::Replica).await?, backup, pruned.unneeded)
            .await?;
        Ok(true)
    }

    async fn execute(
        &self,
        mut plan: Plan,
        made: &Backup,
        mut unneeded: Spill<Entry>,
    ) -> Result<Vec<Backup>, ClientError> {
        plan.mirror_pins(&self.backups, self.job.catalog(&self.settings)).await?;
        plan.execute(&self.backups, None).await?;
        if let Some(permit) = &plan.permit {
            unneeded = Box::pin(self.delete_blocks(&plan, permit, made, unneeded)).await?;
        }
        let kept = plan.kept_backups();
        self.pruned.replace(Some(Pruned { last: plan.finish(made), unneeded }));
        Ok(kept)
    }

    /// Deletes the blocks that are unneeded since the oldest backup, and those that are unneeded since the continuous
    /// window began and that no older backup names. Returns the others.
    async fn delete_blocks(
        &self,
        plan: &Plan,
        permit: &Permit,
        made: &Backup,
        unneeded: Spill<Entry>,
    ) -> Result<Spill<Entry>, ClientError> {
        let window = plan.continuous().map(Record::made).fold(made.made, i64::min);
        // The times in the list say nothing about a pinned backup, which is a copy from the primary bucket.
        let oldest = plan.kept().map(|it| if it.is_pinned() { 0 } else { it.made() }).fold(window, i64::min);
        let sparse = plan.kept().filter(|record| record.made() < window || record.is_pinned());
        let sparse: Vec<Stored> = sparse.map(|record| record.stored.clone()).collect();
        let mut unneeded = unneeded.sorted()?;
        let mut all = Spill::one_of(2);
        let mut candidates = Spill::one_of(2);
        let is_expired = |entry: &Entry| entry.number <= oldest as u64;
        while let Some(entry) = unneeded.next().await? {
            all.push(entry)?;
            if !is_expired(&entry) && entry.number <= window as u64 {
                candidates.push(entry)?;
            }
        }
        let unnamed = self.job.sieve.unnamed(&self.backups, &sparse, candidates, |entry| entry.block.slice_id).await;
        if let Err(error) = &unnamed {
            self.job.operator.remark(&format!("warning: the replica keeps all data since its oldest backup: {error}"));
        }
        let mut unnamed = unnamed.unwrap_or_default().sorted()?;
        let mut all = all.sorted()?;
        let mut left = Spill::one_of(2);
        let mut deletion = Deletion::new(&self.transfer.replica, permit, &*self.job.operator);
        while let Some(page) = all.page().await? {
            let mut keys = Vec::new();
            for entry in page {
                if is_expired(&entry) || unnamed.pop_if(|other| *other == entry)?.is_some() {
                    keys.push(self.transfer.primary.key(entry.block));
                } else {
                    left.push(entry)?;
                }
            }
            deletion.add(keys).await?;
        }
        deletion.finish().await.map(|_| left)
    }
}
